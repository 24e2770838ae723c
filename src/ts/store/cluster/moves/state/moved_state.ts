/**
 * The state that travels with a partition. It includes what the partition relies on in its Paxos group:
 *
 *   clock_ms u64 | wall_ms u64 | counter floor u64 | bytes u32, producer sequences | bytes u32, change records | partition
 */

import type { CounterFloor } from '../../../features/restores/state/counter_floor.js';
import { ChangeRecords } from '../../../host/changes/records.js';
import { decodePartition, encodePartition } from '../../../host/partitions/format.js';
import type { GroupPartitions } from '../../../host/partitions/state.js';
import type { Times } from '../../../queue/command.js';
import type { Partition } from '../../../queue/partition.js';
import { GroupSequences } from '../../../shared/producer_sequences.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';

/** A frozen partition. `clock_ms` is the time of the freeze on the clock of its source. */
export interface MovedState extends Times {
  readonly floor: number;
  readonly sequences: GroupSequences;
  readonly changes: ChangeRecords;
  readonly partition: Partition;
}

/** The states of a Paxos group that a move changes. */
export interface MoveStates {
  readonly partitions: GroupPartitions;
  readonly changes: ChangeRecords;
  readonly counter_floor: CounterFloor;
}

/** Encodes the state. It shares the partition's large tables. */
export function encodeMovedState(state: MovedState, writer: SectionWriter): void {
  writer.reserve(24);
  writer.u64(state.clock_ms).u64(state.wall_ms).u64(state.floor);
  writer.sized(state.sequences.encode()).sized(Buffer.concat(state.changes.encode()));
  encodePartition(state.partition, writer);
}

/** Decodes the state, and gives the partition its number in the new store. Throws LOG_CORRUPT. */
export function decodeMovedState(reader: SectionReader, queue_id: number): MovedState {
  const [clock_ms, wall_ms, floor] = [reader.u64(), reader.u64(), reader.u64()];
  const [sequences, records] = [GroupSequences.decode(reader.sized()), reader.sized()];
  const changes = ChangeRecords.decode(records.length === 0 ? undefined : records);
  return { clock_ms, wall_ms, floor, sequences, changes, partition: decodePartition(reader, true, queue_id) };
}

/** Adds a moved partition to a Paxos group. */
export function adoptMovedState({ partitions, changes, counter_floor }: MoveStates, moved: MovedState): void {
  const { partition } = moved;
  // The tables that are ordered by time rely on a wall clock that never goes back.
  partitions.wall_ms = Math.max(partitions.wall_ms, moved.wall_ms);
  partitions.cluster_id = partition.queue.cluster_id;
  counter_floor.floor = Math.max(counter_floor.floor, moved.floor);
  partitions.sequences.merge(moved.sequences, partition.queue_id, partition.queue.queue_uid);
  changes.merge(moved.changes);
  resumeClock(partition, moved.clock_ms, partitions.clock_ms);
  partitions.add(partition);
}

/** Gives each lease, backoff and tenant at `now_ms` the time that it had left at the freeze. */
export function resumeClock({ shared }: Partition, frozen_at_ms: number, now_ms: number): void {
  for (const { unsettled, scheduler } of shared?.groups ?? []) {
    unsettled.shiftDeadlines(now_ms - frozen_at_ms);
    scheduler.shiftClock(now_ms - frozen_at_ms, now_ms);
  }
}
