/**
 * The binary format of the commands that lock servers replicate. All integers are little-endian.
 *
 *   every command     kind u8 | version u8 | stamped by u32 | time in ms u64 | ...
 *   SET, ACQUIRE      kind 33, 34 | ... | flags u8 | expected version u64 | lease in ms u64 | key bytes u16 | key | value
 *   DELETE            kind 35     | ... | flags u8 | expected version u64 | key bytes u16 | key
 *   TIME              kind 36     | no further fields; it only advances the group's time
 *
 * The time comes from the proposer's `GroupClock`, and "stamped by" is the random id of the proposer's process. An
 * expected version of 2^64 - 1 matches any version, and a lease of 2^64 - 1 never expires. Flag 1 (exact) makes a
 * missing key compare as version 0.
 *
 * A replica stops at an unknown kind or version, because skipping the command would make its state diverge.
 */
import { assert } from '../errors.js';
import { UINT64_MAX } from '../protocol/limits.js';

/**
 * Command kinds. Numbers are never reused. They differ from the numbers of the store's commands, so that a store's log
 * cannot be mistaken for a lock server's log.
 */
export const CommandKind = { set: 33, acquire: 34, delete: 35, time: 36 } as const;
const COMMAND_VERSION = 1;
const FLAG_EXACT = 1;
const HEAD_BYTES = 14;
const EXPECTED_AT = HEAD_BYTES + 1;
const LEASE_AT = EXPECTED_AT + 8;

/** Longest key in a request, in bytes. */
export const KEY_BYTES_MAX = 4_096;
/**
 * Longest key in a command, in bytes. It exceeds `KEY_BYTES_MAX` because a key that is not valid UTF-8 is stored in
 * base64, which is a third longer (see raw_fields.ts).
 */
const STORED_KEY_BYTES_MAX = 2 * KEY_BYTES_MAX;

/** When a command was proposed, and by which process. */
export interface Stamp {
  readonly time_ms: number;
  /** The random id of the proposer's process. */
  readonly stamped_by: number;
}

/** The compare-and-swap condition of a write. */
export interface Condition {
  /** The version that the key must have. Null matches any version. */
  readonly expected: number | null;
  /** If true, a missing key has version 0. Otherwise a missing key matches any expected version. */
  readonly exact: boolean;
}

/** A SET or an ACQUIRE. In an ACQUIRE, `value` is the holder's client id. */
export interface PutCommand extends Stamp, Condition {
  readonly kind: typeof CommandKind.set | typeof CommandKind.acquire;
  readonly key: string;
  readonly value: Uint8Array;
  /** How long the key lives. With Infinity it never expires, and with 0 the command deletes it. */
  readonly lease_ms: number;
}

/** Deletes a key. */
export interface DeleteCommand extends Stamp, Condition {
  readonly kind: typeof CommandKind.delete;
  readonly key: string;
}

/** Advances the Paxos group's replicated time, by which leases expire, without writing a key. */
export interface TimeCommand extends Stamp {
  readonly kind: typeof CommandKind.time;
}

/** Any command in a lock server's log. */
export type LockCommand = PutCommand | DeleteCommand | TimeCommand;

/** Encodes a command for `ReplicatedLog.propose`. */
export function encodeCommand(command: LockCommand): Uint8Array[] {
  if (command.kind === CommandKind.time) return [withHead(command, HEAD_BYTES)];
  const key = Buffer.from(command.key);
  assert(key.length <= STORED_KEY_BYTES_MAX, 'the key of a lock command is too long');
  const puts = command.kind !== CommandKind.delete;
  const value = puts ? command.value : new Uint8Array(0);
  const key_at = (puts ? LEASE_AT + 8 : LEASE_AT) + 2;
  const bytes = withHead(command, key_at + key.length + value.length);
  bytes.writeUInt8(command.exact ? FLAG_EXACT : 0, HEAD_BYTES);
  bytes.writeBigUInt64LE(toWire(command.expected ?? Number.POSITIVE_INFINITY), EXPECTED_AT);
  if (puts) bytes.writeBigUInt64LE(toWire(command.lease_ms), LEASE_AT);
  bytes.writeUInt16LE(key.length, key_at - 2);
  bytes.set(key, key_at);
  bytes.set(value, key_at + key.length);
  return [bytes];
}

/**
 * Decodes a command; its value is a view of `bytes`. An unknown or damaged command fails an assertion, which stops the
 * process.
 */
export function decodeCommand(bytes: Uint8Array): LockCommand {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  assert(view.length >= HEAD_BYTES, 'a lock command is shorter than its header');
  const kind = view.readUInt8(0);
  const version = view.readUInt8(1);
  const unknown = `unknown lock command of kind ${kind} version ${version}: a newer release wrote it`;
  assert(version === COMMAND_VERSION, unknown);
  const stamp = { stamped_by: view.readUInt32LE(2), time_ms: Number(view.readBigUInt64LE(6)) };
  if (kind === CommandKind.time) return { kind, ...stamp };
  assert(kind === CommandKind.set || kind === CommandKind.acquire || kind === CommandKind.delete, unknown);
  const puts = kind !== CommandKind.delete;
  const key_at = (puts ? LEASE_AT + 8 : LEASE_AT) + 2;
  assert(view.length >= key_at, 'a lock command is shorter than its fixed fields');
  const value_at = key_at + view.readUInt16LE(key_at - 2);
  assert(puts ? view.length >= value_at : view.length === value_at, 'a lock command does not match its key length');
  const expected = fromWire(view.readBigUInt64LE(EXPECTED_AT));
  const condition = {
    expected: expected === Number.POSITIVE_INFINITY ? null : expected,
    exact: (view.readUInt8(HEAD_BYTES) & FLAG_EXACT) !== 0,
    key: view.toString('utf8', key_at, value_at),
  };
  if (!puts) return { kind, ...stamp, ...condition };
  const lease_ms = fromWire(view.readBigUInt64LE(LEASE_AT));
  return { kind, ...stamp, ...condition, lease_ms, value: view.subarray(value_at) };
}

/** Converts a u64 to a number. Values above the safe integer range, such as 2^64 - 1, become Infinity. */
export function fromWire(value: bigint): number {
  return value > BigInt(Number.MAX_SAFE_INTEGER) ? Number.POSITIVE_INFINITY : Number(value);
}

/** Converts a number to a u64. Infinity becomes 2^64 - 1. */
export function toWire(value: number): bigint {
  return value === Number.POSITIVE_INFINITY ? UINT64_MAX : BigInt(value);
}

function withHead({ kind, stamped_by, time_ms }: LockCommand, bytes: number): Buffer {
  const buffer = Buffer.allocUnsafe(bytes);
  buffer.writeUInt8(kind, 0);
  buffer.writeUInt8(COMMAND_VERSION, 1);
  buffer.writeUInt32LE(stamped_by, 2);
  buffer.writeBigUInt64LE(BigInt(time_ms), 6);
  return buffer;
}
