/**
 * Finds stranded items: unacknowledged items of a consumer group that the configuration no longer assigns to their
 * queue. Retention keeps them, and metrics and tools report them. Each replica finds them from its own configuration.
 * Such a consumer group is called a former group of the queue.
 *
 * The work is done in a review, which runs every second. A review finds the former groups of each queue, counts their
 * unacknowledged items, and gives up the items that have been kept for long enough. A former group is recognized by a
 * configuration change or by its cursor in the queue. To find one that left no cursor, `#search` reads the queue's
 * items once and looks up the consumer groups of their pubs.
 *
 * Each item has a bit mask of the consumer groups that may receive it. That mask usually has all 64 bits set, so it
 * does not show which groups still want the item. The pub (producer destination) to which the item was sent therefore
 * decides how long it is kept:
 *
 *   - Until it is delivered, if the former group still subscribes to that pub, or if that pub was removed and the
 *     group subscribes to another pub.
 *   - For a day, or until the disk is full, in all other cases: the group has unsubscribed.
 *
 * If a queue has no configured consumer group at all, neither the one-day limit nor a full disk deletes its items.
 */
import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { ItemScan } from '../../../protocol/add_request.js';
import type { StoreView } from '../../host/config/store_view.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { CURSOR_NONE } from '../../shared/cursor.js';
import { readQueue } from '../get/read_queue.js';
import { firstReadable } from '../get/retained_range.js';
import { CONSUMER_GROUP_MAX } from '../queue/cursors.js';
import type { QueueState } from '../queue/queue_state.js';

/** How long the backlog of a consumer group that left a pub is kept: long enough to undo a mistake, but not forever. */
export const UNSUBSCRIBED_RETENTION_MS = 24 * 3_600_000;
/** Items that one step of a scan reads from the index. */
const SCAN_ITEMS_MAX = 1_024;
/** Once a review has run for this long, `#search` reads only one batch of items from each remaining queue. */
const SEARCH_MS_MAX = 250;
/** `#search` gives up on a queue after this many failed reads, so that a damaged item cannot block trimming forever. */
const SEARCH_FAILURES_MAX = 60;
/** Every possible consumer group id. */
const ALL_GROUPS: readonly number[] = Array.from({ length: CONSUMER_GROUP_MAX }, (_, i) => i + 1);

type View = Pick<StoreView, 'groupsOf' | 'groupsOfPub' | 'isSubscribed' | 'isIgnored'>;

/** Dependencies of {@link StrandedItems}. */
export interface StrandedItemsOptions {
  readonly log: Pick<ReplicatedLog, 'value'>;
  readonly machine: StoreStateMachine;
  /** The current configuration. A reload returns a new object. */
  readonly view: () => View;
  readonly isDiskFull: () => boolean;
  /** Whether lease groups get copies of all items of a queue, which then needs no consumer group. Default: never. */
  readonly isCopied?: (queue_id: number) => boolean;
  /** Monotonic clock. */
  readonly now_ms: () => number;
  /** Called when unacknowledged items stop being kept for a consumer group. */
  readonly onDropped: (queue_id: number, consumer_group: number, items: number, reason: string) => void;
}

/** The stranded items of one consumer group in one queue. */
export interface StrandedBacklog {
  readonly consumer_group: number;
  readonly items: number;
}

/** A consumer group that used to read a queue. */
interface FormerGroup {
  /** The group's replicated cursor when the scan began. */
  readonly cursor: number;
  /** `trimmedThrough` of the index when the scan began. */
  readonly trimmed_through: number;
  readonly noticed_ms: number;
  /** The queue's last cursor when the group left. Later items count only if the group subscribes to their pub. */
  left_at: number;
  /** The items up to this cursor are included in the two counts below. */
  scanned_through: number;
  subscribed_items: number;
  unsubscribed_items: number;
}

/** What this replica knows about the former groups of one queue. */
interface QueueWatch {
  /** Used to detect a checkpoint install, which replaces the queue's state object. */
  readonly queue: QueueState;
  /** The configuration of the last review. */
  view: View | null;
  /** The search for former groups has read the items up to this cursor. Infinity once it is over. */
  searched_through: number;
  /**
   * The queue's last cursor when the search began. Later items need no search, because this process has seen every
   * configuration under which they were added.
   */
  search_end: number | null;
  search_failures: number;
  /** False if the queue may have had groups that `former` lacks. */
  knows_all_groups: boolean;
  readonly former: Map<number, FormerGroup>;
}

/** Tracks the stranded items of all queues of a store. */
export class StrandedItems {
  readonly #options: StrandedItemsOptions;
  readonly #watches = new Map<number, QueueWatch>();
  #review: Promise<void> | null = null;
  #stopped = false;

  constructor(options: StrandedItemsOptions) {
    this.#options = options;
  }

  /**
   * Updates the former groups and their item counts for all queues. Call it every second; concurrent calls share one
   * run.
   */
  review(): Promise<void> {
    this.#review ??= this.#reviewAll().finally(() => {
      this.#review = null;
    });
    return this.#review;
  }

  /** Ends a running review at its next step. */
  stop(): void {
    this.#stopped = true;
  }

  /**
   * The highest cursor that retention may trim without deleting a stranded item. It is CURSOR_NONE until a review has
   * seen the current configuration and queue state.
   */
  trimLimit(queue: QueueState): number {
    const { queue_id } = queue;
    const view = this.#options.view();
    const watch = this.#watches.get(queue_id);
    if (watch?.queue !== queue || watch.view !== view) return CURSOR_NONE;
    if (view.groupsOf(queue_id).length === 0 && !this.#knowsReaders(watch)) return CURSOR_NONE;
    const limits = [...watch.former.values()].map((former) =>
      itemsOf(former) > 0 ? former.cursor : former.scanned_through,
    );
    return Math.min(watch.searched_through, ...limits);
  }

  /** The stranded items of a queue by consumer group, as far as the groups are known. */
  backlogs({ queue_id }: QueueState): StrandedBacklog[] {
    const configured = this.#options.view().groupsOf(queue_id);
    return [...(this.#watches.get(queue_id)?.former ?? [])]
      .map(([consumer_group, former]) => ({ consumer_group, items: itemsOf(former) }))
      .filter(({ consumer_group, items }) => items > 0 && !configured.includes(consumer_group));
  }

  /** The largest stranded backlog of a queue, or all its items if the queue's former groups are unknown. */
  count(queue: QueueState): number {
    const largest = Math.max(0, ...this.backlogs(queue).map(({ items }) => items));
    if (largest > 0 || this.#options.view().groupsOf(queue.queue_id).length > 0) return largest;
    const watch = this.#watches.get(queue.queue_id);
    return watch !== undefined && this.#knowsReaders(watch) ? 0 : queue.index.items;
  }

  #knowsReaders({ queue, knows_all_groups, former }: QueueWatch): boolean {
    return (knows_all_groups && former.size > 0) || this.#options.isCopied?.(queue.queue_id) === true;
  }

  async #reviewAll(): Promise<void> {
    const search_deadline_ms = this.#options.now_ms() + SEARCH_MS_MAX;
    for (const queue of [...this.#options.machine.queues()]) {
      if (this.#stopped) return;
      const view = this.#options.view();
      const known = this.#watches.get(queue.queue_id);
      const watch = known?.queue === queue ? known : this.#watch(queue, view, known);
      if (watch.view !== view) this.#reconfigure(queue, watch, view);
      for (const [consumer_group, { replicated_prev }] of queue.cursors.entries()) {
        if (replicated_prev === CURSOR_NONE) continue;
        // Check the cursors in every review: a replica that is catching up may apply a former group's cursor after
        // `#watch` has run. Skip a group that no pub lists and that is not tracked yet, so that a client that reads
        // under an unconfigured group id cannot block trimming.
        if (view.isSubscribed(consumer_group) || watch.former.has(consumer_group)) {
          this.#track(queue, watch, view, consumer_group);
        }
      }
      await this.#search(queue, watch, view, search_deadline_ms);
      for (const [consumer_group, former] of watch.former) {
        await this.#count(queue, view, consumer_group, former);
        if (view.groupsOf(queue.queue_id).length > 0) this.#expire(queue, watch, consumer_group, former);
      }
    }
  }

  /** Starts to watch a queue that is new to this process, or whose state a checkpoint has replaced. */
  #watch(queue: QueueState, view: View, replaced: QueueWatch | undefined): QueueWatch {
    const watch: QueueWatch = {
      queue,
      view: replaced?.view ?? null,
      searched_through: CURSOR_NONE,
      search_end: null,
      search_failures: 0,
      knows_all_groups: false,
      former: new Map(),
    };
    this.#watches.set(queue.queue_id, watch);
    // Any group with a cursor may have been removed from the configuration while this replica was down.
    queue.cursors.forEachReplicated((consumer_group) => this.#track(queue, watch, view, consumer_group));
    for (const consumer_group of replaced?.former.keys() ?? []) this.#track(queue, watch, view, consumer_group);
    return watch;
  }

  #reconfigure(queue: QueueState, watch: QueueWatch, view: View): void {
    const { queue_id, index, cursors } = queue;
    const before = watch.view?.groupsOf(queue_id) ?? [];
    const configured = view.groupsOf(queue_id);
    watch.view = view;
    if (before.length > 0) watch.knows_all_groups = true;
    for (const consumer_group of [...before, ...watch.former.keys()]) {
      const former = watch.former.get(consumer_group);
      if (configured.includes(consumer_group)) {
        watch.former.delete(consumer_group);
      } else if (view.isIgnored(consumer_group)) {
        watch.former.delete(consumer_group);
        const items = former === undefined ? index.countAfter(cursors.of(consumer_group).prev) : itemsOf(former);
        if (items === 0 || configured.length === 0) continue;
        this.#options.onDropped(
          queue_id,
          consumer_group,
          items,
          'the consumer group is in consumer_ignore_consumer_group_ids',
        );
      } else if (former === undefined) {
        this.#track(queue, watch, view, consumer_group);
      } else {
        // Subscriptions may have changed, so the items are counted again.
        former.scanned_through = former.cursor;
        former.subscribed_items = 0;
        former.unsubscribed_items = 0;
      }
    }
  }

  /** Finds former groups that have no cursor in the queue, from the pubs of its items. Resumes at the next review. */
  async #search(queue: QueueState, watch: QueueWatch, view: View, deadline_ms: number): Promise<void> {
    if (watch.searched_through === Number.POSITIVE_INFINITY || queue.index.items === 0) return;
    watch.search_end ??= queue.index.lastCursor;
    const configured = view.groupsOf(queue.queue_id);
    const candidates = ALL_GROUPS.filter(
      (group) => view.isSubscribed(group) && !view.isIgnored(group) && !configured.includes(group),
    );
    while (candidates.some((group) => !watch.former.has(group)) && watch.search_failures < SEARCH_FAILURES_MAX) {
      const from = watch.searched_through;
      const pub_ids = new Set<number>();
      const through = await this.#scan(queue, from, SCAN_ITEMS_MAX, (item) => pub_ids.add(item.pub_id));
      for (const pub_id of pub_ids) {
        for (const consumer_group of view.groupsOfPub(pub_id) ?? []) this.#track(queue, watch, view, consumer_group);
      }
      if (through >= watch.search_end) break;
      watch.searched_through = through;
      if (through === from) watch.search_failures += 1;
      if (through === from || this.#stopped || this.#options.now_ms() >= deadline_ms) return;
    }
    watch.searched_through = Number.POSITIVE_INFINITY;
  }

  #track(queue: QueueState, watch: QueueWatch, view: View, consumer_group: number): void {
    if (view.groupsOf(queue.queue_id).includes(consumer_group) || view.isIgnored(consumer_group)) return;
    const cursor = queue.cursors.of(consumer_group).replicated_prev;
    if (watch.former.get(consumer_group)?.cursor === cursor || isTrimmedPast(queue, consumer_group)) return;
    watch.former.set(consumer_group, {
      cursor,
      trimmed_through: queue.index.trimmedThrough,
      noticed_ms: this.#options.now_ms(),
      left_at: queue.index.lastCursor,
      scanned_through: cursor,
      subscribed_items: 0,
      unsubscribed_items: 0,
    });
  }

  async #count(queue: QueueState, view: View, consumer_group: number, former: FormerGroup): Promise<void> {
    const { queue_id, index } = queue;
    const has_no_group = view.groupsOf(queue_id).length === 0;
    const end = index.lastCursor;
    while (!this.#stopped && former.scanned_through < end) {
      const from = former.scanned_through;
      const backlog_items = has_no_group ? SCAN_ITEMS_MAX : index.countAfter(from) - index.countAfter(former.left_at);
      let subscribed = 0;
      let others = 0;
      const items_max = backlog_items > 0 ? Math.min(backlog_items, SCAN_ITEMS_MAX) : SCAN_ITEMS_MAX;
      const through = await this.#scan(queue, from, items_max, (item) => {
        if (!item.isFor(consumer_group)) return;
        const groups = view.groupsOfPub(item.pub_id);
        if (groups?.includes(consumer_group) ?? view.isSubscribed(consumer_group)) subscribed += 1;
        else others += 1;
      });
      if (through === from) return;
      former.subscribed_items += subscribed;
      if (backlog_items > 0) former.unsubscribed_items += others;
      former.scanned_through = through;
    }
  }

  #expire({ queue_id, index }: QueueState, watch: QueueWatch, consumer_group: number, former: FormerGroup): void {
    const { isDiskFull, now_ms, onDropped } = this.#options;
    const is_due = now_ms() - former.noticed_ms >= UNSUBSCRIBED_RETENTION_MS;
    if (former.subscribed_items === 0 && former.unsubscribed_items > 0 && (is_due || isDiskFull())) {
      const reason = `the consumer group left the queue ${is_due ? 'a day ago' : 'and the disk is full'}`;
      onDropped(queue_id, consumer_group, former.unsubscribed_items, reason);
      former.unsubscribed_items = 0;
      former.left_at = CURSOR_NONE;
    }
    if (index.trimmedThrough > Math.max(former.cursor, former.trimmed_through)) watch.former.delete(consumer_group);
  }

  /**
   * Visits one batch of at most `items_max` items after `from`. Returns the last cursor, or `from` if the log is
   * unreadable.
   */
  async #scan(queue: QueueState, from: number, items_max: number, visit: (item: ItemScan) => void): Promise<number> {
    try {
      const { end } = await readQueue(queue.index, {
        start: { prev: CURSOR_NONE, next: from },
        items_max,
        bytes_max: Number.POSITIVE_INFINITY,
        cutoff: null,
        wants: (item) => {
          visit(item);
          return false;
        },
        value: (instance) => this.#options.log.value(queue.group, instance),
        expired: () => true,
        is_reconciled: false,
      });
      return end.next;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      return from;
    }
  }
}

function itemsOf({ subscribed_items, unsubscribed_items }: FormerGroup): number {
  return subscribed_items + unsubscribed_items;
}

/** Whether items after the group's cursor are already deleted, which means that it left the queue long ago. */
function isTrimmedPast(queue: QueueState, consumer_group: number): boolean {
  const { replicated_prev } = queue.cursors.of(consumer_group);
  for (const [each, { replicated }] of queue.ledger.groups()) {
    // If reconciliation has counted the items up to this cursor, compare that count with the number of deleted items.
    // Both counts survive a restart. `firstReadable` is only the fallback, because it relies on the index's
    // `trimmedThrough`, which is 0 after a restart.
    if (each === consumer_group && replicated.epoch > 0 && replicated.cursor === replicated_prev) {
      return replicated.items < queue.added_items - queue.index.items;
    }
  }
  return firstReadable(queue, replicated_prev) > replicated_prev;
}
