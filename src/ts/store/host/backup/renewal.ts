import { hash } from 'node:crypto';
import { EntryState } from '../../../protocol/queues/methods.js';
import { placementOf } from '../../../protocol/queues/placement.js';
import { withStableKeys } from '../../../protocol/queues/settings.js';
import { CATALOG_GROUP } from '../../cluster/catalog/state/feature.js';
import { type Catalog, installedEntry } from '../../cluster/catalog/state/state.js';
import { waitingSendsOf } from '../../features/forwarding/state/waiting_sends.js';
import { renumberOutgoing, skipCounters } from '../../features/restores/state/counter_floor.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import type { GroupState } from '../state/group_state.js';
import type { RestorePause } from './pause.js';

/** The number of queue ids, and of each queue's group ids, that the old cluster may have issued unseen. */
const ID_GAP = 2 ** 16;
/** A restore continues these ids somewhere in the first 1/64 of the unused ones, which allows hundreds in a row. */
const ID_SPREAD = 64;

/**
 * Makes the Paxos groups of a store independent of their old cluster. That cluster may have continued beyond the given
 * state, so the new one must issue no number that the old one could have issued.
 */
export class StoreRenewal {
  /** The problems that an operator should know about. */
  readonly warnings = new Set<string>();
  readonly #store_id: number;
  readonly #groups: number;
  readonly #raise: (counter: number) => number;
  readonly #pause: RestorePause | undefined;
  #catalog: Catalog | null = null;
  /** The highest queue uid that the catalog had issued. */
  #known_uid_max = 0;

  /** `raise` returns the value at which a counter continues. With `pause`, pushes and schedules are paused. */
  constructor(store_id: number, groups: number, raise: (counter: number) => number, pause?: RestorePause) {
    this.#store_id = store_id;
    this.#groups = groups;
    this.#raise = raise;
    this.#pause = pause;
  }

  /**
   * Notes the catalog, if this Paxos group holds it. The catalog of another store keeps its versions: that store may
   * still run, or be restored with lower counters, and the partitions must accept its next change.
   */
  adoptCatalog({ id, features: { catalog } }: GroupState): void {
    if (id !== CATALOG_GROUP || catalog.cluster_id === 0) return;
    this.#catalog = catalog;
    this.#known_uid_max = catalog.last_queue_uid;
  }

  /**
   * Queue ids and group ids have 32 bits, which is too few to continue them from the time as other counters do. A hash
   * of the time gives each restore of one backup its own range instead.
   */
  #skipIds(last: number): number {
    const spread = Math.ceil((2 ** 32 - last) / ID_SPREAD);
    return last + ID_GAP + (hash('sha256', String(this.#raise(0)), 'buffer').readUInt32LE() % spread);
  }

  #renewCatalog(catalog: Catalog, rejoins: boolean): void {
    catalog.last_queue_uid = this.#skipIds(catalog.last_queue_uid);
    catalog.version = this.#raise(catalog.version);
    const { restored_versions } = catalog.moves;
    for (const entry of catalog.entries()) {
      // Another store may have run on, and have a later version of the queue.
      const may_be_outdated = rejoins || entry.partitions.some(({ store_id }) => store_id !== this.#store_id);
      if (may_be_outdated && !restored_versions.has(entry.queue_uid))
        restored_versions.set(entry.queue_uid, entry.version);
      const based_on = catalog.version;
      const renewed = { ...entry, version: based_on + 1, last_group_id: this.#skipIds(entry.last_group_id) };
      const queue = this.#pause?.pauseEntry(renewed) ?? renewed;
      catalog.apply({ based_on, queue, remove: false, key_change: undefined });
    }
  }

  /**
   * Renews a Paxos group of this store. The catalog's group must come before the others. A store that `rejoins` a
   * running cluster may have partitions that have moved away since.
   */
  renew(group: GroupState, rejoins = false): void {
    const { catalog, partitions, member_list, counter_floor } = group.features;
    const { placements } = partitions;
    // No move survives a restore. The stores ask the catalog about the copies that are left.
    for (const { id } of placements.arrivals()) placements.removeArrival(id);
    catalog.moves.by_id.clear();
    catalog.moves.is_restored = catalog.cluster_id !== 0 && rejoins;
    counter_floor.floor = this.#raise(counter_floor.floor);
    this.adoptCatalog(group);
    if (this.#catalog === catalog) this.#renewCatalog(catalog, rejoins);
    Object.assign(member_list, { revision: 0, content: new Uint8Array() });
    skipCursors(group, this.#raise);
    if (this.#catalog !== null) this.#matchCatalog(group, this.#catalog);
    for (const partition of partitions.values()) {
      partitions.change(partition, () => {
        skipCounters(partition, this.#raise);
        waitingSendsOf(partition).markMayHaveRun();
        renumberOutgoing(partition);
        // A source may have a dead letter again that it had redriven, and that lies below the highest forwarded one.
        partition.sources.clear();
        // The catalog of another store may have lifted the seal since, and would not do so again.
        if (partition.queue.is_sealed) partition.configure({ ...partition.queue, is_sealed: false });
      });
      if (rejoins) placements.ensure({ ...partition.queue, queue_id: partition.queue_id }).is_unconfirmed = true;
    }
    this.#pause?.pausePartitions(partitions, catalog);
  }

  /** The catalog was copied at another time than the partitions, so queues may have been created or deleted between. */
  #matchCatalog({ id, queues, features: { partitions } }: GroupState, catalog: Catalog): void {
    for (const { queue } of [...partitions.values()]) {
      if (catalog.get(queue.name)?.queue_uid === queue.queue_uid) continue;
      if (queue.queue_uid > this.#known_uid_max) {
        this.warnings.add(`queue "${queue.name}" is newer than the catalog, so it is left out with its messages`);
      }
      partitions.close(queue.queue_uid);
    }
    for (const entry of catalog.entries()) {
      if (entry.state === EntryState.DELETING) continue;
      for (const [index, { store_id, queue_id }] of entry.partitions.entries()) {
        if (store_id !== this.#store_id || groupOfQueue(queue_id, this.#groups) !== id) continue;
        const last_cursor = queues.find((queue) => queue.queue_id === queue_id)?.index.lastCursor ?? 0;
        const copy = { queue_uid: entry.queue_uid, queue_id };
        const { epoch } = placementOf(entry, index);
        const existing = partitions.find(entry.queue_uid, queue_id);
        // From feature level 9 on, a partition has stable keys although its entry lacks them. Its messages are marked only then.
        const queue = installedEntry(existing?.settings.stable_keys ? withStableKeys(entry) : entry);
        if (existing !== undefined && partitions.placements.isSuspended(existing)) {
          if (queue.version > existing.queue.version) partitions.change(existing, () => existing.configure(queue));
        } else if (existing === undefined && epoch > 0 && !partitions.isClosed(entry.queue_uid)) {
          Object.assign(partitions.placements.ensure(copy), { epoch, is_missing: true });
        } else if (partitions.placements.refusalOf(copy) === null)
          partitions.install(queue_id, { queue, index }, last_cursor);
        // A snapshot omits the partitions while this time is 0.
        partitions.wall_ms ||= 1;
      }
    }
  }
}

/** Continues a Paxos group's cursors after the one that `raise` returns for the newest. */
export function skipCursors(group: GroupState, raise: (counter: number) => number): void {
  const after = group.last_cursor;
  group.last_cursor = raise(after);
  group.features.cursor_gaps.push({ after, through: group.last_cursor });
}
