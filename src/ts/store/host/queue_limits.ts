import { SOURCES_MAX } from '../../protocol/queues/limits.js';
import type { LimitStatus, LimitUsage, SendLimit } from '../../protocol/queues/send_limits.js';
import { waitingSendsOf } from '../features/forwarding/state/waiting_sends.js';
import { durableSourcesOf } from '../features/outbox/state/feature.js';
import { MAX_BYTES_ID } from '../queue/limit_shares.js';
import type { Partition } from '../queue/partition.js';
import { LimitRefusals } from '../shared/limit_refusals.js';
import type { QueueContext } from './context.js';

/** A lower usage is not reported, so that most queues cost no series and no work. */
const REPORTED_RATIO_MIN = 0.5;

/** Finds the queues that approach a limit that stops sends. It measures only those that have changed or were near one. */
export class QueueLimits {
  readonly #context: QueueContext;
  readonly #refusals: LimitRefusals;
  /** The uids of the queues that had something to report when they were last measured. */
  readonly #near = new Set<number>();

  constructor(context: QueueContext) {
    const { logger, environment } = context.options;
    this.#context = context;
    this.#refusals = new LimitRefusals(logger, () => environment.monotonic_ms());
  }

  /** Measures the queues of the partitions that have changed. */
  sweep(changed: Iterable<Partition>): void {
    for (const queue_uid of new Set(Array.from(changed, ({ queue }) => queue.queue_uid))) this.#review(queue_uid);
  }

  /** Notes that this replica has refused a send. */
  refused(queue_uid: number, limit: SendLimit): void {
    const usage = this.#measure(queue_uid).find((each) => each.limit === limit);
    if (usage === undefined) return;
    this.#refusals.add(usage);
    this.#near.add(queue_uid);
  }

  /** The limits that are at least half used, or that refuse sends. */
  report(): LimitStatus[] {
    const found = [...this.#near].sort((one, other) => one - other).flatMap((queue_uid) => this.#review(queue_uid));
    // A Paxos group that lags behind may still hold a deleted queue whose name has been used again.
    return [...new Map(found.map((each) => [`${each.queue} ${each.limit}`, each])).values()];
  }

  #review(queue_uid: number): LimitStatus[] {
    const reported = this.#measure(queue_uid)
      .map((usage) => this.#refusals.statusOf(usage))
      .filter(({ ratio, is_refusing }) => is_refusing || ratio >= REPORTED_RATIO_MIN);
    if (reported.length > 0) this.#near.add(queue_uid);
    else this.#near.delete(queue_uid);
    return reported;
  }

  #measure(queue_uid: number): LimitUsage[] {
    const context = this.#context;
    context.memory.accounts.update();
    const account = context.memory.accounts.queues.get(queue_uid);
    if (account === undefined) return [];
    const partitions = [...account.partitions.keys()];
    const usage = (limit: SendLimit, ratio: number): LimitUsage => ({ queue: account.name, limit, ratio });
    const fullest = (ratioOf: (partition: Partition) => number): number => Math.max(...partitions.map(ratioOf));
    const { memory, heap, state } = context.memory.usedFractions(account);
    return [
      usage('max_bytes', maxBytesRatio(partitions)),
      usage('memory', memory),
      usage('heap', heap),
      usage('state', state),
      usage(
        'sources',
        fullest((partition) => durableSourcesOf(partition).sequences.size / SOURCES_MAX),
      ),
      usage(
        'waiting_sends',
        fullest((partition) => waitingSendsOf(partition).used_fraction),
      ),
    ];
  }
}

/** How much of their shares of `max_bytes` some partitions use together. */
function maxBytesRatio(partitions: readonly Partition[]): number {
  let bytes = 0;
  let bytes_max = 0;
  for (const partition of partitions) {
    if (partition.settings.max_bytes === 0) return 0;
    bytes += partition.unconsumed_bytes;
    bytes_max += partition.shareOf(MAX_BYTES_ID);
  }
  return bytes / Math.max(1, bytes_max);
}
