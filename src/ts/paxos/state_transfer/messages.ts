/**
 * The messages of a checkpoint transfer. Each is encoded as a u8 type, then its numbers as little-endian u64, then, for
 * a part, the payload bytes.
 */
import { PhxError } from '../../errors.js';
import { CHECKPOINT_BYTES_MAX, type CheckpointHead, type CheckpointId, payloadBytes } from '../checkpoint/format.js';

/** Maximum size of one checkpoint part. */
export const PART_BYTES = 256 * 1024;

/** A message between `SnapshotSender` and `SnapshotReceiver`. */
export type SnapshotMessage =
  /** Offers a checkpoint in place of entries that the sender has truncated. */
  | { readonly type: 'snapshot_offer'; readonly head: CheckpointHead }
  /** Requests the part at `offset`. An offset equal to the payload size acknowledges the whole checkpoint. */
  | { readonly type: 'snapshot_fetch'; readonly id: CheckpointId; readonly offset: number }
  /** Carries one part. `checksum` is the CRC-32 of `bytes`. */
  | {
      readonly type: 'snapshot_part';
      readonly id: CheckpointId;
      readonly offset: number;
      readonly checksum: number;
      readonly bytes: Uint8Array;
    };

const TYPES = [
  'snapshot_offer',
  'snapshot_fetch',
  'snapshot_part',
] as const satisfies readonly SnapshotMessage['type'][];

/** Whether a peer message belongs to a checkpoint transfer rather than to the Paxos core. */
export function isSnapshotMessage(message: { readonly type: string }): message is SnapshotMessage {
  const types: readonly string[] = TYPES;
  return types.includes(message.type);
}

/** Encodes a message as buffers to send in order. The bytes of a part are not copied. */
export function encodeSnapshotMessage(message: SnapshotMessage): Uint8Array[] {
  switch (message.type) {
    case 'snapshot_offer': {
      // `chain` is the running checksum of all values up to `instance`.
      const { instance, checksum, chain, first_needed, state_checksum } = message.head;
      const { configurations_bytes, state_bytes, retention_bytes } = message.head;
      const sizes = [configurations_bytes, state_bytes, retention_bytes];
      return [encodeNumbers(message.type, [instance, checksum, chain, first_needed, ...sizes, state_checksum])];
    }
    case 'snapshot_fetch':
      return [encodeNumbers(message.type, [message.id.instance, message.id.checksum, message.offset])];
    case 'snapshot_part': {
      const { id, offset, checksum, bytes } = message;
      return [encodeNumbers(message.type, [id.instance, id.checksum, offset, checksum]), bytes];
    }
  }
}

/** Decodes a message without copying a part's bytes. Throws PROTOBUF_PARSE if it is malformed. */
export function decodeSnapshotMessage(bytes: Uint8Array): SnapshotMessage {
  const number: number = bytes[0] ?? TYPES.length;
  const type = TYPES[number];
  if (type === undefined) throw malformed('unknown type');
  switch (type) {
    case 'snapshot_offer': {
      const [instance = 0, checksum = 0, chain = 0, first_needed = 0, ...rest] = decodeNumbers(bytes, 8, false);
      const [configurations_bytes = 0, state_bytes = 0, retention_bytes = 0, state_checksum = 0] = rest;
      const sizes = { configurations_bytes, state_bytes, retention_bytes };
      const head = { instance, checksum, chain, first_needed, ...sizes, state_checksum };
      if (payloadBytes(head) > CHECKPOINT_BYTES_MAX) throw malformed('the checkpoint is too large');
      if (instance < 1 || first_needed < 1 || first_needed > instance + 1) throw malformed('invalid instance range');
      return { type, head };
    }
    case 'snapshot_fetch': {
      const [instance = 0, checksum = 0, offset = 0] = decodeNumbers(bytes, 3, false);
      return { type, id: { instance, checksum }, offset };
    }
    case 'snapshot_part': {
      const [instance = 0, id_checksum = 0, offset = 0, checksum = 0] = decodeNumbers(bytes, 4, true);
      return { type, id: { instance, checksum: id_checksum }, offset, checksum, bytes: bytes.subarray(1 + 4 * 8) };
    }
  }
}

function encodeNumbers(type: SnapshotMessage['type'], values: readonly number[]): Uint8Array {
  const bytes = new Uint8Array(1 + 8 * values.length);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, TYPES.indexOf(type));
  for (const [i, value] of values.entries()) view.setBigUint64(1 + 8 * i, BigInt(value), true);
  return bytes;
}

function decodeNumbers(bytes: Uint8Array, count: number, has_payload: boolean): number[] {
  const end = 1 + 8 * count;
  if (bytes.length < end || (bytes.length > end && !has_payload)) throw malformed('wrong length');
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return Array.from({ length: count }, (_, i) => {
    const value = view.getBigUint64(1 + 8 * i, true);
    if (value > BigInt(Number.MAX_SAFE_INTEGER)) throw malformed('a number exceeds 2^53 - 1');
    return Number(value);
  });
}

function malformed(problem: string): PhxError {
  return new PhxError('PROTOBUF_PARSE', `malformed snapshot message: ${problem}`);
}
