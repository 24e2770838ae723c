/**
 * FENCE sets the lowest token with which a consumer group may read a queue. All integers are little-endian.
 *
 *   kind 8 | version 1 | count u32 | count x (queue_id i32, consumer_group u8, token u64)
 *
 * Token 0 removes the fence.
 */
import { assert } from '../../../errors.js';
import type { CommandFormat } from '../../host/state/command_format.js';

export const FENCE_KIND = 8;
const VERSION = 1;
const HEADER_BYTES = 6;
const ENTRY_BYTES = 13;

/** Maximum number of fences in one FENCE command (416 KiB). */
export const FENCES_MAX = 32_768;

/** The lowest token with which a consumer group may read a queue. */
export interface Fence {
  readonly queue_id: number;
  readonly consumer_group: number;
  /** A version of the lock for this queue and consumer group, or 0 for no fence. */
  readonly token: number;
}

/** A decoded FENCE command. */
export interface FenceCommand {
  readonly kind: typeof FENCE_KIND;
  readonly fences: readonly Fence[];
}

/** How to read a FENCE command. */
export const FENCE_FORMAT: CommandFormat<FenceCommand> = {
  kind: FENCE_KIND,
  versions: [VERSION],
  validate: fenceError,
  decode: decodeFence,
};

/** Encodes a FENCE. */
export function encodeFence(fences: readonly Fence[]): Uint8Array[] {
  assert(fences.length <= FENCES_MAX, 'the FENCE command is within its entry limit');
  const bytes = Buffer.alloc(HEADER_BYTES + fences.length * ENTRY_BYTES);
  bytes.writeUInt8(FENCE_KIND, 0);
  bytes.writeUInt8(VERSION, 1);
  bytes.writeUInt32LE(fences.length, 2);
  for (const [i, { queue_id, consumer_group, token }] of fences.entries()) {
    const at = HEADER_BYTES + i * ENTRY_BYTES;
    bytes.writeInt32LE(queue_id, at);
    bytes.writeUInt8(consumer_group, at + 4);
    bytes.writeBigUInt64LE(BigInt(token), at + 5);
  }
  return [bytes];
}

function fenceError(view: Buffer): string | null {
  if (view.length < HEADER_BYTES) return 'the FENCE command has a truncated header';
  const bytes_expected = HEADER_BYTES + view.readUInt32LE(2) * ENTRY_BYTES;
  return view.length === bytes_expected ? null : 'the length of the FENCE command does not match its count';
}

function decodeFence(view: Buffer): FenceCommand {
  const fences: Fence[] = [];
  for (let at = HEADER_BYTES; at < view.length; at += ENTRY_BYTES) {
    fences.push({
      queue_id: view.readInt32LE(at),
      consumer_group: view.readUInt8(at + 4),
      token: Number(view.readBigUInt64LE(at + 5)),
    });
  }
  return { kind: FENCE_KIND, fences };
}
