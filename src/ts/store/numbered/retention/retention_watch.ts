import { Counter, Gauge, type Registry } from 'prom-client';
import type { Logger } from '../../../common/diagnostics/logger.js';
import { scrapedCounter } from '../../../ops/metrics.js';
import type { StoreTuning } from '../../host/config/settings.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { type RetentionContext, type RetentionLimits, type RetentionResult, retain } from './retention.js';
import type { StrandedItems } from './stranded_items.js';

/** Maximum number of queues listed in one log line. */
const LISTED_MAX = 20;
/** Retention runs early once the indexes have grown by this many entries (about 11 MiB). */
export const GROWTH_ITEMS_MAX = 1_000_000;

/** Returns the retention limits for each of a store's `groups` Paxos groups. */
export function retentionLimits(tuning: StoreTuning, groups: number): RetentionLimits {
  return {
    retention_instances: tuning.retained_instances_max,
    retention_s: tuning.retention_s,
    retention_bytes: tuning.history_bytes_max / groups,
    unconsumed_retention_s: tuning.unconsumed_retention_s,
  };
}

/** Runs retention, logs the conditions that need an operator's attention, and exports the retention metrics. */
export class RetentionWatch {
  readonly #logger: Logger;
  /** `trimmed_items` counts all removed items, and `dropped_items` those among them that expired unconsumed. */
  #last: RetentionResult = { trimmed_items: 0, queues_without_group: [], never_consumed: [], dropped_items: 0 };
  #logged_unconsumed = '';
  #logged_stranded = '';
  readonly #dropped_stranded: Counter;
  #dropped_items = 0;
  /** Total number of index entries after the last run. */
  #kept_items = 0;

  constructor(logger: Logger, registry: Registry) {
    this.#logger = logger;
    this.#dropped_stranded = new Counter({
      name: 'phxqueue_store_dropped_stranded_items_total',
      help:
        'Unacknowledged items that the store stopped keeping for a consumer group, because that group had ' +
        'unsubscribed from their pub and a day had passed or the disk was full',
      registers: [registry],
    });
    const gauge = (name: string, help: string, read: () => number): void => {
      const created: Gauge = new Gauge({ name, help, registers: [registry], collect: () => created.set(read()) });
    };
    gauge(
      'phxqueue_store_unclaimed_queues',
      'Queues that hold items but have no configured consumer group',
      () => this.#last.queues_without_group.length,
    );
    gauge(
      'phxqueue_store_never_consumed',
      'Configured consumer groups that have never acknowledged an item of a non-empty queue, whether or not ' +
        'they have polled it; counted once per queue',
      () => this.#last.never_consumed.length,
    );
    scrapedCounter(
      registry,
      'phxqueue_store_dropped_unconsumed_items_total',
      'Items deleted because they were older than store_unconsumed_hold_s and were kept only for a consumer ' +
        'group that has never polled the store',
      () => this.#dropped_items,
    );
  }

  /**
   * Whether the next run should start early. If retention ran only at a fixed interval, the indexes would grow between
   * two runs in proportion to the Add rate, without a bound.
   */
  isDueEarly(machine: StoreStateMachine): boolean {
    return indexedItems(machine) - this.#kept_items >= GROWTH_ITEMS_MAX;
  }

  run(context: RetentionContext): void {
    const result = retain(context);
    this.#kept_items = indexedItems(context.machine);
    this.#last = result;
    this.#dropped_items += result.dropped_items;
    this.#reportUnconsumed(result);
    if (result.dropped_items > 0) {
      this.#logger.warn(
        { items: result.dropped_items, hint: 'start the consumers of that group, or remove it from the pub' },
        'deleted items older than store_unconsumed_hold_s that were kept only for a consumer group that never polled',
      );
    }
  }

  /** Logs the queues that have stranded items, whenever that set changes. */
  reportStranded(machine: StoreStateMachine, stranded: Pick<StrandedItems, 'backlogs' | 'count'>): void {
    const names = [...machine.queues()]
      .filter((queue) => stranded.count(queue) > 0)
      .map((queue) => {
        const groups = stranded.backlogs(queue).map(({ consumer_group }) => consumer_group);
        return groups.length === 0 ? `${queue.queue_id}` : `${queue.queue_id} (consumer group ${groups.join(', ')})`;
      });
    const summary = names.join();
    if (summary === this.#logged_stranded) return;
    this.#logged_stranded = summary;
    if (names.length === 0) return;
    const hint =
      'list them with `store_tool_main queues --lagging`, and restore the configuration to drain them; ' +
      'docs/from-files/maintenance.md says how long they are kept';
    this.#logger.warn(
      { queues: list(names), hint },
      'stranded items: their consumer groups were removed from these queues',
    );
  }

  /** Counts and logs stranded items that are given up. */
  strandedDropped(queue_id: number, consumer_group: number, items: number, reason: string): void {
    this.#dropped_stranded.inc(items);
    this.#logger.warn({ queue: queue_id, consumer_group, items, reason }, 'gave up stranded items');
  }

  /** Logs the consumer groups that have never acknowledged an item, whenever that set changes. */
  #reportUnconsumed({ never_consumed }: RetentionResult): void {
    const summary = list(
      never_consumed.map(({ queue_id, consumer_group }) => `${queue_id} (consumer group ${consumer_group})`),
    );
    if (summary === this.#logged_unconsumed) return;
    this.#logged_unconsumed = summary;
    if (summary === '') return;
    const hint =
      'the items are kept; check that the consumers are running. ' +
      'store_unconsumed_hold_s applies only to a consumer group that has never polled this store';
    this.#logger.warn(
      { queues: summary, hint },
      'a configured consumer group has never acknowledged an item in these queues',
    );
  }
}

/** Returns the number of items in all queue indexes. */
export function indexedItems(machine: StoreStateMachine): number {
  let items = 0;
  for (const { index } of machine.queues()) items += index.items;
  return items;
}

function list(names: readonly string[]): string {
  const more = names.length > LISTED_MAX ? ` and ${names.length - LISTED_MAX} more` : '';
  return names.slice(0, LISTED_MAX).join(', ') + more;
}
