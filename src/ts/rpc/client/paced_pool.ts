/**
 * Limits the TLS handshakes that a connection pool has in progress. undici opens a connection for every call that finds
 * none free. A server that is short of CPU time would thus get more handshakes the slower it answers, until it does
 * nothing else and its listen queue shuts out its Paxos peers.
 */
import type { buildConnector, Dispatcher } from 'undici';
// Only the pool is imported. Importing undici's index would install a global dispatcher, which breaks the application's
// own `fetch`.
import Pool from 'undici/lib/dispatcher/pool.js';
import type { RpcCall } from './call.js';

/** The limit starts at its minimum, grows by one with each quick handshake, and starts again after any other. */
export const HANDSHAKES_MIN = 2;
const HANDSHAKES_MAX = 16;
const QUICK_HANDSHAKE_MS = 250;

/** The connections to one address. A call waits for a free one while too many others are being opened. */
export class PacedPool {
  readonly #pool: Pool;
  readonly #is_paced: boolean;
  /** Ordered from the oldest call to the newest. */
  readonly #waiting = new Map<RpcCall, Dispatcher.DispatchOptions>();
  #handshakes = 0;
  #handshakes_max = HANDSHAKES_MIN;

  /** Without `is_paced`, no call waits. That suits plain text, whose connections cost a server little. */
  constructor(origin: string, options: Pool.Options & { connect: buildConnector.connector }, is_paced: boolean) {
    this.#is_paced = is_paced;
    this.#pool = new Pool(origin, is_paced ? { ...options, connect: this.#counted(options.connect) } : options);
    if (!is_paced) return;
    this.#pool.on('connect', (_origin, targets) => {
      // Only a single connection reports each time that it becomes free.
      targets.at(-1)?.off('drain', this.#startWaiting).on('drain', this.#startWaiting);
    });
  }

  dispatch(request: Dispatcher.DispatchOptions, call: RpcCall): void {
    if (!this.#is_paced) return void this.#pool.dispatch(request, call);
    this.#waiting.set(call, request);
    this.#startWaiting();
  }

  /** Closes the connections once their calls have ended. */
  close(): Promise<void> {
    return this.#pool.close();
  }

  /** Fails all calls and closes the connections. */
  destroy(): Promise<void> {
    this.#failWaiting(new Error('the client was closed'));
    return this.#pool.destroy();
  }

  #counted(connect: buildConnector.connector): buildConnector.connector {
    return (options, callback) => {
      const began_ms = performance.now();
      connect(options, (...outcome) => {
        const [error] = outcome;
        const is_quick = error === null && performance.now() - began_ms < QUICK_HANDSHAKE_MS;
        this.#handshakes -= 1;
        this.#handshakes_max = is_quick ? Math.min(this.#handshakes_max + 1, HANDSHAKES_MAX) : HANDSHAKES_MIN;
        // If each waiting call made an attempt in its turn, the last would learn late that the host is down.
        if (error !== null) this.#failWaiting(error);
        callback(...outcome);
        this.#startWaiting();
      });
      this.#handshakes += 1;
    };
  }

  readonly #startWaiting = (): void => {
    for (const [call, request] of this.#waiting) {
      if (!call.is_settled && this.#handshakes >= this.#handshakes_max && this.#pool.stats.free === 0) return;
      this.#waiting.delete(call);
      if (call.is_settled) call.drop(new Error('the call was abandoned'));
      else this.#pool.dispatch(request, call);
    }
  };

  #failWaiting(error: Error): void {
    for (const call of this.#waiting.keys()) call.drop(error);
    this.#waiting.clear();
  }
}
