/**
 * A purge frees the keys that dead letters block, so that new messages do not wait. It must not free them for good,
 * because a replay can bring back the purged messages, which would then pass their dead letters.
 *
 * The group therefore keeps the positions of those placeholders, and their messages stay out of the history. A replay from
 * before the purge marks the positions as unscheduled, and its second phase makes placeholders of them again (replay.ts).
 */
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';

/** The blocks that purges have lifted in one group. Each lasts until its dead letter goes, or all of them are outdated. */
export class LiftedBlocks {
  /** The positions in the partition's table of the messages that had placeholders. */
  readonly positions = new PositionSet();
  /** The purges have discarded only messages below this position. */
  before = 0;
  /** By the wall clock: when the last of the purges happened. */
  purged_ms = 0;

  /** Writes `before u64 | purged_ms u64` and the positions. */
  encode(writer: SectionWriter): void {
    writer.reserve(16);
    writer.u64(this.before).u64(this.purged_ms);
    this.positions.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.before = reader.u64();
    this.purged_ms = reader.u64();
    this.positions.decode(reader);
  }
}
