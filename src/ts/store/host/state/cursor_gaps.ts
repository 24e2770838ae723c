/**
 * The ranges of cursors that restores and recoveries have skipped. No command changes them.
 *
 *   section "cursor_gaps"  gaps u32 | gaps x (last cursor before the gap u64, last cursor in the gap u64)
 */
import { levelOf } from '../../queue/stored_levels.js';
import { SectionReader, SectionWriter } from '../../shared/sections.js';
import type { Feature } from './feature.js';

/** A range of cursors that no item has. */
export interface CursorGap {
  readonly after: number;
  readonly through: number;
}

/** Registers the snapshot section. The state lists the gaps of one Paxos group in ascending order. */
export const CURSOR_GAPS_FEATURE: Feature<{ cursor_gaps: CursorGap[] }> = {
  level: levelOf('named_queues'),
  commands: [],
  sections: {
    cursor_gaps: ({ features: { cursor_gaps } }) => {
      if (cursor_gaps.length === 0) return [];
      const writer = new SectionWriter(4 + 16 * cursor_gaps.length).u32(cursor_gaps.length);
      for (const { after, through } of cursor_gaps) writer.u64(after).u64(through);
      return writer.parts();
    },
  },
  decode: (sections) => {
    const section = sections.get('cursor_gaps');
    const gaps: CursorGap[] = [];
    if (section === undefined) return gaps;
    const reader = new SectionReader(section, 'snapshot');
    for (let left = reader.u32(); left > 0; left -= 1) gaps.push({ after: reader.u64(), through: reader.u64() });
    reader.end();
    return gaps;
  },
};

/** Returns `cursor`, or the first cursor after the gaps that begin with it. */
export function skipGaps(gaps: readonly CursorGap[], cursor: number): number {
  return gaps.reduce((next, { after, through }) => (next === after + 1 ? through + 1 : next), cursor);
}
