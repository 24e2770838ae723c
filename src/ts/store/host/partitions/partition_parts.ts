/**
 * The optional parts at the end of a partition's snapshot. Each has a high bit in the snapshot's number of sources, which
 * says that the part is present. A part is absent until the partition uses it, because older releases cannot read it.
 *
 * This list is closed. New state gets a tagged section inside the last part (partition_sections.ts).
 */

import { Holds } from '../../queue/lanes/holds.js';
import type { LaneGroup } from '../../queue/lanes/lane_group.js';
import { LimitShares } from '../../queue/limit_shares.js';
import type { Partition } from '../../queue/partition.js';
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

/** The lowest bit that announces a part. The bits below it are the number of sources. */
export const FIRST_PART_BIT = 2 ** 25;

/** The state of aborts, workflows and the other features that control single jobs. */
const CONTROL: OptionalPart = {
  bit: 2 ** 31,
  isUsed: ({ control }) => control !== null,
  encode: ({ control }, writer) => control?.encode(writer),
  decode: (partition, reader) => partition.useControl().decode(reader),
};

/** What feature level 5 has added to that state. */
const LEVEL_5_CONTROL: OptionalPart = {
  bit: 2 ** 30,
  isUsed: ({ control }) => control !== null && control.level_5_parts.length > 0,
  encode({ control }, writer) {
    for (const part of control?.level_5_parts ?? []) part.encode(writer);
  },
  decode(partition, reader) {
    const { earlier, purged_delays, returning_steps } = partition.useControl();
    for (const part of [earlier, purged_delays, returning_steps]) part.decode(reader);
  },
};

/** For each group, `0 u32` or `1 u32 | EndLog`. */
const END_LOGS: OptionalPart = {
  bit: 2 ** 29,
  isUsed: (partition) => laneGroupsOf(partition).some(({ ends }) => ends !== null),
  encode(partition, writer) {
    for (const { ends } of laneGroupsOf(partition)) {
      writer.reserve(4);
      writer.u32(Number(ends !== null));
      ends?.encode(writer);
    }
  },
  decode(partition, reader) {
    for (const { endings } of laneGroupsOf(partition)) if (reader.u32() !== 0) endings.decodeLog(reader);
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
    laneGroupsOf(partition).some(({ filter, scheduler }) => filter !== null || scheduler.holds.count > 0),
  encode(partition, writer) {
    writer.reserve(16);
    writer.f64(partition.first_hashed_id).u64(partition.unmatched);
    for (const { scheduler, filter } of laneGroupsOf(partition)) {
      scheduler.holds.encode(writer);
      writer.reserve(4);
      writer.u32(Number(filter !== null));
      filter?.unexamined.encode(writer);
    }
  },
  decode(partition, reader) {
    partition.first_hashed_id = reader.f64();
    partition.unmatched = reader.u64();
    for (const group of laneGroupsOf(partition)) {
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
const PARTS = [CONTROL, LEVEL_5_CONTROL, END_LOGS, SHARES, HISTORY_CUT, FILTERS_AND_HOLDS, SECTIONS];

/** The sum of the bits of the optional parts that a partition uses. */
export function optionalPartBits(partition: Partition): number {
  return PARTS.reduce((bits, part) => (part.isUsed(partition) ? bits + part.bit : bits), 0);
}

/** Writes the optional parts whose bits are set in `bits`. */
export function encodeOptionalParts(partition: Partition, bits: number, writer: SectionWriter): void {
  for (const part of PARTS) if (bits & part.bit) part.encode(partition, writer);
}

/** Reads the optional parts whose bits are set in `bits` into a partition. Throws LOG_CORRUPT or LOG_FORMAT. */
export function decodeOptionalParts(partition: Partition, bits: number, reader: SectionReader): void {
  for (const part of PARTS) if (bits & part.bit) part.decode(partition, reader);
}

function laneGroupsOf({ shared }: Partition): readonly LaneGroup[] {
  return shared?.groups ?? [];
}
