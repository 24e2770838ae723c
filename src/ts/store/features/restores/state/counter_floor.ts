/**
 * After a restore, the number at which the message ids and leases of new partitions and groups start. The old cluster,
 * or another restore of its backup, may have had the same partition or group, whose receipts and ids must not match.
 *
 *   section "counter_floor"  floor u64
 */

import type { Feature } from '../../../host/state/feature.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { levelOf } from '../../../queue/stored_levels.js';
import { DeliveryState } from '../../../queue/tables/delivery.js';
import type { MessageTable } from '../../../queue/tables/message_table.js';
import { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { returningOf } from '../../returns/state/returning.js';
import { markMayHaveRun } from './lost_time.js';

/** Raised counters count from the start of the year 2024. */
export const EPOCH_MS = 1_704_067_200_000;
/** Until the year 2300, raised counters stay below 2^53. */
export const END_MS = 10_413_792_000_000;
/** No counter advances this often per millisecond, so a later restore starts above all that an earlier one issued. */
const COUNTS_PER_MS = 1024;
/** The least amount by which a counter is raised, even if the clock is wrong. */
const COUNTER_GAP_MIN = 2 ** 32;

/** `floor` is 0 in a cluster that was not restored. */
export interface CounterFloor {
  floor: number;
}

/** Registers the snapshot section, which only a restore writes. */
export const COUNTER_FLOOR_FEATURE: Feature<{ counter_floor: CounterFloor }> = {
  level: levelOf('counter_floor'),
  commands: [],
  sections: {
    counter_floor: ({ features: { counter_floor } }) =>
      counter_floor.floor === 0 ? [] : new SectionWriter(8).u64(counter_floor.floor).parts(),
  },
  decode(sections) {
    const section = sections.get('counter_floor');
    return { floor: section === undefined ? 0 : new SectionReader(section, 'snapshot').u64() };
  },
};

/** Raises the counters of a partition and its groups that have not been used yet. */
export function startAtFloor(partition: Partition | undefined, { floor }: CounterFloor): void {
  if (partition === undefined || floor === 0) return;
  if (partition.end_position === 1) partition.skipPositions(floor);
  for (const { leases } of partition.groups.values()) if (leases.last === 0) leases.skipThrough(floor);
}

/** Returns a value above all that a lost, newer state of a counter can have reached by a time. */
export function raisedCounter(counter: number, time_ms: number): number {
  return Math.max(counter + COUNTER_GAP_MIN, (Math.min(time_ms, END_MS) - EPOCH_MS) * COUNTS_PER_MS);
}

/**
 * Prepares a partition that has gone back in time. It continues the ids and lease numbers at the values that `raise`
 * returns, and marks the messages that may have run meanwhile.
 */
export function skipCounters(partition: Partition, raise: (counter: number) => number): void {
  markMayHaveRun(partition, EPOCH_MS + raise(0) / COUNTS_PER_MS);
  partition.skipPositions(raise(partition.end_position));
  for (const group of partition.groups.values()) endLeases(group, raise(group.leases.last));
}

/**
 * Gives the dead letters and the returning messages of such a partition new positions, after `skipCounters`. A position
 * is also the sequence number for the target, which may have seen a higher one without ever storing this message.
 */
export function renumberOutgoing(partition: Partition): void {
  for (const group of partition.groups.values()) renumber(partition, group.dead, group.reasons, group);
  renumber(partition, returningOf(partition).refs, returningOf(partition).steps.refs);
}

/** `details` has further references at some of the positions of `table`, and so may the placeholders of `group`. */
function renumber(partition: Partition, table: MessageTable, details?: MessageTable, group?: LeaseGroup): void {
  for (let left = table.count, ref = table.first; left > 0 && ref !== undefined; left -= 1, ref = table.first) {
    const [position, detail] = [partition.newPosition(), details?.get(ref.position)];
    table.remove(ref.position);
    table.append({ ...ref, position });
    group?.staying_letters?.renumbered(ref.position, position);
    const placeholder = group?.placeholderOf(ref);
    if (placeholder !== undefined) placeholder.dead_position = position;
    if (detail === undefined) continue;
    details?.remove(ref.position);
    details?.append({ ...detail, position });
  }
}

/** Makes the messages in flight ready again, unless they were aborted, and all receipts void. Attempts stay counted. */
function endLeases({ unsettled, leases, aborts }: LeaseGroup, last_lease: number): void {
  for (const delivery of unsettled.values()) {
    if (delivery.state === DeliveryState.IN_FLIGHT) unsettled.setState(delivery, DeliveryState.WAITING);
    delivery.lease = 0;
    aborts?.endIfAborted(delivery.id);
  }
  leases.skipThrough(last_lease);
}
