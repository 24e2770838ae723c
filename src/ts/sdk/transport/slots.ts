/** Limits the HTTP requests that a client has in progress, because each needs a connection. */
import { now } from '../base/clock.js';
import { pause } from '../base/waiting.js';

/** The most requests of one kind that a client has in progress at a server, without long polls. */
export const REQUESTS_MAX = 128;
/** The most long polls of a client's waiting calls. */
export const POLLS_MAX = 256;
/** The most long polls of `follow`. A web server has one for each open page, and already a connection to each. */
export const FOLLOW_POLLS_MAX = 1_024;
/** The pause before a check: the shortest, and its growth with each waiting caller, which limits the servers' load. */
const CHECK_MS_MIN = 50;
const CHECK_MS_PER_CALLER = 5;
/** The growth of the longest pause between retries with each waiting caller, and its limit. */
const RETRY_MS_PER_CALLER = 25;
const RETRY_MS_MAX = 30_000;
const SETTLEMENT = /\/(ack|nack|extend|release)$/;
const STEP = /\/(steps|step-failures|running-steps|spawn|suspend|continue|undo)$/;

/** A slot that a caller has got. */
export interface Slot {
  readonly slots: Slots;
  readonly free: () => void;
}

/** A semaphore that serves its callers in order. A caller is the function that gets the slot. */
export class Slots {
  readonly #count: number;
  readonly #owners = new Set<() => void>();
  readonly #waiters = new Set<() => void>();

  constructor(count: number) {
    this.#count = count;
  }

  /** The number of callers without a slot. */
  get waiting(): number {
    return this.#waiters.size;
  }

  /** Whether a further caller would have to wait. */
  get is_full(): boolean {
    return this.#owners.size >= this.#count;
  }

  /** Waits for a slot. Resolves to undefined if the time passes or a signal aborts first. */
  async take(limit_ms: number, ...signals: (AbortSignal | undefined)[]): Promise<Slot | undefined> {
    const turn = new AbortController();
    const start = (): void => turn.abort();
    this.enter(start);
    await pause(limit_ms, turn.signal, ...signals);
    if (turn.signal.aborted) return { slots: this, free: () => this.leave(start) };
    this.leave(start);
    return undefined;
  }

  /** Calls `start` once it has a slot, which may be at once. */
  enter(start: () => void): void {
    if (!this.is_full) {
      this.#owners.add(start);
      start();
    } else this.#waiters.add(start);
  }

  /** Frees the slot of a caller, or ends its wait. A second call does nothing. */
  leave(start: () => void): void {
    if (this.#waiters.delete(start) || !this.#owners.delete(start)) return;
    const [next] = this.#waiters;
    if (next === undefined) return;
    this.#waiters.delete(next);
    this.#owners.add(next);
    // Callers that fail at once would otherwise overflow the stack.
    void Promise.resolve().then(() => this.#owners.has(next) && next());
  }
}

/** Each kind of request has its own slots, so that no other kind can hold it up. */
export class RequestSlots {
  readonly #sends = new Slots(REQUESTS_MAX);
  readonly #settlements = new Slots(REQUESTS_MAX);
  readonly #steps = new Slots(REQUESTS_MAX);
  readonly #others = new Slots(REQUESTS_MAX);

  /** The slots of a request that is not a long poll. */
  of(method: string, path: string): Slots {
    if (method !== 'POST') return this.#others;
    if (path.endsWith('/messages')) return this.#sends;
    if (STEP.test(path)) return this.#steps;
    return SETTLEMENT.test(path) ? this.#settlements : this.#others;
  }
}

/** The slots of the calls that wait, such as `result`. */
export class PollSlots {
  readonly #slots: Slots;
  #callers = 0;

  constructor(count = POLLS_MAX) {
    this.#slots = new Slots(count);
  }

  /**
   * How far the pauses between the retries of a call that waits until a time may grow. Each retry opens a connection, so
   * hundreds of callers that retry every second would take all of the process's CPU time during an outage.
   */
  longestPauseMs(until_ms: number): number {
    return Math.min(this.#callers * RETRY_MS_PER_CALLER, RETRY_MS_MAX, (until_ms - now()) / 4);
  }

  /**
   * Makes one request of a call that waits until a time, by `now()`. Unless `may_wait` is set, it must be a check, which
   * the server answers at once. A caller cannot just wait for a slot, because its outcome may come long before those of
   * the callers that have one.
   */
  async run<Reply>(until_ms: number, signal: AbortSignal, ask: (may_wait: boolean) => Promise<Reply>): Promise<Reply> {
    let has_slot = false;
    let waiting: AbortController | undefined;
    const start = (): void => {
      has_slot = true;
      waiting?.abort();
    };
    this.#slots.enter(start);
    this.#callers += 1;
    try {
      if (!has_slot) {
        waiting = new AbortController();
        const pause_ms = Math.min(this.#slots.waiting * CHECK_MS_PER_CALLER, (until_ms - now()) / 2);
        await pause(Math.max(CHECK_MS_MIN, pause_ms), waiting.signal, signal);
        if (!has_slot) this.#slots.leave(start);
      }
      return await ask(has_slot);
    } finally {
      this.#callers -= 1;
      this.#slots.leave(start);
    }
  }
}
