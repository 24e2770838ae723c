/**
 * REPLAY moves consumer groups back in queues, so that items are delivered again. All integers are little-endian.
 *
 *   kind 4 | version 1 | identity length u8 | identity in ASCII | count u32 | count x (queue_id i32,
 *   consumer_group u8, target u64, through u64, epoch u32, items u64, digest 2 x i32)
 *
 * The identity is a hash of the configuration's `replay_infos` entry that caused the replay, and is empty for a replay
 * requested by RPC. ../retention/absent_groups.ts also uses REPLAY, to record polls and to expire items.
 */
import { assert } from '../../../errors.js';
import type { CommandFormat } from '../../host/state/command_format.js';
import type { Digest } from '../../shared/digest.js';

export const REPLAY_KIND = 4;
const VERSION = 1;
const HEADER_BYTES = 3;
const ENTRY_BYTES = 41;
const IDENTITY_BYTES_MAX = 64;

/** Maximum number of entries in one REPLAY command (656 KiB). */
export const REPLAY_ENTRIES_MAX = 16_384;

/** The replay of one queue for one consumer group. */
export interface ReplayEntry {
  readonly queue_id: number;
  readonly consumer_group: number;
  /** The items after this cursor are delivered again. */
  readonly target: number;
  /** The consumer group's acknowledged cursor before the replay or, if that is `target`, its last delivered item. */
  readonly through: number;
  /**
   * A replay restarts reconciliation's digest of the delivered items, and the epoch numbers these restarts. It is 0 if
   * the digest at `target` is unknown.
   */
  readonly epoch: number;
  /** The digest of the items appended up to `target`, from which the new epoch starts. */
  readonly point: Digest;
}

/** A decoded REPLAY command. */
export interface ReplayCommand {
  readonly kind: typeof REPLAY_KIND;
  readonly identity: string;
  readonly entries: readonly ReplayEntry[];
}

/** How to read a REPLAY command. */
export const REPLAY_FORMAT: CommandFormat<ReplayCommand> = {
  kind: REPLAY_KIND,
  versions: [VERSION],
  validate: replayError,
  decode: decodeReplay,
};

/** Encodes a REPLAY. */
export function encodeReplay(identity: string, entries: readonly ReplayEntry[]): Uint8Array[] {
  assert(identity.length <= IDENTITY_BYTES_MAX, 'the replay identity is within its length limit');
  assert(entries.length <= REPLAY_ENTRIES_MAX, 'the REPLAY command is within its entry limit');
  const count_at = HEADER_BYTES + identity.length;
  const bytes = Buffer.alloc(count_at + 4 + entries.length * ENTRY_BYTES);
  bytes.writeUInt8(REPLAY_KIND, 0);
  bytes.writeUInt8(VERSION, 1);
  bytes.writeUInt8(identity.length, 2);
  bytes.write(identity, HEADER_BYTES, 'ascii');
  bytes.writeUInt32LE(entries.length, count_at);
  for (const [i, { queue_id, consumer_group, target, through, epoch, point }] of entries.entries()) {
    const at = count_at + 4 + i * ENTRY_BYTES;
    bytes.writeInt32LE(queue_id, at);
    bytes.writeUInt8(consumer_group, at + 4);
    bytes.writeBigUInt64LE(BigInt(target), at + 5);
    bytes.writeBigUInt64LE(BigInt(through), at + 13);
    bytes.writeUInt32LE(epoch, at + 21);
    bytes.writeBigUInt64LE(BigInt(point.items), at + 25);
    bytes.writeInt32LE(point.a, at + 33);
    bytes.writeInt32LE(point.b, at + 37);
  }
  return [bytes];
}

function replayError(view: Buffer): string | null {
  const count_at = view.length < HEADER_BYTES ? view.length : HEADER_BYTES + view.readUInt8(2);
  if (view.length < count_at + 4) return 'the REPLAY command has a truncated header';
  const bytes_expected = count_at + 4 + view.readUInt32LE(count_at) * ENTRY_BYTES;
  return view.length === bytes_expected ? null : 'the length of the REPLAY command does not match its count';
}

function decodeReplay(view: Buffer): ReplayCommand {
  const count_at = HEADER_BYTES + view.readUInt8(2);
  const entries: ReplayEntry[] = [];
  for (let at = count_at + 4; at < view.length; at += ENTRY_BYTES) {
    entries.push({
      queue_id: view.readInt32LE(at),
      consumer_group: view.readUInt8(at + 4),
      target: Number(view.readBigUInt64LE(at + 5)),
      through: Number(view.readBigUInt64LE(at + 13)),
      epoch: view.readUInt32LE(at + 21),
      point: {
        items: Number(view.readBigUInt64LE(at + 25)),
        a: view.readInt32LE(at + 33),
        b: view.readInt32LE(at + 37),
      },
    });
  }
  return { kind: REPLAY_KIND, identity: view.toString('ascii', HEADER_BYTES, count_at), entries };
}
