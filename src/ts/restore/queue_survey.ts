/**
 * Compares the catalog with the partitions. Each Paxos group is recovered as of its own time, so a partition may know
 * of a queue, a consumer group or a deletion that the catalog lacks.
 */
import type { PartitionAddress, QueueEntry } from '../protocol/messages.js';
import { EntryState } from '../protocol/queues/methods.js';
import { settingsOf } from '../protocol/queues/settings.js';
import { CATALOG_GROUP } from '../store/cluster/catalog/state/feature.js';
import type { GroupState } from '../store/host/state/group_state.js';
import { groupOfQueue } from '../store/shared/paxos_group.js';

/** A queue as its partitions describe it. */
export interface FoundQueue {
  /** The newest version of its entry. */
  entry: QueueEntry;
  /** The partition numbers that were found, by index. */
  readonly numbers: Map<number, number>;
  /** The Paxos groups of those partitions. */
  readonly groups: Set<number>;
  /** The earliest time at which one of those groups applied its last command. */
  until_ms: number;
}

/** A change that the recovered catalog lacks. */
export interface CatalogUpdate {
  readonly queue: QueueEntry;
  readonly remove: boolean;
  /** Tells the operator about it. */
  readonly note: string;
}

/** Collects the queues of a store's Paxos groups, and derives the changes that bring the catalog up to date. */
export class QueueSurvey {
  /** The length of the store list. Only the first store of `phxqueue serve` has one. */
  store_count = 1;
  /** The time of the last command in any Paxos group, or 0. */
  last_write_ms = 0;
  readonly #store_id: number;
  readonly #groups: number;
  /** By uid. */
  readonly #found = new Map<number, FoundQueue>();
  readonly #deleted = new Set<number>();
  /** By name. */
  #listed = new Map<string, QueueEntry>();
  #catalog_version = 0;
  #last_number = 0;

  constructor(store_id: number, groups: number) {
    this.#groups = groups;
    this.#store_id = store_id;
  }

  /** Whether this store holds a catalog. */
  get has_catalog(): boolean {
    return this.#catalog_version > 0;
  }

  /** The queues that still exist, each name once. */
  get queues(): FoundQueue[] {
    const by_age = [...this.#found.values()].sort((a, b) => a.entry.version - b.entry.version);
    const newest = [...new Map(by_age.map((queue) => [queue.entry.name, queue])).values()];
    return newest.filter(({ entry }) => !this.#deleted.has(entry.queue_uid) && !this.#wasDropped(entry));
  }

  /** The names of the queues that have a partition in a Paxos group, even one that the group has lost. */
  namesIn(group: number): string[] {
    const isHere = ({ store_id, queue_id }: PartitionAddress): boolean =>
      store_id === this.#store_id && groupOfQueue(queue_id, this.#groups) === group;
    const listed = [...this.#listed.values()].filter(({ partitions }) => partitions.some(isHere));
    const found = this.queues.filter(({ groups }) => groups.has(group)).map(({ entry }) => entry);
    return [...new Set([...listed, ...found].map(({ name }) => name))];
  }

  /** Whether the Paxos group of one of a queue's partitions in this store is older than that partition. */
  lacksPartition({ entry, numbers }: FoundQueue): boolean {
    const listed = this.#listed.get(entry.name);
    if (listed?.queue_uid !== entry.queue_uid) return this.has_catalog && numbers.size < settingsOf(entry).partitions;
    return listed.partitions.some(({ store_id }, index) => store_id === this.#store_id && !numbers.has(index));
  }

  /** Records a replayed Paxos group. */
  add({ id, features: { catalog, partitions, store_list } }: GroupState): void {
    if (id === CATALOG_GROUP) {
      this.store_count = store_list.list.stores.length;
      this.#listed = new Map(catalog.entries().map((entry) => [entry.name, entry]));
      this.#catalog_version = catalog.version;
      this.#last_number = Math.max(this.#last_number, catalog.last_partitions.get(this.#store_id) ?? 0);
    }
    this.last_write_ms = Math.max(this.last_write_ms, partitions.wall_ms);
    for (const queue_uid of partitions.closed_uids) this.#deleted.add(queue_uid);
    for (const { queue: entry, index, queue_id } of partitions.values()) {
      const found = this.#found.get(entry.queue_uid) ?? {
        entry,
        numbers: new Map(),
        groups: new Set(),
        until_ms: Infinity,
      };
      this.#found.set(entry.queue_uid, found);
      if (entry.version > found.entry.version) found.entry = entry;
      found.numbers.set(index, queue_id);
      found.groups.add(id);
      found.until_ms = Math.min(found.until_ms, partitions.wall_ms);
      this.#last_number = Math.max(this.#last_number, queue_id);
    }
  }

  /** Call it once, after all groups have been added. */
  catalogUpdates(): CatalogUpdate[] {
    const updates: CatalogUpdate[] = [];
    const update = (queue: QueueEntry, remove: boolean, note: string): void => {
      updates.push({ queue, remove, note: `queue "${queue.name}" ${note}` });
    };
    for (const entry of this.#listed.values()) {
      if (this.#deleted.has(entry.queue_uid) && entry.state !== EntryState.DELETING)
        update(entry, true, 'had been deleted, and is dropped from the catalog');
    }
    for (const found of this.queues.filter(({ entry }) => entry.version > this.#catalog_version)) {
      const entry = this.#completeEntry(found);
      if (entry === null) continue;
      const absent = entry.partitions.length - found.numbers.size;
      const detail = absent > 0 ? `; ${absent} of its ${entry.partitions.length} partitions are not in this data` : '';
      update(entry, false, `is newer than the catalog, so its settings are taken from its partitions${detail}`);
    }
    return updates;
  }

  /** Whether the catalog is newer than a partition, and no longer has its queue. */
  #wasDropped({ name, queue_uid, version }: QueueEntry): boolean {
    return version <= this.#catalog_version && this.#listed.get(name)?.queue_uid !== queue_uid;
  }

  /** Adds what a partition does not store: tags and the other partitions. Null if a pub's partition is unknown. */
  #completeEntry({ entry, numbers }: FoundQueue): QueueEntry | null {
    const same_name = this.#listed.get(entry.name);
    const listed = same_name?.queue_uid === entry.queue_uid ? same_name : undefined;
    const settings = { ...settingsOf(entry), tags: listed?.settings?.tags ?? [] };
    const is_pub = entry.pub_id !== 0;
    const count = is_pub
      ? Math.max(listed?.partitions.length ?? 0, Math.max(...numbers.keys()) + 1)
      : settings.partitions;
    const partitions = [];
    for (let index = 0; index < count; index += 1) {
      const queue_id = numbers.get(index);
      // The catalog learns newer placements once the cluster runs.
      const found = queue_id === undefined ? undefined : { store_id: this.#store_id, queue_id };
      const known = is_pub ? (found ?? listed?.partitions[index]) : (listed?.partitions[index] ?? found);
      if (known === undefined && is_pub) return null;
      if (known === undefined) this.#last_number += 1;
      partitions.push(known ?? { store_id: this.#store_id, queue_id: this.#last_number });
    }
    return { ...entry, settings, partitions, moved: listed?.moved ?? [] };
  }
}
