/**
 * The commands that the lock servers replicate, as bytes. All integers are little-endian.
 *
 *   every command     kind u8 | version u8 | stamped by u32 | time in ms u64 | ...
 *   SET, ACQUIRE      kind 33, 34 | ... | flags u8 | expected version u64 | lease in ms u64 | key bytes u16 | key | value
 *   DELETE            kind 35     | ... | flags u8 | expected version u64 | key bytes u16 | key
 *   TIME              kind 36     | ... nothing more: the time of the group goes on
 *
 * The time is that of the group's clock on the replica that proposed the command (group_clock.ts). An expected version of
 * 2^64 - 1 is any; a lease of 2^64 - 1 is for ever. Flag 1: the expected version is compared with that of a missing key, 0.
 *
 * A replica that does not know a kind or version stops: to skip a command would make it differ from the others.
 */
import { assert } from '../errors.js';

/** Kinds of commands. A number is never used again for something else, nor by a store: nobody takes one log for another. */
export const CommandKind = { set: 33, acquire: 34, delete: 35, time: 36 } as const;
const COMMAND_VERSION = 1;
const FLAG_EXACT = 1;
const HEAD_BYTES = 14;
const EXPECTED_AT = HEAD_BYTES + 1;
const LEASE_AT = EXPECTED_AT + 8;

/** Longest key in a request, in bytes. */
export const KEY_BYTES_MAX = 4_096;
/** Longest key in a command, in bytes. Escaping makes a key that is not UTF-8 a third longer. */
const STORED_KEY_BYTES_MAX = 2 * KEY_BYTES_MAX;

/** When a command was proposed, and by which process. */
export interface Stamp {
  readonly time_ms: number;
  readonly stamped_by: number;
}

/** What a write demands of the record that it replaces. */
export interface Condition {
  /** Version that the record must have; null: whatever it is. */
  readonly expected: number | null;
  /** A missing key has version 0; else it has whatever version is expected. */
  readonly exact: boolean;
}

/** A SET or an ACQUIRE: `value` is the holder's client id in the latter. */
export interface PutCommand extends Stamp, Condition {
  readonly kind: typeof CommandKind.set | typeof CommandKind.acquire;
  readonly key: string;
  readonly value: Uint8Array;
  /** Infinity: for ever. 0 takes the record away. */
  readonly lease_ms: number;
}

export interface DeleteCommand extends Stamp, Condition {
  readonly kind: typeof CommandKind.delete;
  readonly key: string;
}

export interface TimeCommand extends Stamp {
  readonly kind: typeof CommandKind.time;
}

export type LockCommand = PutCommand | DeleteCommand | TimeCommand;

/** A command as a proposal. */
export function encodeCommand(command: LockCommand): Uint8Array[] {
  if (command.kind === CommandKind.time) return [withHead(command, HEAD_BYTES)];
  const key = Buffer.from(command.key);
  assert(key.length <= STORED_KEY_BYTES_MAX, 'a key is bounded');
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

/** Reads a command; its value is a view. An unknown or damaged one fails an assertion, which stops the process. */
export function decodeCommand(bytes: Uint8Array): LockCommand {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  assert(view.length >= HEAD_BYTES, 'a command has a head');
  const kind = view.readUInt8(0);
  const version = view.readUInt8(1);
  const unknown = `command of kind ${kind} version ${version} is unknown here: a newer program wrote it`;
  assert(version === COMMAND_VERSION, unknown);
  const stamp = { stamped_by: view.readUInt32LE(2), time_ms: Number(view.readBigUInt64LE(6)) };
  if (kind === CommandKind.time) return { kind, ...stamp };
  assert(kind === CommandKind.set || kind === CommandKind.acquire || kind === CommandKind.delete, unknown);
  const puts = kind !== CommandKind.delete;
  const key_at = (puts ? LEASE_AT + 8 : LEASE_AT) + 2;
  assert(view.length >= key_at, 'a write has its fields');
  const value_at = key_at + view.readUInt16LE(key_at - 2);
  assert(puts ? view.length >= value_at : view.length === value_at, 'a write has its key');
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

/** 2^64 - 1 and whatever a number cannot hold exactly is Infinity: as a lease, longer than anything lasts. */
export function fromWire(value: bigint): number {
  return value > BigInt(Number.MAX_SAFE_INTEGER) ? Number.POSITIVE_INFINITY : Number(value);
}

/** Infinity is 2^64 - 1. */
export function toWire(value: number): bigint {
  return value === Number.POSITIVE_INFINITY ? 0xffff_ffff_ffff_ffffn : BigInt(value);
}

function withHead({ kind, stamped_by, time_ms }: LockCommand, bytes: number): Buffer {
  const buffer = Buffer.allocUnsafe(bytes);
  buffer.writeUInt8(kind, 0);
  buffer.writeUInt8(COMMAND_VERSION, 1);
  buffer.writeUInt32LE(stamped_by, 2);
  buffer.writeBigUInt64LE(BigInt(time_ms), 6);
  return buffer;
}
