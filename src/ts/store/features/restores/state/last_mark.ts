/**
 * What a store remembers of its continuous backup, so that it still warns of a stopped follower after a restart. The
 * state lives in Paxos group 0.
 *
 *   command              kind 93 | version 1 | mark_ms u64, which is 0 to retire the backup
 *   section "last_mark"  mark_ms u64 | retirements u32
 */

import { levelOf } from '../../../../common/queue_api/feature_levels.js';
import type { Feature } from '../../../host/state/feature.js';
import { SectionReader, SectionWriter } from '../../../shared/sections.js';

export const LAST_MARK_KIND = 93;
/** The Paxos group that holds the state. */
export const LAST_MARK_GROUP = 0;
const VERSION = 1;
const HEADER_BYTES = 2;
const COMMAND_BYTES = HEADER_BYTES + 8;

/** The replicated state. */
export interface LastMark {
  /** The time of a recent mark that a follower has stored. It is 0 before the first, and after a retirement. */
  mark_ms: number;
  /** Counts the retirements, so that each replica can tell that the mark in its own memory predates one. */
  retirements: number;
}

/** Records a mark, or retires the backup. */
export interface LastMarkCommand {
  readonly kind: typeof LAST_MARK_KIND;
  readonly mark_ms: number;
}

/** Registers the command and the snapshot section. */
export const LAST_MARK_FEATURE: Feature<{ last_mark: LastMark }, LastMarkCommand> = {
  level: levelOf('last_mark'),
  commands: [
    {
      kind: LAST_MARK_KIND,
      versions: [VERSION],
      validate: (bytes) => (bytes.length === COMMAND_BYTES ? null : 'the LAST_MARK command has the wrong size'),
      decode: (bytes) => ({ kind: LAST_MARK_KIND, mark_ms: Number(bytes.readBigUInt64LE(HEADER_BYTES)) }),
      apply({ mark_ms }, { features: { last_mark } }) {
        last_mark.mark_ms = mark_ms;
        if (mark_ms === 0) last_mark.retirements += 1;
      },
    },
  ],
  sections: {
    last_mark({ features: { last_mark } }) {
      const { mark_ms, retirements } = last_mark;
      return mark_ms === 0 && retirements === 0 ? [] : new SectionWriter(12).u64(mark_ms).u32(retirements).parts();
    },
  },
  decode(sections) {
    const section = sections.get('last_mark');
    if (section === undefined) return { mark_ms: 0, retirements: 0 };
    const reader = new SectionReader(section, 'snapshot');
    const last_mark = { mark_ms: reader.u64(), retirements: reader.u32() };
    reader.end();
    return last_mark;
  },
};

/** Encodes the command. A `mark_ms` of 0 retires the backup. */
export function encodeLastMark(mark_ms: number): Uint8Array[] {
  const bytes = Buffer.alloc(COMMAND_BYTES);
  bytes.set([LAST_MARK_KIND, VERSION]);
  bytes.writeBigUInt64LE(BigInt(mark_ms), HEADER_BYTES);
  return [bytes];
}
