/** How a feature stores its state in the snapshot of a partition. partition_sections.ts lists the sections. */

import type { LaneGroup } from '../../queue/lanes/lane_group.js';
import type { Partition } from '../../queue/partition.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';

/** The codec of one section. */
export interface PartitionSection {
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

/**
 * Returns a section with `group id u32 | state` for each group that has such state. `stateOf` gives a falsy value for the
 * other groups.
 */
export function groupSection(
  stateOf: (group: LaneGroup) => { encode(writer: SectionWriter): void } | false | null,
  decode: (group: LaneGroup, reader: SectionReader) => void,
): PartitionSection {
  return {
    isUsed: ({ lane_groups }) => lane_groups.some(stateOf),
    encode({ lane_groups }, writer) {
      for (const group of lane_groups) {
        const state = stateOf(group);
        if (!state) continue;
        writer.reserve(4);
        state.encode(writer.u32(group.entry.group_id));
      }
    },
    decode(partition, reader) {
      while (reader.left > 0) decode(partition.laneGroup(reader.u32()), reader);
    },
  };
}
