/** What a store measures. The names are an interface: people's dashboards use them. */
import type { Registry } from 'prom-client';
import { mirrorAsCounter } from '../ops/metrics.js';
import type { PaxosNode } from '../paxos/node.js';
import { ReplicaMetrics } from '../replica/metrics.js';
import type { StoreView } from './config/store_view.js';
import { backlogs } from './get/backlogs.js';
import type { CursorSync } from './get/cursor_sync.js';
import type { WaitingGets } from './get/long_polls.js';
import { observeReconciliation } from './reconciliation/metrics.js';
import type { Reconciler } from './reconciliation/reconciler.js';
import type { StrandedItems } from './retention/stranded_items.js';
import { sentBySite } from './site_traffic.js';
import type { StoreStateMachine } from './state/state_machine.js';

/** The parts of a running store that are asked when the metrics are read. */
export interface MeasuredParts {
  readonly node: PaxosNode;
  readonly machine: StoreStateMachine;
  readonly cursor_sync: CursorSync;
  readonly waiting_gets: WaitingGets;
  readonly reconciler: Reconciler;
  readonly stranded: StrandedItems;
  readonly view: () => StoreView;
}

/** Counts requests as they end; everything else is read from the parts when somebody asks. */
export class StoreMetrics {
  readonly registry: Registry;
  /** What a store measures as any replica does. */
  readonly replica: ReplicaMetrics;
  readonly #added = { items: 0, bytes: 0, repeated: 0 };
  readonly #got = { items: 0, bytes: 0, skipped: 0 };
  #jumps = 0;

  constructor(registry: Registry) {
    this.registry = registry;
    this.replica = new ReplicaMetrics(registry, 'store');
    for (const [name, help, read] of [
      ['phxqueue_store_items_added_total', 'Items of acknowledged Adds', () => this.#added.items],
      ['phxqueue_store_item_bytes_added_total', 'Bytes of the items of acknowledged Adds', () => this.#added.bytes],
      [
        'phxqueue_store_items_repeated_total',
        'Items of acknowledged Adds that were there already, and were not added again',
        () => this.#added.repeated,
      ],
      ['phxqueue_store_items_got_total', 'Items handed out', () => this.#got.items],
      ['phxqueue_store_item_bytes_got_total', 'Bytes of the items handed out', () => this.#got.bytes],
      ['phxqueue_store_items_skipped_total', 'Items that a group mask or skip rule held back', () => this.#got.skipped],
      [
        'phxqueue_store_cursor_jumps_total',
        'Gets whose cursor was below what is retained: they went on with what is there',
        () => this.#jumps,
      ],
    ] as const) {
      this.replica.counter(name, help, [], (set) => set(read()));
    }
  }

  /** Counts a Get whose cursor was below what is retained. */
  jumped(): void {
    this.#jumps += 1;
  }

  /** Counts a request that was answered with `result` after `elapsed_ms`. */
  answered(method: string, result: number, elapsed_ms: number): void {
    this.replica.answered(method, result, elapsed_ms);
  }

  /** Counts an Add: what was added, and how many items of it were there already. */
  added(items: number, bytes: number, repeated: number): void {
    this.#added.items += items;
    this.#added.bytes += bytes;
    this.#added.repeated += repeated;
  }

  got(items: number, bytes: number, skipped: number): void {
    this.#got.items += items;
    this.#got.bytes += bytes;
    this.#got.skipped += skipped;
  }

  /** Registers the gauges of a store whose parts are all there. */
  observe(parts: MeasuredParts): void {
    this.#observeQueues(parts);
    this.#observeSites(parts);
    observeReconciliation(this.registry, parts.machine, parts.reconciler);
    for (const name of ['site_sent_bytes', 'reconciliation_rounds', 'reconciliation_compared_queues']) {
      mirrorAsCounter(this.registry, `phxqueue_store_${name}`);
    }
  }

  #observeSites({ node, view }: MeasuredParts): void {
    this.replica.gauge(
      'phxqueue_store_site_sent_bytes',
      'Bytes sent to the replicas of a site since the start',
      ['site'],
      (set) => {
        for (const [site, bytes] of sentBySite(node.router.stats(), node.replicas, view())) set(bytes, site);
      },
    );
  }

  #observeQueues({ machine, cursor_sync, waiting_gets, stranded, view }: MeasuredParts): void {
    this.replica.gauge('phxqueue_store_queue_items', 'Items of a queue that are kept', ['queue'], (set) => {
      for (const { queue_id, index } of machine.queues()) set(index.items, String(queue_id));
    });
    this.replica.gauge(
      'phxqueue_store_backlog_items',
      'Items of a queue that a consumer group has not acknowledged; true on the master',
      ['queue', 'consumer_group'],
      (set) => {
        for (const { queue_id, consumer_group_id, items } of backlogs(machine, view(), stranded)) {
          set(items, String(queue_id), String(consumer_group_id));
        }
      },
    );
    this.replica.gauge(
      'phxqueue_store_stranded_items',
      'Unacknowledged items of a queue whose consumer group is no longer configured for it',
      ['queue'],
      (set) => {
        for (const queue of machine.queues()) {
          const items = stranded.count(queue);
          if (items > 0) set(items, String(queue.queue_id));
        }
      },
    );
    this.replica.gauge('phxqueue_store_dead_letters', 'Items whose deliveries failed for good', [], (set) =>
      set(machine.sum(({ dead_letters }) => dead_letters.count)),
    );
    this.replica.gauge('phxqueue_store_dead_letter_bytes', 'Memory that dead letters take', [], (set) =>
      set(machine.sum(({ dead_letters }) => dead_letters.bytes)),
    );
    this.replica.gauge('phxqueue_store_delayed_items', 'Items that are kept aside until they are due', [], (set) =>
      set(machine.sum(({ delayed }) => delayed.count)),
    );
    this.replica.gauge('phxqueue_store_delayed_bytes', 'Memory that they take', [], (set) =>
      set(machine.sum(({ delayed }) => delayed.bytes)),
    );
    this.replica.gauge('phxqueue_store_index_bytes', 'Memory of the queue indexes', [], (set) => {
      let bytes = 0;
      for (const { index } of machine.queues()) bytes += index.memoryBytes;
      set(bytes);
    });
    this.replica.gauge('phxqueue_store_cursors_waiting', 'Acknowledgements that wait to be replicated', [], (set) =>
      set(cursor_sync.waiting),
    );
    this.replica.gauge('phxqueue_store_gets_waiting', 'Gets that wait for items', [], (set) =>
      set(waiting_gets.waiting),
    );
  }
}
