/**
 * Tells a group's last purge from its earlier ones, so that a replay can take back just that one.
 *
 * A purge takes many commands, and several kinds of them. So the group does not list what the purge discards. It notes
 * what had been purged before, and everything else that is purged belongs to the last one.
 */
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import type { LaneGroup } from '../lanes/lane_group.js';
import type { Partition } from '../partition.js';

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

/** Runs a command of a purge, which becomes the group's last one if it discards a message. The id 0 notes nothing. */
export function notingPurge<Result extends { readonly count: number }>(
  partition: Partition,
  group_id: number,
  purge_id: number,
  purge: () => Result,
): Result {
  if (purge_id === 0) return purge();
  const group = partition.laneGroup(group_id);
  if (group.last_purge?.id === purge_id) return purge();
  const earlier = group.replay.purgedFrom(0).addAll(partition.control?.purged_delays.of(group_id) ?? new PositionSet());
  // A replay may be about to bring these back, and the purge then discards them again.
  earlier.deleteAll(group.filter?.unexamined ?? new PositionSet());
  // The same holds for the lifted blocks of a group that is behind.
  if (group.redrives.lifted !== null && !group.is_behind) earlier.addAll(group.redrives.lifted.positions);
  const result = purge();
  if (result.count > 0) group.last_purge = new LastPurge(purge_id, partition.wall_ms, earlier);
  return result;
}

/** Follows a delayed message that some groups have purged to its new position. */
export function followPurged(groups: readonly LaneGroup[], from: number, to: number): void {
  for (const { last_purge } of groups) if (last_purge?.earlier.delete(from)) last_purge.earlier.add(to);
}
