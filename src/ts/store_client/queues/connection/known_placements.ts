/** Remembers where partitions have moved, so that a call with an outdated entry of its queue still arrives. */
import type { Environment } from '../../../common/time/environment.js';
import type { PartitionAddress, Placement, QueueEntry } from '../../../protocol/messages.js';
import { hasReason } from '../../../protocol/queues/errors.js';
import { placementOf } from '../../../protocol/queues/placement.js';

/** Beyond this many queues, the oldest is forgotten. Its next call is then redirected again. */
const QUEUES_MAX = 10_000;
/** The shortest time between two questions to the catalog about one queue. */
const REFRESH_MS = 1_000;
const NO_ADDRESS: PartitionAddress = { store_id: 0, queue_id: 0 };

/** The newest placements that one connection has seen. */
export class KnownPlacements {
  readonly #environment: Environment;
  readonly #read: (name: string) => Promise<QueueEntry | undefined>;
  /** By the nonce of the queue, and then by index. */
  readonly #queues = new Map<number, Map<number, Placement>>();
  readonly #refreshes = new Map<number, Promise<boolean>>();
  /** The entries whose placements are in `#queues`. */
  #learnt = new WeakSet<QueueEntry>();

  /** `read` gets the current entry of a queue from the catalog. */
  constructor(environment: Environment, read: (name: string) => Promise<QueueEntry | undefined>) {
    this.#environment = environment;
    this.#read = read;
  }

  /** The newest known address of a partition. */
  addressOf(queue: QueueEntry, index: number): PartitionAddress {
    if (queue.moved.length > 0 && !this.#learnt.has(queue)) {
      for (const placement of queue.moved) this.learn(queue, placement);
      this.#learnt.add(queue);
    }
    return this.#queues.get(queue.nonce)?.get(index) ?? queue.partitions[index] ?? NO_ADDRESS;
  }

  /** Whether a partition of the queue is known to have moved. */
  hasMoved({ nonce }: QueueEntry): boolean {
    return this.#queues.has(nonce);
  }

  /** A number that changes whenever a partition of the queue is found to have moved. */
  epochOf(queue: QueueEntry): number {
    this.addressOf(queue, 0);
    let sum = 0;
    for (const { epoch } of this.#queues.get(queue.nonce)?.values() ?? []) sum += epoch;
    return sum;
  }

  /** Stores a placement, unless one with a higher epoch is known. */
  learn({ nonce }: QueueEntry, placement: Placement): void {
    const known = this.#queues.get(nonce) ?? new Map<number, Placement>();
    if (placement.epoch >= (known.get(placement.index)?.epoch ?? 0)) known.set(placement.index, placement);
    this.#queues.set(nonce, known);
    if (this.#queues.size <= QUEUES_MAX) return;
    const [oldest = 0] = this.#queues.keys();
    this.#queues.delete(oldest);
    this.#learnt = new WeakSet();
  }

  /**
   * Asks the catalog about a queue, because a store that is down or removed cannot redirect. Resolves to false if the
   * queue has been deleted.
   */
  refresh(queue: QueueEntry): Promise<boolean> {
    const ask = async (): Promise<boolean> => {
      try {
        const earlier = new Set(this.#queues.get(queue.nonce)?.values());
        const current = await this.#read(queue.name);
        if (current?.nonce !== queue.nonce) return false;
        // A restore can take an epoch back, so the catalog's answer replaces all that was known before the question.
        const known = this.#queues.get(queue.nonce);
        for (const [index, each] of known ?? []) if (earlier.has(each)) known?.set(index, placementOf(current, index));
        for (const placement of current.moved) this.learn(queue, placement);
        return true;
      } catch (error) {
        return !hasReason(error, 'queue_not_found');
      } finally {
        this.#environment.after(REFRESH_MS, () => this.#refreshes.delete(queue.nonce));
      }
    };
    const refreshing = this.#refreshes.get(queue.nonce) ?? ask();
    this.#refreshes.set(queue.nonce, refreshing);
    return refreshing;
  }
}
