/**
 * The tagged sections at the end of a partition's snapshot. From feature level 8 on, new state of a partition gets a row
 * in this table, and the partition's own codec stays as it is.
 */

import { useRenewals } from '../../features/identities/state/new_keys.js';
import { useRedriveCounts } from '../../features/identities/state/redrive_counts.js';
import type { Partition } from '../../queue/partition.js';
import { LastPurge } from '../../queue/tables/last_purge.js';
import { useStayingLetters } from '../../queue/tables/staying_letters.js';
import { useUndoMarks } from '../../queue/tables/undo_marks.js';
import { decodeSections, SectionReader, SectionWriter, sectionParts } from '../../shared/sections.js';

/** The codec of one section. */
interface PartitionSection {
  /**
   * Whether the partition has any of this state. It must be false below the feature's level, because older releases
   * refuse a section that they do not know.
   */
  isUsed(partition: Partition): boolean;
  /** Writes the section. The writer starts without capacity. */
  encode(partition: Partition, writer: SectionWriter): void;
  /** Completes a partition whose untagged parts have been decoded. Throws LOG_CORRUPT. */
  decode(partition: Partition, reader: SectionReader): void;
}

/** The sections by their tags, in the order in which they are decoded. A released tag never changes its layout. */
const SECTIONS: Readonly<Record<string, PartitionSection>> = {
  first_stable_id: {
    isUsed: ({ first_stable_id }) => Number.isFinite(first_stable_id),
    encode({ first_stable_id }, writer) {
      writer.reserve(8);
      writer.u64(first_stable_id);
    },
    decode(partition, reader) {
      partition.first_stable_id = reader.u64();
    },
  },
  outbox_ids: {
    isUsed: ({ control }) => (control?.outbox_ids?.rows.count ?? 0) > 0,
    encode: ({ control }, writer) => control?.outbox_ids?.encode(writer),
    decode: (partition, reader) => partition.useControl().useOutboxIds().decode(reader),
  },
  once_ids: {
    isUsed: ({ control }) => control !== null && control.once.rows.count > 0,
    encode: ({ control }, writer) => control?.once.encode(writer),
    decode: (partition, reader) => partition.useControl().once.decode(reader),
  },
  source_verdicts: {
    isUsed: ({ durable_sources }) => !durable_sources.verdicts.is_empty,
    encode: ({ durable_sources }, writer) => durable_sources.verdicts.encode(writer),
    decode: ({ durable_sources }, reader) => durable_sources.verdicts.decode(reader),
  },
  may_have_run: {
    isUsed: ({ control }) => control !== null && control.may_have_run.count > 0,
    encode: ({ control }, writer) => control?.may_have_run.encode(writer),
    decode: (partition, reader) => partition.useControl().may_have_run.decode(reader),
  },
  staying_letters: {
    isUsed: ({ groups }) => [...groups.values()].some(({ staying_letters }) => staying_letters !== null),
    encode({ groups }, writer) {
      for (const [group_id, { staying_letters }] of groups) {
        if (staying_letters === null) continue;
        writer.reserve(4);
        staying_letters.encode(writer.u32(group_id));
      }
    },
    decode(partition, reader) {
      while (reader.left > 0) useStayingLetters(partition.group(reader.u32())).decode(reader);
    },
  },
  undo_marks: {
    isUsed: ({ groups }) => [...groups.values()].some(({ undo_marks }) => undo_marks?.state_bytes),
    encode({ groups }, writer) {
      for (const [group_id, { undo_marks }] of groups) {
        if (!undo_marks?.state_bytes) continue;
        writer.reserve(4);
        undo_marks.encode(writer.u32(group_id));
      }
    },
    decode(partition, reader) {
      while (reader.left > 0) useUndoMarks(partition.group(reader.u32())).decode(reader);
    },
  },
  renewals: {
    isUsed: ({ groups }) => [...groups.values()].some(({ renewals }) => renewals?.is_empty === false),
    encode({ groups }, writer) {
      for (const { renewals } of groups.values()) {
        writer.reserve(4);
        writer.u32(Number(renewals?.is_empty === false));
        if (renewals?.is_empty === false) renewals.encode(writer);
      }
    },
    decode({ groups }, reader) {
      for (const group of groups.values()) if (reader.u32() !== 0) useRenewals(group).decode(reader);
    },
  },
  yielding: {
    isUsed: ({ shared }) => shared?.groups.some(({ scheduler }) => scheduler.yielding_count > 0) === true,
    encode({ shared }, writer) {
      for (const { scheduler } of shared?.groups ?? []) scheduler.encodeYielding(writer);
    },
    decode({ shared }, reader) {
      for (const { scheduler } of shared?.groups ?? []) scheduler.decodeYielding(reader);
    },
  },
  redrive_counts: {
    isUsed: ({ groups }) => [...groups.values()].some(({ redrive_counts }) => redrive_counts?.count),
    encode({ groups }, writer) {
      for (const [group_id, { redrive_counts }] of groups) {
        if (!redrive_counts?.count) continue;
        writer.reserve(4);
        redrive_counts.encode(writer.u32(group_id));
      }
    },
    decode(partition, reader) {
      while (reader.left > 0) useRedriveCounts(partition.group(reader.u32())).decode(reader);
    },
  },
  finished_before: {
    isUsed: ({ shared }) => shared?.groups.some(({ outcomes }) => outcomes.finished_before.count > 0) === true,
    encode({ shared }, writer) {
      for (const { outcomes } of shared?.groups ?? []) outcomes.finished_before.encode(writer);
    },
    decode({ shared }, reader) {
      for (const { outcomes } of shared?.groups ?? []) outcomes.finished_before.decode(reader);
    },
  },
  not_kept: {
    isUsed: ({ lane_groups }) => lane_groups.some(({ outcomes }) => outcomes.not_kept.count > 0),
    encode({ lane_groups }, writer) {
      for (const { entry, outcomes } of lane_groups) {
        if (outcomes.not_kept.count === 0) continue;
        writer.reserve(4);
        outcomes.not_kept.encode(writer.u32(entry.group_id));
      }
    },
    decode(partition, reader) {
      while (reader.left > 0) partition.laneGroup(reader.u32()).outcomes.not_kept.decode(reader);
    },
  },
  last_group_deletion: {
    isUsed: ({ last_group_deletion }) => last_group_deletion > 0,
    encode({ last_group_deletion }, writer) {
      writer.reserve(8);
      writer.u64(last_group_deletion);
    },
    decode(partition, reader) {
      partition.last_group_deletion = reader.u64();
    },
  },
  cut_ready_time: {
    isUsed: ({ history_cut }) => history_cut !== null && history_cut.ready_ms !== history_cut.ended_ms,
    encode({ history_cut }, writer) {
      writer.reserve(8);
      writer.u64(history_cut?.ready_ms ?? 0);
    },
    decode(partition, reader) {
      const ready_ms = reader.u64();
      partition.history_cut &&= { ...partition.history_cut, ready_ms };
    },
  },
  last_purges: {
    isUsed: ({ lane_groups }) => lane_groups.some(({ last_purge }) => last_purge !== null),
    encode({ lane_groups }, writer) {
      for (const { entry, last_purge } of lane_groups) {
        if (last_purge === null) continue;
        writer.reserve(4);
        last_purge.encode(writer.u32(entry.group_id));
      }
    },
    decode(partition, reader) {
      while (reader.left > 0) partition.laneGroup(reader.u32()).last_purge = LastPurge.decode(reader);
    },
  },
  purged_due_times: {
    isUsed: ({ control }) => control !== null && control.purged_delays.due_times.count > 0,
    encode: ({ control }, writer) => control?.purged_delays.due_times.encode(writer),
    decode: (partition, reader) => partition.useControl().purged_delays.due_times.decode(reader),
  },
  implied_keys: {
    isUsed: ({ control }) => control !== null && control.implied_keys.count > 0,
    encode: ({ control }, writer) => control?.implied_keys.encode(writer),
    decode: (partition, reader) => partition.useControl().implied_keys.decode(reader),
  },
  lifted_blocks: {
    isUsed: ({ lane_groups }) => lane_groups.some(({ redrives }) => redrives.lifted !== null),
    encode({ lane_groups }, writer) {
      for (const { entry, redrives } of lane_groups) {
        if (redrives.lifted === null) continue;
        writer.reserve(4);
        redrives.lifted.encode(writer.u32(entry.group_id));
      }
    },
    decode(partition, reader) {
      while (reader.left > 0) partition.laneGroup(reader.u32()).redrives.decodeLifted(reader);
    },
  },
};

/** Whether a partition uses any section. */
export function hasPartitionSections(partition: Partition): boolean {
  return Object.values(SECTIONS).some((section) => section.isUsed(partition));
}

/** Encodes the sections that a partition uses. It returns no parts if there are none. */
export function encodePartitionSections(partition: Partition): Uint8Array[] {
  const contents = new Map<string, Uint8Array[]>();
  for (const [tag, section] of Object.entries(SECTIONS)) {
    if (!section.isUsed(partition)) continue;
    const writer = new SectionWriter(0);
    section.encode(partition, writer);
    contents.set(tag, writer.parts());
  }
  return contents.size === 0 ? [] : sectionParts(contents);
}

/** Adds the state of encoded sections to a partition. Throws LOG_FORMAT for an unknown tag, and LOG_CORRUPT. */
export function decodePartitionSections(partition: Partition, bytes: Uint8Array): void {
  const contents = decodeSections(bytes, 'partition', '', Object.keys(SECTIONS));
  for (const [tag, section] of Object.entries(SECTIONS)) {
    const content = contents.get(tag);
    if (content === undefined) continue;
    const reader = new SectionReader(content, 'partition');
    section.decode(partition, reader);
    reader.end();
  }
}
