/**
 * The command that changes a partition. All integers are little-endian.
 *
 *   kind 9 | version u8 | clock_ms u64 | wall_ms u64 | stamped_by u32 | a PartitionCommand of proto/queue_commands.proto
 *
 * `clock_ms` is a reading of the Paxos group's monotonic clock (replica/group_clock.ts), which times leases and
 * backoffs. `wall_ms` times delays, deduplication and retention. The version is the feature level minus 1, so a
 * command has the effect of the level at which it was proposed, also when the log is replayed. The first command of
 * level 3 or higher converts the partitions of its Paxos group, and the first of level 9 or higher gives them stable keys.
 */

import { readU32, readU64, writeU32, writeU64 } from '../../../common/encoding/little_endian.js';
import { FEATURE_LEVEL_MAX } from '../../../common/queue_api/feature_levels.js';
import { encodeInParts, type Init, type PartitionCommand } from '../../../protocol/messages.js';
import type { Times } from '../../queue/command.js';
import { levelOf } from '../../queue/stored_levels.js';
import type { CommandFormat } from '../state/command_format.js';

export const PARTITION_KIND = 9;
const HEADER_BYTES = 22;
/** The feature levels at which a partition command can be proposed. */
const LEVELS = Array.from({ length: FEATURE_LEVEL_MAX + 1 }, (_, level) => level).slice(levelOf('named_queues'));

/** From feature level 5, a command with this `wall_ms` has the time that `slowestWallMs` gives. */
export const HALF_SPEED = 0;

/** The wall time that has advanced from `last` at half the speed of the monotonic clock. */
export function slowestWallMs(last: Times, clock_ms: number): number {
  // Halving the difference instead would round down to 0 if a command came every millisecond.
  return last.wall_ms + Math.floor(clock_ms / 2) - Math.floor(last.clock_ms / 2);
}

/** The times at which a command was proposed, and the id of the process that proposed it. */
export interface Stamp extends Times {
  readonly stamped_by: number;
  /** The feature level that the Paxos group had reached. */
  readonly level: number;
}

/** A command whose header is decoded. The body stays encoded, because a restore needs only the headers. */
export interface StampedCommand extends Stamp {
  readonly kind: typeof PARTITION_KIND;
  readonly body: Uint8Array;
  /** Offset of `body` in the command. */
  readonly body_offset: number;
}

/** How to read a partition command. */
export const PARTITION_FORMAT: CommandFormat<StampedCommand> = {
  kind: PARTITION_KIND,
  versions: LEVELS.map(versionOf),
  validate: (bytes) => (bytes.length > HEADER_BYTES ? null : 'the PARTITION command has no body'),
  decode(bytes) {
    const clock_ms = readU64(bytes, 2);
    const wall_ms = wallMsOf(bytes);
    const stamped_by = readU32(bytes, 18);
    const body = bytes.subarray(HEADER_BYTES);
    const level = (bytes[1] ?? 0) + 1;
    return { kind: PARTITION_KIND, clock_ms, wall_ms, stamped_by, level, body, body_offset: HEADER_BYTES };
  },
};

/** Reads only the `wall_ms` of an encoded partition command. */
export function wallMsOf(bytes: Uint8Array): number {
  return readU64(bytes, 10);
}

/** Encodes a partition command. */
export function encodePartitionCommand(stamp: Stamp, command: Init<PartitionCommand>): Uint8Array[] {
  const header = new Uint8Array(HEADER_BYTES);
  header[0] = PARTITION_KIND;
  header[1] = versionOf(stamp.level);
  writeU64(header, 2, stamp.clock_ms);
  writeU64(header, 10, stamp.wall_ms);
  writeU32(header, 18, stamp.stamped_by);
  const records = command.send?.messages?.map(({ record }) => record) ?? [];
  return [header, ...encodeInParts('PartitionCommand', command, records)];
}

function versionOf(level: number): number {
  return level - 1;
}
