/**
 * Bounds the work of the sends that a master has proposed and not yet applied. The size of a Paxos value does not bound
 * that work, because each group of a queue schedules each message.
 */
import { tryPromise } from '../../common/promises/try_promise.js';
import type { QueueMessage } from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { DEFAULT_PRIORITY } from '../../protocol/queues/limits.js';

/** Work is counted in units of what one group does for a message without a tenant or a priority. */
const MESSAGE_WORK = 4;
const LANE_WORK = 8;
/**
 * The limit for all queues together. One large send may exceed it. A replica may apply all of this work in one turn of
 * the event loop, so it must take far less than the shortest Paxos lease.
 */
export const SEND_WORK_MAX = 50_000;
/** A queue with no more work than this never waits for other queues. */
const GUARANTEED_WORK = 2_000;
/** A queue refuses further sends while this much of its work waits. */
const WAITING_WORK_MAX = 40 * SEND_WORK_MAX;

interface WaitingSend {
  readonly work: number;
  readonly start: () => void;
}

/** The estimated work of storing some messages in a partition. */
export function workOf(messages: readonly Pick<QueueMessage, 'tenant' | 'priority'>[], groups: number): number {
  let work = 0;
  for (const { tenant, priority } of messages) {
    work += MESSAGE_WORK + groups * (tenant === '' && priority === DEFAULT_PRIORITY ? 1 : LANE_WORK);
  }
  return work;
}

/** Like `workOf`, for messages without a tenant or a priority. */
export function plainWork(count: number, groups: number): number {
  return count * (MESSAGE_WORK + groups);
}

/** Makes sends wait while too much work is in progress. Queues take turns, and the sends of each keep their order. */
export class SendThrottle {
  #work = 0;
  /** Both maps are by queue uid. The first queue in `#waiting` has the next turn. */
  readonly #started = new Map<number, number>();
  readonly #waiting = new Map<number, WaitingSend[]>();

  /** Calls `send` in its turn, and without delay if it need not wait. Rejects with QueueError `overloaded`. */
  run<Result>(queue_uid: number, work: number, send: () => Result | Promise<Result>): Promise<Result> {
    return tryPromise(() => {
      const sending = this.begin(queue_uid, work)?.then(send) ?? tryPromise(send);
      const end = (): void => this.end(queue_uid, work);
      sending.then(end, end);
      return sending;
    });
  }

  /**
   * Returns null if a send may start at once, and otherwise a promise for its turn. In both cases the caller must call
   * `end` afterwards. Throws QueueError `overloaded`.
   */
  begin(queue_uid: number, work: number): Promise<void> | null {
    const waiting = this.#waiting.get(queue_uid);
    const is_small = (this.#started.get(queue_uid) ?? 0) + work <= GUARANTEED_WORK;
    if (waiting === undefined && (is_small || (this.#waiting.size === 0 && this.#fits(work)))) {
      this.#add(queue_uid, work);
      return null;
    }
    const sends = waiting ?? [];
    if (sends.reduce((sum, each) => sum + each.work, 0) >= WAITING_WORK_MAX) {
      throw new QueueError('overloaded', 'the queue gets messages faster than its groups take them: try again later');
    }
    this.#waiting.set(queue_uid, sends);
    return new Promise((start) => sends.push({ work, start }));
  }

  /** Called once a send has been applied or has failed. */
  end(queue_uid: number, work: number): void {
    this.#add(queue_uid, -work);
    for (const [next_uid, sends] of this.#waiting) {
      const [send] = sends;
      if (send === undefined || !this.#fits(send.work)) return;
      sends.shift();
      this.#waiting.delete(next_uid);
      if (sends.length > 0) this.#waiting.set(next_uid, sends);
      this.#add(next_uid, send.work);
      send.start();
    }
  }

  /** Small sends may never leave the throttle empty, so a large one does not wait for that. */
  #fits(work: number): boolean {
    return this.#work + work <= SEND_WORK_MAX || this.#work <= SEND_WORK_MAX / 2;
  }

  #add(queue_uid: number, work: number): void {
    const started = (this.#started.get(queue_uid) ?? 0) + work;
    if (started === 0) this.#started.delete(queue_uid);
    else this.#started.set(queue_uid, started);
    this.#work += work;
  }
}
