import type { QueueTarget } from '../../../protocol/messages.js';

/** The most cancellations that a replica remembers. Each matters only for the rest of one long poll. */
export const CANCELLATIONS_MAX = 10_000;

/** What the index needs of a subscription. */
export interface Attempt {
  readonly id: string;
  lookUp(): void;
  cancel(): void;
}

/** Finds subscriptions by their request id. A worker that has reconnected has two until its old connection times out. */
export class Repetitions {
  readonly #by_request = new Map<string, Set<Attempt>>();
  /** When requests were cancelled, by the monotonic clock, oldest first. A receive may be waiting at its gateway. */
  readonly #cancelled_ms = new Map<string, number>();
  #latest_cancel_ms = Number.NEGATIVE_INFINITY;

  add(target: QueueTarget, request_id: string, attempt: Attempt): void {
    const key = keyOf(target, request_id);
    this.#by_request.set(key, (this.#by_request.get(key) ?? new Set<Attempt>()).add(attempt));
  }

  delete(target: QueueTarget, request_id: string, attempt: Attempt): void {
    const key = keyOf(target, request_id);
    const attempts = this.#by_request.get(key);
    if (attempts?.delete(attempt) && attempts.size === 0) this.#by_request.delete(key);
  }

  /** The subscriptions whose next delivery has this request id. */
  of(target: QueueTarget, request_id: string): Attempt[] {
    return [...(this.#by_request.get(keyOf(target, request_id)) ?? [])];
  }

  /** Ends the attempts of a request that have begun before `now_ms`. */
  cancel(target: QueueTarget, request_id: string, now_ms: number): void {
    const key = keyOf(target, request_id);
    this.#cancelled_ms.delete(key);
    this.#cancelled_ms.set(key, now_ms);
    this.#latest_cancel_ms = now_ms;
    const [oldest] = this.#cancelled_ms.size > CANCELLATIONS_MAX ? this.#cancelled_ms.keys() : [];
    if (oldest !== undefined) this.#cancelled_ms.delete(oldest);
    for (const attempt of this.of(target, request_id)) attempt.cancel();
  }

  /** Whether the attempt of a request that began at `since_ms` has been cancelled. */
  isCancelled(target: QueueTarget, request_id: string, since_ms: number): boolean {
    if (since_ms >= this.#latest_cancel_ms) return false;
    return since_ms < (this.#cancelled_ms.get(keyOf(target, request_id)) ?? since_ms);
  }

  /** Makes the other attempts of a request return the leases that `owner` has got. */
  wakeOthers(target: QueueTarget, request_id: string, owner: Attempt): void {
    if (request_id === '') return;
    for (const attempt of this.of(target, request_id)) if (attempt !== owner) attempt.lookUp();
  }
}

function keyOf({ queue_id, group_id }: QueueTarget, request_id: string): string {
  return `${queue_id} ${group_id} ${request_id}`;
}
