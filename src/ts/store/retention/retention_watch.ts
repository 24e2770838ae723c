/** Runs retention in a store, says what an operator has to know, and measures it. */

import { Counter, Gauge, type Registry } from 'prom-client';
import type { Logger } from '../../common/logger.js';
import type { Topic } from '../../config/schema.js';
import { mirrorAsCounter } from '../../ops/metrics.js';
import type { StoreStateMachine } from '../state/state_machine.js';
import { type RetentionLimits, type RetentionParts, type RetentionResult, retain } from './retention.js';
import type { StrandedItems } from './stranded_items.js';

/** Queues that one line names. */
const NAMED_MAX = 20;
/** So many new entries of the indexes, about 11 MiB, do not wait for the end of the interval between two runs. */
export const GROWTH_ITEMS_MAX = 1_000_000;

/** The limits of a topic, for a store of so many Paxos groups. */
export function retentionLimits(topic: Topic, groups: number): RetentionLimits {
  return {
    hold_instances: Math.max(0, topic.store_paxos_hold_log_count),
    hold_s: topic.store_hold_s,
    hold_bytes: topic.store_hold_bytes / groups,
    unconsumed_hold_s: topic.store_unconsumed_hold_s,
  };
}

/** See the head of this file. */
export class RetentionWatch {
  readonly #logger: Logger;
  #last: RetentionResult = { trimmed_items: 0, unclaimed_queues: [], never_consumed: [], dropped_items: 0 };
  #said = '';
  #said_stranded = '';
  readonly #dropped_stranded: Counter;
  #dropped_items = 0;
  /** Entries of all indexes after the last run. */
  #kept_items = 0;

  constructor(logger: Logger, registry: Registry) {
    this.#logger = logger;
    this.#dropped_stranded = new Counter({
      name: 'phxqueue_store_dropped_stranded_items_total',
      help: 'Unacknowledged items that are no longer kept for a consumer group that was taken off their queue',
      registers: [registry],
    });
    const gauge = (name: string, help: string, read: () => number): void => {
      const made: Gauge = new Gauge({ name, help, registers: [registry], collect: () => made.set(read()) });
    };
    gauge(
      'phxqueue_store_unclaimed_queues',
      'Queues that hold items, and no consumer group is configured for them',
      () => this.#last.unclaimed_queues.length,
    );
    gauge(
      'phxqueue_store_never_consumed',
      'Pairs of a queue with items and a configured consumer group that never acknowledged anything there',
      () => this.#last.never_consumed.length,
    );
    gauge(
      'phxqueue_store_dropped_unconsumed_items',
      'Items deleted since the start that had expired for a consumer group that never polled',
      () => this.#dropped_items,
    );
    mirrorAsCounter(registry, 'phxqueue_store_dropped_unconsumed_items');
  }

  /** Whether so much was added since the last run that the next one should come now: memory would grow with the rate otherwise. */
  isDueEarly(machine: StoreStateMachine): boolean {
    return indexedItems(machine) - this.#kept_items >= GROWTH_ITEMS_MAX;
  }

  run(parts: RetentionParts): void {
    const result = retain(parts);
    this.#kept_items = indexedItems(parts.machine);
    this.#last = result;
    this.#dropped_items += result.dropped_items;
    this.#warn(result);
    if (result.dropped_items > 0) {
      this.#logger.warn(
        `deleted ${result.dropped_items} items that are older than store_unconsumed_hold_s and were kept only for a ` +
          'consumer group that had never polled this store; start its consumers, or remove it from the pub',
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
    const said = names.join();
    if (said === this.#said_stranded) return;
    this.#said_stranded = said;
    if (names.length === 0) return;
    this.#logger.warn(
      `stranded items in queue ${list(names)}: the configuration no longer assigns their consumer groups to these queues. ` +
        'List them with "store_tool_main queues --lagging" and restore the configuration to drain them; ' +
        'see "Stranded items" in docs/operations.md for how long they are kept',
    );
  }

  /** Counts and logs stranded items that are given up. */
  strandedDropped(queue_id: number, consumer_group: number, items: number, reason: string): void {
    this.#dropped_stranded.inc(items);
    this.#logger.warn(
      `queue ${queue_id}: ${items} unacknowledged items are no longer kept for consumer group ${consumer_group}, because ${reason}`,
    );
  }

  /** Says it again only when it changes. */
  #warn({ never_consumed }: RetentionResult): void {
    const said = list(never_consumed.map(({ queue_id, consumer_group }) => `${queue_id} by group ${consumer_group}`));
    if (said === this.#said) return;
    this.#said = said;
    if (said === '') return;
    this.#logger.warn(
      `queues with items that a configured consumer group never acknowledged: ${said}. The items are kept; check that ` +
        'the consumers of the group run. store_unconsumed_hold_s applies only to a group that has never polled this store',
    );
  }
}

function indexedItems(machine: StoreStateMachine): number {
  let items = 0;
  for (const { index } of machine.queues()) items += index.items;
  return items;
}

function list(names: readonly string[]): string {
  const more = names.length > NAMED_MAX ? ` and ${names.length - NAMED_MAX} more` : '';
  return names.slice(0, NAMED_MAX).join(', ') + more;
}
