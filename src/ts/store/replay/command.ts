/**
 * REPLAY: consumer groups go back to earlier items of queues, which are delivered again from there. All integers are little-endian.
 *
 *   kind 4 | version 1 | bytes of the identity u8 | identity in ASCII | count u32 | count x (queue_id i32, consumer_group u8,
 *   target u64, through u64, epoch u32, items u64, digest 2 x i32)
 *
 * The identity is that of an entry of the configuration, empty for a command. Items behind `target` are delivered again; `through`
 * is where the group stood. A new epoch of the out side begins with the digest of all items up to the target; epoch 0: it is unknown.
 */
import { assert } from '../../errors.js';
import type { Digest } from '../queue/digest.js';
import type { CommandFormat } from '../state/feature.js';

export const REPLAY_KIND = 4;
const VERSION = 1;
const HEADER_BYTES = 3;
const ENTRY_BYTES = 41;
const IDENTITY_BYTES_MAX = 64;

/** Most entries in one REPLAY (656 KiB). */
export const REPLAY_ENTRIES_MAX = 16_384;

/** A consumer group that goes back in a queue. */
export interface ReplayEntry {
  readonly queue_id: number;
  readonly consumer_group: number;
  readonly target: number;
  readonly through: number;
  readonly epoch: number;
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

/** REPLAY as the parts of a proposal. */
export function encodeReplay(identity: string, entries: readonly ReplayEntry[]): Uint8Array[] {
  assert(identity.length <= IDENTITY_BYTES_MAX, 'an identity is short');
  assert(entries.length <= REPLAY_ENTRIES_MAX, 'a REPLAY command is bounded');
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
  if (view.length < count_at + 4) return 'a REPLAY command has a count';
  const bytes_expected = count_at + 4 + view.readUInt32LE(count_at) * ENTRY_BYTES;
  return view.length === bytes_expected ? null : 'a REPLAY command has its length';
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
