/** Runs retention in a store, says what an operator has to know, and measures it. */
import { Gauge, type Registry } from 'prom-client';
import type { Topic } from '../../config/schema.js';
import type { StoreStateMachine } from '../state_machine.js';
import { type RetentionLimits, type RetentionParts, type RetentionResult, retain } from './retention.js';

/** Queues that one line names. */
const named_max = 20;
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
  readonly #logger: { warn(message: string): void };
  #last: RetentionResult = { trimmed_items: 0, unclaimed_queues: [], never_consumed: [], dropped_items: 0 };
  #said = '';
  #dropped_items = 0;
  /** Entries of all indexes after the last run. */
  #kept_items = 0;

  constructor(logger: { warn(message: string): void }, registry: Registry) {
    this.#logger = logger;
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
      'Items let go of since the start though a consumer group that never consumed had not seen them',
      () => this.#dropped_items,
    );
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
        `${result.dropped_items} items are older than store_unconsumed_hold_s: let go of, ` +
          'though a consumer group that never consumed has not seen them',
      );
    }
  }

  /** Says it again only when it changes. */
  #warn({ unclaimed_queues, never_consumed }: RetentionResult): void {
    const lines: string[] = [];
    if (unclaimed_queues.length > 0) {
      const which = list(unclaimed_queues.map(String));
      lines.push(
        `${unclaimed_queues.length} queues hold items, but no consumer group is configured for them: ${which}; ` +
          'the items stay, and can be looked at with the method Peek',
      );
    }
    if (never_consumed.length > 0) {
      const which = list(
        never_consumed.map(({ queue_id, consumer_group }) => `${queue_id} by group ${consumer_group}`),
      );
      lines.push(
        `queues with items that a configured consumer group never acknowledged: ${which}; nothing of them is let go of ` +
          'until it does, or until store_unconsumed_hold_s',
      );
    }
    const said = lines.join('\n');
    if (said === this.#said) return;
    this.#said = said;
    for (const line of lines) this.#logger.warn(line);
  }
}

function indexedItems(machine: StoreStateMachine): number {
  let items = 0;
  for (const { index } of machine.queues()) items += index.items;
  return items;
}

function list(names: readonly string[]): string {
  const more = names.length > named_max ? ` and ${names.length - named_max} more` : '';
  return names.slice(0, named_max).join(', ') + more;
}
