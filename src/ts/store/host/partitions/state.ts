/**
 * The snapshot section "partitions" of feature level 2, and "lane_partitions" of level 3. Each class documents the
 * encoding of its own part.
 *
 *   clock_ms u64 | wall_ms u64 | cluster id u64 | producer sequences (shared/producer_sequences.ts) | closed u32 |
 *   closed x queue uid u32 | partitions u32 | partitions x partition, in the order of their creation
 */

import type { PartitionConfig, QueueEntry } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { withStableKeys } from '../../../protocol/queues/settings.js';
import { Placements } from '../../cluster/moves/state/placements.js';
import type { Times } from '../../queue/command.js';
import { type StateLimits, stateLimits } from '../../queue/limits.js';
import type { Partition } from '../../queue/partition.js';
import { InstanceBudget } from '../../queue/step_budget.js';
import { hasFeature } from '../../queue/stored_levels.js';
import { GroupSequences } from '../../shared/producer_sequences.js';
import { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { SendState } from './command_call.js';
import { createPartition, decodePartition, encodePartition } from './format.js';
import { logUseOf } from './log_use.js';

const NO_PARTITIONS: readonly Partition[] = [];

/** The partitions that one Paxos group replicates. */
export class GroupPartitions implements Times, SendState {
  /** The highest times among the applied commands. */
  clock_ms = 0;
  wall_ms = 0;
  /** The catalog that installed the partitions, or 0 before the first install. */
  cluster_id = 0;
  sequences = new GroupSequences();
  /** The sum of the partitions' `state_bytes`. */
  state_bytes = 0;
  /** Whether a command of feature level 3 has been applied. */
  has_lanes = false;
  /** The feature level of the command that is being applied. No snapshot has it. */
  level = 0;
  readonly budget = new InstanceBudget();
  /** Saved in a snapshot section of its own. */
  readonly placements = new Placements();
  /** By `keyOf`. */
  readonly #partitions = new Map<string, Partition>();
  /** The partitions that copy the items of pubs. */
  readonly #of_pubs = new Set<Partition>();
  /** The partitions that lack the setting `stable_keys`. */
  readonly #without_stable_keys = new Set<Partition>();
  /** The last result of `find`. A request looks its partition up several times, and each key is a new string. */
  #recent: Partition | undefined;
  /** The uids of deleted queues, so that a late install cannot create a partition again. */
  readonly #closed = new Set<number>();
  /** The number of `dedup_id`s that all partitions remember. */
  #dedup_ids = 0;

  get count(): number {
    return this.#partitions.size;
  }

  /** The limits at a feature level. A command has its own level, and a master passes that of its log. */
  limitsAt(level: number): StateLimits {
    return stateLimits(level, this.#dedup_ids);
  }

  /** Whether groups may take more messages from their backlogs. */
  hasSpaceAt(level: number): boolean {
    return this.state_bytes < this.limitsAt(level).bytes_max;
  }

  /** The uids of the deleted queues. */
  get closed_uids(): ReadonlySet<number> {
    return this.#closed;
  }

  values(): IterableIterator<Partition> {
    return this.#partitions.values();
  }

  /** The partitions that copy the items of pubs. */
  ofPubs(): ReadonlySet<Partition> {
    return this.#of_pubs;
  }

  find(queue_uid: number, queue_id: number): Partition | undefined {
    if (this.#recent?.queue_id !== queue_id || this.#recent.queue.queue_uid !== queue_uid)
      this.#recent = this.#partitions.get(keyOf(queue_uid, queue_id));
    return this.#recent;
  }

  isClosed(queue_uid: number): boolean {
    return this.#closed.has(queue_uid);
  }

  /** The partitions that are neither frozen nor unconfirmed. */
  serving(): Partition[] {
    return [...this.values()].filter((partition) => !this.placements.isSuspended(partition));
  }

  /** Returns a partition for a request or a command. Throws QueueError unless it exists here and may serve. */
  get(queue_uid: number, queue_id: number): Partition {
    const refusal = this.placements.refusalOf({ queue_uid, queue_id });
    if (refusal !== null) throw refusal;
    const partition = this.find(queue_uid, queue_id);
    if (partition !== undefined) return partition;
    if (this.isClosed(queue_uid)) throw new QueueError('queue_not_found', 'the queue has been deleted');
    throw new QueueError('unavailable', 'the queue is being created');
  }

  /** Throws QueueError if another catalog has installed partitions in this Paxos group. */
  checkCluster(cluster_id: number): void {
    if (this.cluster_id === 0 || this.cluster_id === cluster_id) return;
    throw new QueueError('wrong_store', 'this store holds the queues of another cluster: check the list of stores');
  }

  /**
   * Creates a partition, or updates it unless it has a newer version. `last_cursor` is that of the pub's queue, for a
   * partition that copies one.
   */
  install(queue_id: number, config: PartitionConfig, last_cursor: number): void {
    const { queue } = config;
    if (queue === undefined || this.isClosed(queue.queue_uid)) return;
    this.checkCluster(queue.cluster_id);
    const id = { queue_uid: queue.queue_uid, queue_id };
    const refusal = this.placements.refusalOf(id);
    // A restored catalog installs its queues before it confirms their partitions.
    if (refusal !== null && !this.placements.find(id)?.is_unconfirmed) throw refusal;
    this.cluster_id = queue.cluster_id;
    const existing = this.find(queue.queue_uid, queue_id);
    if (existing !== undefined) {
      if (queue.version > existing.queue.version) this.#configure(existing, queue);
      return;
    }
    const partition = createPartition(queue_id, config, this.has_lanes);
    if (queue.groups.every(({ starts_at_latest }) => starts_at_latest)) partition.copied_after = last_cursor;
    partition.copied_through = partition.copied_after;
    this.add(partition);
  }

  #configure(partition: Partition, queue: QueueEntry): void {
    const entry = hasFeature(this.level, 'stable_keys_everywhere') ? withStableKeys(queue) : queue;
    this.change(partition, () => partition.configure(entry));
    if (partition.settings.stable_keys) this.#without_stable_keys.delete(partition);
  }

  /** Whether the next command of this feature level converts partitions. A master proposes one before it serves. */
  needsConversion(level: number): boolean {
    return (!this.has_lanes && this.count > 0) || this.#dueForStableKeys(level).length > 0;
  }

  /** From feature level 9 on, turns `stable_keys` on in every partition that lacks it. */
  giveStableKeys(): void {
    for (const partition of this.#dueForStableKeys(this.level)) this.#configure(partition, partition.queue);
  }

  /** A partition that is frozen for a move must not change, so it gets stable keys in its target or when it thaws. */
  #dueForStableKeys(level: number): readonly Partition[] {
    if (this.#without_stable_keys.size === 0 || !hasFeature(level, 'stable_keys_everywhere')) return NO_PARTITIONS;
    return [...this.#without_stable_keys].filter((partition) => !this.placements.isFrozen(partition));
  }

  /** Converts all partitions to feature level 3. */
  upgrade(): void {
    this.has_lanes = true;
    for (const partition of this.values()) this.change(partition, () => partition.upgrade());
  }

  /** Deletes the partitions of a queue for good. */
  close(queue_uid: number): void {
    this.#recent = undefined;
    this.#closed.add(queue_uid);
    this.placements.close(queue_uid);
    for (const [key, partition] of this.#partitions) {
      if (partition.queue.queue_uid !== queue_uid) continue;
      this.#partitions.delete(key);
      this.#of_pubs.delete(partition);
      this.#without_stable_keys.delete(partition);
      this.#count(partition, -1);
    }
  }

  /** Runs a change of a partition, and keeps `state_bytes` current. */
  change<Result>(partition: Partition, run: () => Result): Result {
    partition.level = this.level;
    partition.wall_ms = this.wall_ms;
    try {
      return run();
    } finally {
      const { state_bytes, dedup } = partition;
      this.state_bytes += state_bytes - partition.counted_bytes;
      partition.counted_bytes = state_bytes;
      this.#dedup_ids += dedup.count - partition.counted_dedup_ids;
      partition.counted_dedup_ids = dedup.count;
      partition.log_use = null;
    }
  }

  /** The cursor up to which no lease group needs the items of a pub's queue any more. */
  copiedThrough(queue_id: number): number {
    let through = Number.POSITIVE_INFINITY;
    for (const each of this.#of_pubs) if (each.queue_id === queue_id) through = Math.min(through, each.copied_through);
    return through;
  }

  /** The lowest instance that holds a record of a partition, or Infinity if there is none. */
  firstNeeded(): number {
    const arriving = this.placements.arrivals().map(({ records }) => records.first_instance);
    return Math.min(logUseOf(this.values()).first_instance, ...arriving);
  }

  /** Returns no parts before the first command. */
  encode(): Uint8Array[] {
    if (this.wall_ms === 0) return [];
    const writer = new SectionWriter(24);
    writer.u64(this.clock_ms).u64(this.wall_ms).u64(this.cluster_id).sized(this.sequences.encode());
    writer.reserve(8 + 4 * this.#closed.size);
    writer.u32(this.#closed.size);
    for (const queue_uid of this.#closed) writer.u32(queue_uid);
    writer.u32(this.count);
    for (const partition of this.values()) encodePartition(partition, writer);
    return writer.parts();
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined, has_lanes = false, placements?: Uint8Array): GroupPartitions {
    const state = new GroupPartitions();
    state.placements.decode(placements);
    if (section === undefined) return state;
    state.has_lanes = has_lanes;
    const reader = new SectionReader(section, 'snapshot');
    state.clock_ms = reader.u64();
    state.wall_ms = reader.u64();
    state.cluster_id = reader.u64();
    state.sequences = GroupSequences.decode(reader.sized());
    for (let left = reader.u32(); left > 0; left -= 1) state.#closed.add(reader.u32());
    for (let left = reader.u32(); left > 0; left -= 1) state.add(decodePartition(reader, has_lanes));
    reader.end();
    return state;
  }

  /** Removes a partition that has moved away. Unlike after `close`, its queue may come back. */
  remove(partition: Partition): void {
    this.#recent = undefined;
    this.#partitions.delete(keyOf(partition.queue.queue_uid, partition.queue_id));
    this.#without_stable_keys.delete(partition);
    this.#count(partition, -1);
  }

  add(partition: Partition): void {
    this.#recent = undefined;
    this.#partitions.set(keyOf(partition.queue.queue_uid, partition.queue_id), partition);
    if (partition.queue.pub_id !== 0) this.#of_pubs.add(partition);
    if (!partition.settings.stable_keys) this.#without_stable_keys.add(partition);
    partition.counted_bytes = partition.state_bytes;
    partition.counted_dedup_ids = partition.dedup.count;
    this.#count(partition, 1);
  }

  #count({ state_bytes, dedup }: Partition, sign: 1 | -1): void {
    this.state_bytes += sign * state_bytes;
    this.#dedup_ids += sign * dedup.count;
  }
}

/** Several pubs may share a queue, so the partition's number alone is not unique. */
function keyOf(queue_uid: number, queue_id: number): string {
  return `${queue_uid}:${queue_id}`;
}
