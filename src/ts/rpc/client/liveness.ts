import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';

/** How long a server may take to answer an echo before it counts as silent. */
const ECHO_MS = 1_000;

/**
 * Tells a server that is slow to answer one call from a server that answers nothing, because its process is frozen or
 * the network drops its packets. TCP notices neither while a client only waits.
 */
export class Liveness {
  /** The number of replies from the server so far, including those to echoes. The owner counts them. */
  replies = 0;
  readonly #echo: (timeout_ms: number) => Promise<unknown>;
  #probe: Promise<void> | null = null;
  /** The value of `replies` after the last echo that got no reply, and until when that echo counts. */
  #silence = { replies: -1, until_ms: 0 };

  /** `echo` sends the server a call that it answers at once, on a connection that no other call occupies. */
  constructor(echo: (timeout_ms: number) => Promise<unknown>) {
    this.#echo = echo;
  }

  /** Whether the server was silent a moment ago, and still is. While it is, each call keeps an echo in flight. */
  isKnownSilent(): boolean {
    if (this.#silence.replies !== this.replies || performance.now() >= this.#silence.until_ms) return false;
    this.#probe ??= this.#sendEcho();
    return true;
  }

  /** Resolves to true if `replies` still has this value after an echo has had time to return. Callers share echoes. */
  async isSilentSince(replies: number): Promise<boolean> {
    if (this.replies !== replies) return false;
    this.#probe ??= this.#sendEcho();
    await this.#probe;
    return this.replies === replies;
  }

  async #sendEcho(): Promise<void> {
    const { replies } = this;
    const time_up = delay(ECHO_MS, undefined, { ref: false });
    try {
      // With the longer limit, a reply still counts if it arrived while this process was stalled.
      const answered = this.#echo(5 * ECHO_MS).then(() => {
        this.replies += 1;
      });
      // A refused echo proves nothing yet: a server that shuts down still finishes its calls.
      await Promise.race([answered.catch(() => time_up), time_up]);
      await nextTurn();
      if (this.replies === replies) this.#silence = { replies, until_ms: performance.now() + 2 * ECHO_MS };
    } finally {
      this.#probe = null;
    }
  }
}
