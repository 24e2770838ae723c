/**
 * Tells a group's last purge from its earlier ones, so that a replay can take back just that one.
 *
 * A purge takes many commands, and several kinds of them. So the group does not list what the purge discards. It notes
 * what had been purged before, and everything else that is purged belongs to the last one.
 */
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';

/** The last purge that has discarded a message of a group in one partition. */
export class LastPurge {
  /** The `purge_id` of its commands. */
  readonly id: number;
  /** By the wall clock: when it discarded its first message. */
  readonly began_ms: number;
  /** The positions of the ready and delayed messages that earlier purges had discarded, and of the blocks they had lifted. */
  readonly earlier: PositionSet;

  constructor(id: number, began_ms: number, earlier = new PositionSet()) {
    this.id = id;
    this.began_ms = began_ms;
    this.earlier = earlier;
  }

  /** Writes `id u64 | began_ms u64` and the earlier positions. */
  encode(writer: SectionWriter): void {
    writer.reserve(16);
    this.earlier.encode(writer.u64(this.id).u64(this.began_ms));
  }

  /** Throws LOG_CORRUPT. */
  static decode(reader: SectionReader): LastPurge {
    const purge = new LastPurge(reader.u64(), reader.u64());
    purge.earlier.decode(reader);
    return purge;
  }
}

/** Follows a delayed message that some groups have purged to its new position. */
export function followPurged(
  groups: readonly { readonly last_purge: LastPurge | null }[],
  from: number,
  to: number,
): void {
  for (const { last_purge } of groups) if (last_purge?.earlier.delete(from)) last_purge.earlier.add(to);
}
