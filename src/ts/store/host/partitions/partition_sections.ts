/**
 * The tagged sections at the end of a partition's snapshot. From feature level 8 on, new state of a partition gets a row
 * in this table, and the partition's own codec stays as it is.
 */

import { DEADLINES_SECTION } from '../../features/deadlines/state/deadlines.js';
import { ONCE_IDS_SECTION } from '../../features/dedup/state/dedup_ids.js';
import { IDENTITY_SECTIONS } from '../../features/identities/state/identities.js';
import { OUTBOX_SECTIONS } from '../../features/outbox/state/feature.js';
import { OUTPUT_SECTION } from '../../features/output/state/feature.js';
import type { Partition } from '../../queue/partition.js';
import { LastPurge } from '../../queue/tables/last_purge.js';
import { useStayingLetters } from '../../queue/tables/staying_letters.js';
import { useUndoMarks } from '../../queue/tables/undo_marks.js';
import { decodeSections, SectionReader, SectionWriter, sectionParts } from '../../shared/sections.js';
import type { PartitionSection } from './section.js';
import { groupSection } from './section.js';

/** Returns the section of an id that is Infinity until a feature begins. */
function firstIdSection(field: 'first_stable_id' | 'first_level_9_id'): PartitionSection {
  return {
    isUsed: (partition) => Number.isFinite(partition[field]),
    encode(partition, writer) {
      writer.reserve(8);
      writer.u64(partition[field]);
    },
    decode(partition, reader) {
      partition[field] = reader.u64();
    },
  };
}

/** The sections by their tags, in the order in which they are decoded. A released tag never changes its layout. */
const SECTIONS: Readonly<Record<string, PartitionSection>> = {
  first_stable_id: firstIdSection('first_stable_id'),
  first_level_9_id: firstIdSection('first_level_9_id'),
  outbox_ids: OUTBOX_SECTIONS.outbox_ids,
  once_ids: ONCE_IDS_SECTION,
  source_verdicts: OUTBOX_SECTIONS.source_verdicts,
  may_have_run: {
    isUsed: ({ sparse }) => sparse !== null && sparse.may_have_run.count > 0,
    encode: ({ sparse }, writer) => sparse?.may_have_run.encode(writer),
    decode: (partition, reader) => partition.useSparse().may_have_run.decode(reader),
  },
  staying_letters: groupSection(
    ({ staying_letters }) => staying_letters,
    (group, reader) => useStayingLetters(group).decode(reader),
  ),
  undo_marks: groupSection(
    ({ undo_marks }) => (undo_marks?.state_bytes ? undo_marks : null),
    (group, reader) => useUndoMarks(group).decode(reader),
  ),
  renewals: IDENTITY_SECTIONS.renewals,
  output: OUTPUT_SECTION,
  yielding: {
    isUsed: ({ shared }) => shared?.groups.some(({ scheduler }) => scheduler.yielding_count > 0) === true,
    encode({ shared }, writer) {
      for (const { scheduler } of shared?.groups ?? []) scheduler.encodeYielding(writer);
    },
    decode({ shared }, reader) {
      for (const { scheduler } of shared?.groups ?? []) scheduler.decodeYielding(reader);
    },
  },
  redrive_counts: IDENTITY_SECTIONS.redrive_counts,
  finished_before: {
    isUsed: ({ shared }) => shared?.groups.some(({ outcomes }) => outcomes.finished_before.count > 0) === true,
    encode({ shared }, writer) {
      for (const { outcomes } of shared?.groups ?? []) outcomes.finished_before.encode(writer);
    },
    decode({ shared }, reader) {
      for (const { outcomes } of shared?.groups ?? []) outcomes.finished_before.decode(reader);
    },
  },
  not_kept: groupSection(
    ({ outcomes }) => outcomes.not_kept.count > 0 && outcomes.not_kept,
    ({ outcomes }, reader) => outcomes.not_kept.decode(reader),
  ),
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
  last_purges: groupSection(
    ({ last_purge }) => last_purge,
    (group, reader) => {
      group.last_purge = LastPurge.decode(reader);
    },
  ),
  purged_due_times: {
    isUsed: ({ sparse }) => sparse !== null && sparse.purged_delays.due_times.count > 0,
    encode: ({ sparse }, writer) => sparse?.purged_delays.due_times.encode(writer),
    decode: (partition, reader) => partition.useSparse().purged_delays.due_times.decode(reader),
  },
  implied_keys: {
    isUsed: ({ sparse }) => sparse !== null && sparse.implied_keys.count > 0,
    encode: ({ sparse }, writer) => sparse?.implied_keys.encode(writer),
    decode: (partition, reader) => partition.useSparse().implied_keys.decode(reader),
  },
  deadlines: DEADLINES_SECTION,
  lifted_blocks: groupSection(
    ({ redrives }) => redrives.lifted,
    ({ redrives }, reader) => redrives.decodeLifted(reader),
  ),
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
