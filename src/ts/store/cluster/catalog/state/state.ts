/**
 * The snapshot section "catalog":
 *
 *   version u64 | cluster id u64 | last queue uid u32 | stores u32 |
 *   stores x (store id i32, last partition number i32) |
 *   queues u32 | queues x (bytes u32, a QueueEntry of proto/queues.proto)
 */
import {
  type CatalogCommand,
  decode,
  encode,
  type MovesChange,
  type QueueEntry,
} from '../../../../protocol/messages.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import { withoutCredentials } from '../../../../protocol/queues/push.js';
import { settingsOf } from '../../../../protocol/queues/settings.js';
import { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { KeyTable } from './key_table.js';
import { MoveList } from './move_list.js';

type CatalogChange = Omit<CatalogCommand, 'change' | 'moves' | 'following'> & Partial<Pick<CatalogCommand, 'moves'>>;

/** The partitions in one store, and their groups, counted once for each partition. */
export interface StoreLoad {
  readonly partitions: number;
  readonly groups: number;
}

/**
 * The replicated list of queues, their groups and the API keys. It only stores entries: the master decides on each
 * change (../master/changes.ts, ../master/key_changes.ts), and a command takes effect only if the catalog has not changed since then.
 */
export class Catalog {
  /** The number of changes so far. */
  version = 0;
  /** 0 if this Paxos group holds no catalog. */
  cluster_id = 0;
  last_queue_uid = 0;
  /** The number of partitions of all queues. */
  partition_count = 0;
  /** The highest partition number that was ever used, by store id. */
  readonly last_partitions = new Map<number, number>();
  /** The names of the entries that are not ready. A draft lists only its own. */
  readonly pending = new Set<string>();
  /** The same for the entries that are sealed. */
  readonly sealed = new Set<string>();
  /** Saved in a snapshot section of its own. */
  keys = new KeyTable();
  /** Saved in a snapshot section of its own. */
  moves = new MoveList();
  /** By name. Each entry is kept with its encoding, so that a snapshot need not encode thousands of them. */
  readonly #entries = new Map<string, { readonly entry: QueueEntry; readonly bytes: Uint8Array }>();
  /** By store id. */
  #loads = new Map<number, StoreLoad>();
  #count = 0;
  /** Only in a draft: the catalog that has the other entries, and the names that no longer count there. */
  #base: { readonly catalog: Catalog; readonly replaced: Set<string> } | undefined;

  get count(): number {
    return this.#count;
  }

  /** The entry of a pub has the name `pub-N`, whatever name the files give the pub. */
  get(name: string): QueueEntry | undefined {
    return this.#base?.replaced.has(name) === false ? this.#base.catalog.get(name) : this.#entries.get(name)?.entry;
  }

  entries(): QueueEntry[] {
    const base = this.#base;
    const entries = base?.catalog.entries().filter(({ name }) => !base.replaced.has(name)) ?? [];
    for (const { entry } of this.#entries.values()) entries.push(entry);
    return entries;
  }

  /** What the queues that are not being deleted have in a store. */
  loadOf(store_id: number): StoreLoad {
    return this.#loads.get(store_id) ?? { partitions: 0, groups: 0 };
  }

  /** Returns a view on which the master can `stage` changes before it proposes them. It copies no entries. */
  draft(): Catalog {
    const { version, cluster_id, last_queue_uid, partition_count, keys, moves } = this;
    const draft = Object.assign(new Catalog(), { version, cluster_id, last_queue_uid, partition_count, keys, moves });
    for (const [store_id, last] of this.last_partitions) draft.last_partitions.set(store_id, last);
    draft.#loads = new Map(this.#loads);
    draft.#count = this.#count;
    draft.#base = { catalog: this, replaced: new Set() };
    return draft;
  }

  /** Stores or removes an entry in a draft, and returns its encoded size. */
  stage(queue: QueueEntry, remove: boolean): number {
    const bytes = encode('QueueEntry', queue);
    this.version += 1;
    this.#replace(queue, remove ? null : bytes);
    return bytes.length;
  }

  /** Returns whether the command took effect. */
  apply({ based_on, queue, remove, key_change, moves }: CatalogChange): boolean {
    if (based_on !== this.version) return false;
    if (moves !== undefined) this.#changeMoves(moves);
    if (key_change?.key !== undefined) {
      this.version += 1;
      this.cluster_id = key_change.cluster_id;
      this.keys.put(key_change.key, key_change.revision);
      return true;
    }
    if (queue === undefined) return moves !== undefined;
    if (moves === undefined) this.version += 1;
    const before = this.get(queue.name);
    if (before !== undefined && (before.queue_uid !== queue.queue_uid || queue.state === EntryState.DELETING))
      this.moves.restored_versions.delete(before.queue_uid);
    this.#replace(queue, remove ? null : encode('QueueEntry', queue));
    return true;
  }

  encode(): Uint8Array[] {
    if (this.version === 0) return [];
    const writer = new SectionWriter(28 + 8 * this.last_partitions.size);
    writer.u64(this.version).u64(this.cluster_id).u32(this.last_queue_uid).u32(this.last_partitions.size);
    for (const [store_id, queue_id] of this.last_partitions) writer.i32(store_id).i32(queue_id);
    writer.u32(this.count);
    for (const { bytes } of this.#entries.values()) writer.sized(bytes);
    return writer.parts();
  }

  /** Decodes the sections "catalog", "keys" and "moves", which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined, keys_section?: Uint8Array, moves_section?: Uint8Array): Catalog {
    const catalog = new Catalog();
    catalog.moves.decode(moves_section);
    catalog.keys = KeyTable.decode(keys_section);
    if (section === undefined) return catalog;
    const reader = new SectionReader(section, 'snapshot');
    catalog.version = reader.u64();
    catalog.cluster_id = reader.u64();
    catalog.last_queue_uid = reader.u32();
    for (let left = reader.u32(); left > 0; left -= 1) catalog.last_partitions.set(reader.i32(), reader.i32());
    for (let left = reader.u32(); left > 0; left -= 1) {
      const bytes = reader.sized();
      catalog.#add(decode('QueueEntry', bytes), bytes);
    }
    reader.end();
    return catalog;
  }

  /** Epochs are versions of the catalog, so they keep rising after a restore. */
  #changeMoves(change: MovesChange): void {
    this.moves.apply(change);
    this.version = Math.max(this.version + 1, ...change.put.map(({ epoch }) => epoch));
    for (const { to_store, to_number } of change.put) {
      // No store gives the number to a later queue, so the simulator can keep all stores in one replica set.
      for (const store of [to_store, ...this.last_partitions.keys()])
        this.last_partitions.set(store, Math.max(this.last_partitions.get(store) ?? 0, to_number));
    }
  }

  /** Removes the entry of a queue, and stores the new one unless `bytes` is null. */
  #replace(queue: QueueEntry, bytes: Uint8Array | null): void {
    this.cluster_id = queue.cluster_id;
    this.last_queue_uid = Math.max(this.last_queue_uid, queue.queue_uid);
    for (const { store_id, queue_id } of queue.pub_id === 0 ? queue.partitions : []) {
      this.last_partitions.set(store_id, Math.max(this.last_partitions.get(store_id) ?? 0, queue_id));
    }
    const before = this.get(queue.name);
    if (before !== undefined) this.#addToCounts(before, -1);
    this.pending.delete(queue.name);
    this.sealed.delete(queue.name);
    this.#entries.delete(queue.name);
    this.#base?.replaced.add(queue.name);
    if (bytes !== null) this.#add(queue, bytes);
  }

  #addToCounts({ state, partitions, groups }: QueueEntry, sign: number): void {
    this.#count += sign;
    this.partition_count += sign * partitions.length;
    for (const { store_id } of state === EntryState.DELETING ? [] : partitions) {
      const load = this.loadOf(store_id);
      this.#loads.set(store_id, { partitions: load.partitions + sign, groups: load.groups + sign * groups.length });
    }
  }

  #add(entry: QueueEntry, bytes: Uint8Array): void {
    // The copy lets go of the larger buffer that `bytes` is a view of.
    this.#entries.set(entry.name, { entry, bytes: Uint8Array.from(bytes) });
    this.#addToCounts(entry, 1);
    if (entry.state !== EntryState.READY) this.pending.add(entry.name);
    if (entry.is_sealed) this.sealed.add(entry.name);
  }
}

/** The entry as its partitions get it. Each keeps it in its replicated state, so it holds only what they need. */
export function installedEntry(queue: QueueEntry): QueueEntry {
  const settings = { ...settingsOf(queue), tags: [] };
  const first = { partitions: queue.partitions.slice(0, 1), moved: queue.moved.filter(({ index }) => index === 0) };
  return { ...withoutCredentials(queue), state: EntryState.READY, settings, ...first };
}
