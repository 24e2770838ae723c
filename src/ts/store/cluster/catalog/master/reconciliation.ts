/** Finds the entries with which the catalog agrees with its stores again after a restore. None of them drops a message. */
import { NAME_LENGTH_MAX } from '../../../../common/queue_api/api_limits.js';
import type {
  GroupEntry,
  PartitionAddress,
  PartitionsResponse,
  Placement,
  QueueEntry,
} from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../../protocol/queues/limits.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import { isSameAddress, placementOf, withPlacement } from '../../../../protocol/queues/placement.js';
import { settingsOf } from '../../../../protocol/queues/settings.js';
import { groupOfQueue } from '../../../shared/paxos_group.js';
import { leadsTo } from './changes.js';
import type { Directory } from './directory.js';

/** A partition that a store holds. */
export interface StoredPartition {
  readonly queue: QueueEntry;
  readonly index: number;
  readonly address: PartitionAddress;
}

/** What the stores hold, and which queues they have deleted. */
export class Inventory {
  /** The partitions of named queues, by queue uid. */
  readonly stored = new Map<number, StoredPartition[]>();
  /** The stores that any of the answering stores takes for active. */
  readonly known_stores = new Set<number>();
  /** By queue uid and index: the completed placement with the highest epoch. */
  readonly #newest = new Map<number, Map<number, Placement>>();
  /** By queue uid, also for pubs: the entries that the partitions have. */
  readonly #installed = new Map<number, QueueEntry[]>();
  /** By store id and Paxos group: the uids of deleted queues. */
  readonly #closed = new Map<number, ReadonlySet<number>[]>();

  /** Adds the replies of all Paxos groups of a store. The store that was restored last must be added first. */
  add(store_id: number, replies: readonly PartitionsResponse[]): void {
    this.#closed.set(
      store_id,
      replies.map(({ closed_uids }) => new Set(closed_uids)),
    );
    for (const id of replies.flatMap(({ known_stores }) => known_stores)) this.known_stores.add(id);
    for (const { queue_uid, placement } of replies.flatMap(({ placements }) => placements)) {
      const newest = this.#newest.get(queue_uid) ?? new Map<number, Placement>();
      if (placement === undefined || placement.epoch <= (newest.get(placement.index)?.epoch ?? 0)) continue;
      this.#newest.set(queue_uid, newest.set(placement.index, placement));
    }
    for (const { queue_id, config } of replies.flatMap(({ partitions }) => partitions)) {
      if (config?.queue === undefined) continue;
      const { queue, index } = config;
      this.#installed.set(queue.queue_uid, [...(this.#installed.get(queue.queue_uid) ?? []), queue]);
      if (queue.pub_id !== 0) continue;
      const others = this.stored.get(queue.queue_uid) ?? [];
      this.stored.set(queue.queue_uid, [...others, { queue, index, address: { store_id, queue_id } }]);
    }
  }

  /** Returns the entry with the placements that the stores know to be newer, or `entry` if there are none. */
  follow(entry: QueueEntry): QueueEntry {
    const known = [...(this.#newest.get(entry.queue_uid)?.values() ?? [])];
    const newer = known.filter(({ index, epoch }) => epoch > placementOf(entry, index).epoch);
    if (newer.length === 0) return entry;
    const state = entry.state === EntryState.DELETING ? entry.state : EntryState.UPDATING;
    return { ...newer.reduce(withPlacement, entry), state };
  }

  /**
   * Returns a restored entry with the settings and groups that its partitions have got since `restored_version`, or
   * `entry` if they have got none.
   */
  catchUp(directory: Directory, entry: QueueEntry, restored_version: number): QueueEntry {
    const [newest] = (this.#installed.get(entry.queue_uid) ?? [])
      // The restore and moves raise the version of an entry, but keep the time of its last change.
      .filter(({ version, updated_at_ms }) => version > restored_version && updated_at_ms !== entry.updated_at_ms)
      .sort((one, other) => other.version - one.version);
    if (newest === undefined) return entry;
    const settings = { ...settingsOf(newest), tags: settingsOf(entry).tags };
    if (!this.#hasTarget(directory, entry.name, settings.dead_letter_queue, true)) settings.dead_letter_queue = '';
    return {
      ...entry,
      state: entry.state === EntryState.CREATING ? entry.state : EntryState.UPDATING,
      settings,
      groups: newest.groups.map((group) => withRestoredPush(group, entry)),
      last_group_id: Math.max(entry.last_group_id, newest.last_group_id),
      updated_at_ms: newest.updated_at_ms,
    };
  }

  /** The copies that the stores hold of partitions that have moved elsewhere. */
  outdated(entry: QueueEntry): StoredPartition[] {
    return (this.stored.get(entry.queue_uid) ?? []).filter(({ index, address }) => {
      const placement = placementOf(entry, index);
      return placement.epoch > 0 && !isSameAddress(placement, address);
    });
  }

  /** Returns the entry that replaces the deleted partitions of a queue by empty ones, or `entry` if it has none. */
  revive(entry: QueueEntry): QueueEntry {
    const open = entry.partitions.map((address) => (this.#isClosed(entry, address) ? undefined : address));
    if (entry.pub_id !== 0 || entry.state === EntryState.DELETING || !open.includes(undefined)) return entry;
    // A Paxos group never accepts a deleted uid again. With 0, the master assigns a new one.
    if (this.#isGone(entry)) return { ...entry, queue_uid: 0, moved: [], state: EntryState.UPDATING };
    const partitions = this.#fill(entry, open);
    const moved = entry.moved.map((each) =>
      open[each.index] === undefined ? { ...each, ...partitions[each.index], starts_empty: true } : each,
    );
    return { ...entry, partitions, moved, state: EntryState.UPDATING };
  }

  /** The name for a queue that the catalog lacks. It keeps its own if that is free, and the catalog is the older part. */
  nameFor(directory: Directory, { name, queue_uid }: QueueEntry, is_catalog_older: boolean): string {
    const listed = directory.stored(name) ?? directory.find(name);
    if (is_catalog_older && (listed === undefined || this.#isGone(listed))) return name;
    for (let number = 1; ; number += 1) {
      const suffix = `.recovered-${queue_uid}${number === 1 ? '' : `-${number}`}`;
      const candidate = name.slice(0, NAME_LENGTH_MAX - suffix.length) + suffix;
      if ((directory.stored(candidate) ?? directory.find(candidate)) === undefined) return candidate;
    }
  }

  /** Returns the entry for the partitions of a queue that the catalog lacks. `queue` is the newest that they have. */
  adopt(directory: Directory, name: string, queue: QueueEntry, is_catalog_older: boolean): QueueEntry {
    const settings = settingsOf(queue);
    const stored = this.stored.get(queue.queue_uid) ?? [];
    // A queue may have been deleted after it moved. Its restored copies are then the ones to keep.
    const newest = [...(this.#newest.get(queue.queue_uid)?.values() ?? [])];
    const moved = newest.filter((placement) => !this.#isClosed(queue, placement));
    const found = Array.from(
      { length: settings.partitions },
      (_, at) => moved.find(({ index }) => index === at) ?? stored.find(({ index }) => index === at)?.address,
    );
    const has_target = this.#hasTarget(directory, name, settings.dead_letter_queue, is_catalog_older);
    const partitions = this.#fill(queue, found);
    return {
      ...queue,
      name,
      state: EntryState.UPDATING,
      settings: has_target ? settings : { ...settings, dead_letter_queue: '' },
      // Partitions do not have the credentials of push.
      groups: queue.groups.map((group) => ({ ...group, push: undefined })),
      partitions,
      moved: newest.map((each) =>
        moved.includes(each) ? each : { ...each, ...partitions[each.index], starts_empty: true },
      ),
    };
  }

  /** Whether a queue may keep its `dead_letter_queue`. */
  #hasTarget(directory: Directory, name: string, target: string, is_catalog_older: boolean): boolean {
    if (target === '' || leadsTo(directory, target, name)) return false;
    if (directory.find(target) !== undefined) return true;
    // The catalog may lack the target too, and list it after this queue.
    return is_catalog_older && [...this.stored.values()].some(([first]) => first?.queue.name === target);
  }

  #isClosed({ queue_uid }: QueueEntry, { store_id, queue_id }: PartitionAddress): boolean {
    const closed = this.#closed.get(store_id);
    return closed?.[groupOfQueue(queue_id, closed.length)]?.has(queue_uid) === true;
  }

  #isGone(entry: QueueEntry): boolean {
    return entry.pub_id === 0 && entry.partitions.every((address) => this.#isClosed(entry, address));
  }

  /**
   * Places the missing partitions. It prefers the restored store, whose message ids are above all earlier ones, and the
   * old numbers, which gateways may have cached.
   */
  #fill(queue: QueueEntry, found: readonly (PartitionAddress | undefined)[]): PartitionAddress[] {
    const keyOf = (address: PartitionAddress | undefined): string => `${address?.store_id}:${address?.queue_id}`;
    const used = new Set(found.map(keyOf));
    const first = queue.partitions[0]?.queue_id ?? FIRST_PARTITION_NUMBER;
    const place = (index: number): PartitionAddress => {
      for (const [store_id, { length }] of this.#closed) {
        for (let step = 0; step < length * found.length; step += 1) {
          const address = { store_id, queue_id: first + index + step };
          if (used.has(keyOf(address)) || this.#isClosed(queue, address)) continue;
          used.add(keyOf(address));
          return address;
        }
      }
      throw new QueueError('unavailable', `no store can take a partition of queue "${queue.name}"`);
    };
    return found.map((address, index) => address ?? place(index));
  }
}

/**
 * Partitions do not have the credentials of push. A group therefore pushes only if the restored catalog has some for its
 * present URL, and then it also keeps the pause of a paused restore.
 */
function withRestoredPush(group: GroupEntry, { groups }: QueueEntry): GroupEntry {
  const restored = groups.find(({ group_id }) => group_id === group.group_id);
  if (restored?.push === undefined || restored.push.url !== group.push?.url) return { ...group, push: undefined };
  return { ...group, push: restored.push, paused: group.paused || restored.paused };
}
