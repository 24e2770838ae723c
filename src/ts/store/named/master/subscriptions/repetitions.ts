import type { QueueTarget } from '../../../../protocol/messages.js';

/** What the index needs of a subscription. */
export interface Attempt {
  readonly id: string;
  lookUp(): void;
  cancel(): void;
}

/** Finds subscriptions by their request id. A worker that has reconnected has two until its old connection times out. */
export class Repetitions {
  readonly #by_request = new Map<string, Set<Attempt>>();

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

  /** Makes the other attempts of a request return the leases that `holder` has got. */
  wakeOthers(target: QueueTarget, request_id: string, holder: Attempt): void {
    if (request_id === '') return;
    for (const attempt of this.of(target, request_id)) if (attempt !== holder) attempt.lookUp();
  }
}

function keyOf({ queue_id, group_id }: QueueTarget, request_id: string): string {
  return `${queue_id} ${group_id} ${request_id}`;
}
