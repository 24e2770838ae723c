import type { FairBudget } from '../../common/throttling/fair_budget.js';
import { RESERVATION_WAIT_MS_MAX, type RpcCaller, SMALL_REPLY_BYTES_MAX } from './connection.js';

/** A caller that can give up one call, without closing a connection. */
export class SingleCaller implements RpcCaller {
  gone = false;
  #on_gone: Set<() => void> | undefined;

  onGone(callback: () => void): () => void {
    if (this.gone) queueMicrotask(callback);
    this.#on_gone ??= new Set();
    this.#on_gone.add(callback);
    return () => this.#on_gone?.delete(callback);
  }

  /** Tells the method that its client no longer waits. The method still replies. */
  leave(): void {
    if (this.gone) return;
    this.gone = true;
    for (const callback of this.#on_gone ?? []) callback();
  }
}

/** One call from the server's own thread. */
export class DirectCaller extends SingleCaller {
  readonly #large_replies: FairBudget<number>;
  #reservations: [owner: number, bytes: number][] | undefined;

  constructor(large_replies: FairBudget<number>) {
    super();
    this.#large_replies = large_replies;
  }

  async reserveReply(owner: number, bytes: number): Promise<boolean> {
    if (bytes <= SMALL_REPLY_BYTES_MAX) return true;
    if (!(await this.#large_replies.take(owner, bytes, RESERVATION_WAIT_MS_MAX))) return false;
    this.#reservations ??= [];
    this.#reservations.push([owner, bytes]);
    return true;
  }

  /** Ends the reservations, once the caller has the reply. */
  release(): void {
    if (this.#reservations === undefined) return;
    for (const [owner, bytes] of this.#reservations.splice(0)) this.#large_replies.release(owner, bytes);
  }
}
