/**
 * A partition in a snapshot: the core's state, then that of the features from level 3, and then optional parts. Each
 * optional part has a bit that announces it, and is absent until the partition uses it, because older releases cannot
 * read it.
 *
 * This layout is closed, and its oldest parts mix the state of several features. New state gets a tagged section inside
 * the last part (partition_sections.ts).
 */

import type { PartitionConfig } from '../../../protocol/messages.js';
import { useDedupIds } from '../../features/dedup/state/dedup_ids.js';
import type { EarlierIds } from '../../features/dedup/state/earlier_ids.js';
import { type WaitingSends, waitingSendsOf } from '../../features/forwarding/state/waiting_sends.js';
import { attachIdentities } from '../../features/identities/state/identities.js';
import type { DurableSources } from '../../features/outbox/state/durable_sources.js';
import { durableSourcesOf } from '../../features/outbox/state/feature.js';
import { attachReplays } from '../../features/replays/state/replayed.js';
import { type Returning, returningOf } from '../../features/returns/state/returning.js';
import { Schedules, schedulesOf, useSchedules } from '../../features/schedules/state/state.js';
import { useWorkflows } from '../../features/workflows/state/hooks.js';
import { workflowsOf } from '../../features/workflows/state/slot.js';
import { Holds } from '../../queue/lanes/holds.js';
import { LimitShares } from '../../queue/limit_shares.js';
import { FIRST_PART_BIT, Partition } from '../../queue/partition.js';
import type { PurgedDelays } from '../../queue/purged_delays.js';
import type { MessageTable } from '../../queue/tables/message_table.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { decodePartitionSections, encodePartitionSections, hasPartitionSections } from './partition_sections.js';

/** The codec of one part. */
interface OptionalPart {
  readonly bit: number;
  isUsed(partition: Partition): boolean;
  encode(partition: Partition, writer: SectionWriter): void;
  /** Completes a partition whose earlier parts have been decoded. Throws LOG_CORRUPT. */
  decode(partition: Partition, reader: SectionReader): void;
}

/**
 * `replaced_count u64 | unswept_from f64`, the unique ids, the replaced and the aborted positions, and the retry settings.
 * Then each group has a u32, which is 1 if its own sparse state follows, and so have the workflows.
 */
const SPARSE: OptionalPart = {
  bit: 2 ** 31,
  isUsed: ({ sparse }) => sparse !== null,
  encode(partition, writer) {
    const [sparse, ids] = [partition.useSparse(), useDedupIds(partition)];
    writer.reserve(16);
    writer.u64(ids.replaced_count).f64(sparse.unswept_from);
    for (const part of [ids.unique, sparse.replaced, sparse.aborted, sparse.retries.rows]) part.encode(writer);
    for (const part of [...partition.lane_groups.map((group) => group.sparse), workflowsOf(partition)]) {
      writer.reserve(4);
      writer.u32(Number(part !== null));
      part?.encode(writer);
    }
  },
  decode(partition, reader) {
    const [sparse, ids] = [partition.useSparse(), useDedupIds(partition)];
    ids.replaced_count = reader.u64();
    sparse.unswept_from = reader.f64();
    for (const part of [ids.unique, sparse.replaced, sparse.aborted, sparse.retries.rows]) part.decode(reader);
    for (const group of partition.lane_groups) if (reader.u32() !== 0) sparse.of(group).decode(reader);
    if (reader.u32() !== 0) useWorkflows(partition).decode(reader);
  },
};

/** What feature level 5 has added: the earlier `dedup_id`s, the purged delays, and the steps of returning messages. */
const LEVEL_5: OptionalPart = {
  bit: 2 ** 30,
  isUsed: (partition) => partition.sparse !== null && level5Parts(partition).some(({ state_bytes }) => state_bytes > 0),
  encode(partition, writer) {
    for (const part of level5Parts(partition)) part.encode(writer);
  },
  decode(partition, reader) {
    for (const part of level5Parts(partition)) part.decode(reader);
  },
};

function level5Parts(partition: Partition): (EarlierIds | PurgedDelays | Returning['steps'])[] {
  return [useDedupIds(partition).earlier, partition.useSparse().purged_delays, returningOf(partition).steps];
}

/** For each group, `0 u32` or `1 u32 | EndLog`. */
const END_LOGS: OptionalPart = {
  bit: 2 ** 29,
  isUsed: (partition) => partition.lane_groups.some(({ ends }) => ends !== null),
  encode(partition, writer) {
    for (const { ends } of partition.lane_groups) {
      writer.reserve(4);
      writer.u32(Number(ends !== null));
      ends?.encode(writer);
    }
  },
  decode(partition, reader) {
    for (const { endings } of partition.lane_groups) if (reader.u32() !== 0) endings.decodeLog(reader);
  },
};

/** The partition's shares of the queue's limits. */
const SHARES: OptionalPart = {
  bit: 2 ** 28,
  isUsed: ({ shares }) => shares !== null,
  encode: ({ shares }, writer) => shares?.encode(writer),
  decode(partition, reader) {
    partition.shares = LimitShares.decode(reader);
  },
};

/** `name of the limit | ended_ms u64` */
const HISTORY_CUT: OptionalPart = {
  bit: 2 ** 27,
  isUsed: ({ history_cut }) => history_cut !== null,
  encode({ history_cut }, writer) {
    if (history_cut === null) return;
    writer.sized(Buffer.from(history_cut.limit)).reserve(8);
    writer.u64(history_cut.ended_ms);
  },
  decode(partition, reader) {
    const [limit, ended_ms] = [Buffer.from(reader.sized()).toString(), reader.u64()];
    partition.history_cut = { limit, ended_ms, ready_ms: ended_ms };
  },
};

/** `first_hashed_id f64 | unmatched u64`, and for each group its holds and `0 u32` or `1 u32 | unexamined positions`. */
const FILTERS_AND_HOLDS: OptionalPart = {
  bit: 2 ** 26,
  isUsed: (partition) =>
    Number.isFinite(partition.first_hashed_id) ||
    partition.lane_groups.some(({ filter, scheduler }) => filter !== null || scheduler.holds.count > 0),
  encode(partition, writer) {
    writer.reserve(16);
    writer.f64(partition.first_hashed_id).u64(partition.unmatched);
    for (const { scheduler, filter } of partition.lane_groups) {
      scheduler.holds.encode(writer);
      writer.reserve(4);
      writer.u32(Number(filter !== null));
      filter?.unexamined.encode(writer);
    }
  },
  decode(partition, reader) {
    partition.first_hashed_id = reader.f64();
    partition.unmatched = reader.u64();
    for (const group of partition.lane_groups) {
      for (const hold of Holds.read(reader)) group.scheduler.startHold(...hold);
      if (reader.u32() !== 0) group.decodeFilter(reader);
    }
  },
};

/** The tagged sections, which have all state from feature level 8 on. */
const SECTIONS: OptionalPart = {
  bit: FIRST_PART_BIT,
  isUsed: hasPartitionSections,
  encode(partition, writer) {
    writer.sizedParts(encodePartitionSections(partition));
  },
  decode: (partition, reader) => decodePartitionSections(partition, reader.sized()),
};

/** The parts in the order of the snapshot. */
const PARTS = [SPARSE, LEVEL_5, END_LOGS, SHARES, HISTORY_CUT, FILTERS_AND_HOLDS, SECTIONS];

/** Creates an empty partition. */
export function createPartition(queue_id: number, config: PartitionConfig, has_lanes: boolean): Partition {
  return withLastingFeatures(new Partition(queue_id, config, has_lanes));
}

/** Writes a partition with all of its features. */
export function encodePartition(partition: Partition, writer: SectionWriter): void {
  const used = PARTS.filter((part) => part.isUsed(partition));
  partition.encode(
    writer,
    used.reduce((bits, { bit }) => bits + bit, 0),
  );
  if (partition.has_lanes) {
    for (const part of level3Parts(partition)) part.encode(writer);
    Schedules.encode(schedulesOf(partition), writer);
  }
  for (const part of used) part.encode(partition, writer);
}

/** Reads what `encodePartition` has written. `new_number` is for a partition that has moved. Throws LOG_CORRUPT or LOG_FORMAT. */
export function decodePartition(reader: SectionReader, has_lanes: boolean, new_number?: number): Partition {
  const [partition, bits] = Partition.decode(reader, has_lanes, new_number);
  withLastingFeatures(partition);
  if (has_lanes) {
    for (const part of level3Parts(partition)) part.decode(reader);
    const schedules = Schedules.decode(reader);
    if (schedules !== null) useSchedules(partition, schedules);
  }
  for (const part of PARTS) if (bits & part.bit) part.decode(partition, reader);
  return partition;
}

function level3Parts(partition: Partition): (DurableSources | WaitingSends | MessageTable)[] {
  return [durableSourcesOf(partition), waitingSendsOf(partition), returningOf(partition).refs];
}

/** Attaches the features whose hooks must run although no command of theirs has come first. */
function withLastingFeatures(partition: Partition): Partition {
  attachIdentities(partition);
  attachReplays(partition);
  return partition;
}
