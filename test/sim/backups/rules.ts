/** What a mark and its restore must guarantee. */
import { type GroupId, keyOfGroup, type Mark } from '../../../src/ts/backup/mark.js';
import { assert } from '../../../src/ts/errors.js';
import type { QueueEntry } from '../../../src/ts/protocol/messages.js';
import { EntryState } from '../../../src/ts/protocol/queues/methods.js';
import { placementOf } from '../../../src/ts/protocol/queues/placement.js';
import { CATALOG_STORE } from '../../../src/ts/protocol/store_list.js';
import type { Partition } from '../../../src/ts/store/queue/partition.js';
import { itemChecksum } from '../../../src/ts/store/shared/item_checksum.js';
import { groupOfQueue } from '../../../src/ts/store/shared/paxos_group.js';
import type { ChosenLog } from './chosen_log.js';
import { Interval, type Job, jobsOf } from './interval.js';
import type { RestoredGroup, RestoredStore } from './series.js';

const CATALOG = keyOfGroup({ id: CATALOG_STORE, group: 0 });

/** The simulated cluster, as the rules see it. */
export interface Cluster {
  /** The logs of all Paxos groups, by `keyOfGroup`. */
  readonly logs: ReadonlyMap<string, ChosenLog>;
  /** The replica set that plays a store. */
  setOf(store_id: number): number;
  violation(message: string): void;
  sometimes(name: string, times?: number): void;
}

/** Checks one mark. */
export class MarkRules {
  readonly #cluster: Cluster;
  readonly #mark: Mark;
  readonly #intervals = new Map<string, Interval>();

  constructor(cluster: Cluster, mark: Mark) {
    this.#cluster = cluster;
    this.#mark = mark;
    for (const marked of mark.groups)
      this.#intervals.set(keyOfGroup(marked), new Interval(this.#logOf(marked), mark, marked));
  }

  /** Compares the cuts with the times at which the cluster applied each instance. */
  checkCuts(): void {
    const { began_ms, ended_ms, groups } = this.#mark;
    const cluster = this.#cluster;
    for (const [key, log] of cluster.logs)
      if (!this.#intervals.has(key) && log.acknowledgedBefore(began_ms) > 0) cluster.violation(`missing store: ${key}`);
    const in_full_ms = Math.max(...groups.map((each) => this.#logOf(each).appliedMs(each.first_cut.instance)));
    for (const marked of groups) {
      const [log, key, { first_cut, second_cut }] = [this.#logOf(marked), keyOfGroup(marked), marked];
      if (first_cut.instance < log.acknowledgedBefore(began_ms)) cluster.violation(`early first cut: ${key}`);
      if (second_cut.instance > log.appliedBy(ended_ms)) cluster.violation(`late second cut: ${key}`);
      // Such a write may be the follow-up or the dead-letter copy of a message that a first cut has removed.
      if (log.acknowledgedMs(second_cut.instance + 1) < in_full_ms)
        cluster.violation(`missing cause: ${key} lacks a write that was acknowledged before a first cut`);
      if (second_cut.instance > first_cut.instance) cluster.sometimes('the two cuts differ');
    }
  }

  /** Checks restored stores. The first one must hold the catalog. */
  checkRestore(stores: readonly RestoredStore[]): void {
    const cluster = this.#cluster;
    const catalog = stores[0]?.groups[0]?.state.features.catalog;
    assert(catalog !== undefined, 'the catalog has been restored');
    const { before, after } = this.#intervalOf(CATALOG);
    const [earlier, later] = [before.features(0).catalog, after.features(0).catalog];
    if (earlier.moves.by_id.size > 0) cluster.sometimes('a mark is taken during a move');
    if (earlier.version !== later.version) cluster.sometimes('the catalog changes during a mark');
    for (const { name, queue_uid } of earlier.entries().filter(isLive)) {
      const [now, restored] = [later.get(name), catalog.get(name)];
      if (now?.queue_uid !== queue_uid || !isLive(now)) cluster.sometimes('a queue is deleted during a mark');
      else if (restored?.queue_uid !== queue_uid || !isLive(restored)) cluster.violation(`lost queue: ${name}`);
    }
    for (const { store_id, groups, warnings } of stores) {
      // A restore may raise the level, and the simulated logs of separate stores do not even record theirs.
      const others = warnings.filter((warning) => !warning.startsWith('The store rises from feature level'));
      for (const warning of others) cluster.violation(`older catalog: ${warning}`);
      for (const { key, replayed } of groups) {
        const { from_file } = this.#intervalOf(key);
        if (replayed === null) cluster.sometimes('a whole log is replayed');
        else if (!from_file?.equals(replayed)) cluster.violation(`other state than a backup file: ${key}`);
      }
      for (const entry of catalog.entries().filter(isLive)) {
        for (const [index, { store_id: listed, queue_id }] of entry.partitions.entries()) {
          const group = groups[groupOfQueue(queue_id, groups.length)];
          if (listed === store_id && group) this.#checkPartition(entry, index, group, earlier.get(entry.name));
        }
      }
    }
  }

  /** `earlier` is the catalog's entry when the mark began. */
  #checkPartition(entry: QueueEntry, index: number, group: RestoredGroup, earlier: QueueEntry | undefined): void {
    const cluster = this.#cluster;
    const { queue_id, epoch } = placementOf(entry, index);
    const partition = group.state.features.partitions.find(entry.queue_uid, queue_id);
    if (partition === undefined) {
      cluster.violation(`lost partition: ${entry.name}/${index}`);
      return;
    }
    if (epoch > 0) cluster.sometimes('a moved partition is restored');
    if (group.state.features.partitions.placements.isSuspended(partition))
      cluster.sometimes('a frozen partition is restored');
    this.#checkRecords(partition, group);
    const was = earlier?.queue_uid === entry.queue_uid ? this.#partitionAtStart(earlier, index) : undefined;
    const [restored, intervals] = [jobsOf(partition), [...this.#intervals.values()]];
    const hasGroup = (each: Partition | undefined, { group_id }: Job): boolean =>
      each !== undefined && (group_id === undefined || each.groups.has(group_id));
    const isListed = ({ group_id }: Job): boolean =>
      !group_id || entry.groups.some((each) => each.group_id === group_id);
    for (const [name, job] of was === undefined ? [] : jobsOf(was)) {
      const may_end = intervals.some((each) => each.finished.has(name) || each.replacing.has(entry.queue_uid));
      if (!restored.has(name) && isListed(job) && !may_end) cluster.violation(`lost: ${name}`);
    }
    for (const [name, job] of restored) {
      // A delayed message may fall due, although a purge between the cuts has removed it.
      const delayed = name.replace(/^(message \d+)@\d+/, 'delayed $1');
      const is_explained = intervals.some(({ unfinished }) => unfinished.has(name) || unfinished.has(delayed));
      // A new consumer group may start with the history.
      if (hasGroup(was, job) && !is_explained) cluster.violation(`settled before the mark, or sent after it: ${name}`);
    }
    cluster.sometimes('a message is restored', restored.size);
  }

  #partitionAtStart(entry: QueueEntry, index: number): Partition | undefined {
    const { store_id, queue_id } = placementOf(entry, index);
    const group = groupOfQueue(queue_id, this.#logOf({ id: CATALOG_STORE, group: 0 }).groups);
    const interval = this.#intervals.get(keyOfGroup({ id: this.#cluster.setOf(store_id), group }));
    return interval?.before.features(group).partitions.find(entry.queue_uid, queue_id);
  }

  /** The new log must have every message, step and schedule that the state refers to. */
  #checkRecords(partition: Partition, { values }: RestoredGroup): void {
    for (const { refs } of partition.tables()) {
      for (const { instance, offset, length, checksum } of refs.olderThan(Number.POSITIVE_INFINITY, 0)) {
        const record = values.get(instance)?.subarray(offset, offset + length);
        const view = record?.length === length && new DataView(record.buffer, record.byteOffset, length);
        if (!view || itemChecksum(view, 0, length) !== checksum)
          this.#cluster.violation(`unreadable record: instance ${instance} of ${partition.queue.name}`);
      }
    }
  }

  #logOf(group: GroupId): ChosenLog {
    const log = this.#cluster.logs.get(keyOfGroup(group));
    assert(log !== undefined, 'the cluster has the Paxos group');
    return log;
  }

  #intervalOf(key: string): Interval {
    const interval = this.#intervals.get(key);
    assert(interval !== undefined, 'the mark has the Paxos group');
    return interval;
  }
}

function isLive({ state }: QueueEntry): boolean {
  return state !== EntryState.DELETING;
}
