/**
 * The commands that the stores replicate, as bytes. All integers are little-endian.
 *
 *   every command  kind u8 | version u8 | ...
 *   ADD            kind 1 | version 1 | timestamp_ms u64 | the body of the Add request as it came over HTTP
 *                         | version 2 | the same; the sequences of its items count (sequences/group_sequences.ts)
 *                         | version 3 | timestamp_ms u64 | count u32 | count x number u64 | an Add request with as many items, which
 *                                       were kept aside under these numbers until they were due (delayed/group_delayed.ts)
 *   CURSORS        kind 2 | version 1 | count u32 | count x (queue_id i32, consumer_group u8, prev u64)
 *                         | version 2 | count u32 | count x (the same, and a mark of 92 bytes: reconciliation/mark_bytes.ts)
 *   AUDIT          kind 3 | version 1 | about u64 | count u32 | count x (queue_id i32, items u64, digest 2 x i32)
 *   BURY, DROP     kind 5, 6 | version 1 | ... (dead_letters/letter_command.ts)
 *   REPLAY         kind 4 | version 1 | ... (replay/replay_command.ts)
 *   FENCE          kind 8 | version 1 | ... (fences/fence_command.ts)
 *   DELAY          kind 7 | version 1 | ... (delayed/delay_command.ts)
 *
 * A replica that does not know a kind or version stops: to skip a command would make it differ from the others.
 */
import { assert } from '../../errors.js';
import { BURY_KIND, DROP_KIND } from '../dead_letters/command.js';
import { DELAY_KIND } from '../delayed/command.js';
import { FENCE_KIND } from '../fences/command.js';
import { AUDIT_KIND } from '../reconciliation/command.js';
import type { DeliveryMark } from '../reconciliation/consumer_ledger.js';
import { decodeMark, encodeMark, MARK_BYTES } from '../reconciliation/mark_bytes.js';
import { REPLAY_KIND } from '../replay/command.js';
import type { CommandFormat, CommandHandler } from './feature.js';
import { FEATURES, type FeatureCommand } from './features.js';

/** Kinds of commands. A number is never used again for something else. */
export const CommandKind = {
  add: 1,
  cursors: 2,
  audit: AUDIT_KIND,
  replay: REPLAY_KIND,
  bury: BURY_KIND,
  drop: DROP_KIND,
  fence: FENCE_KIND,
  delay: DELAY_KIND,
} as const;
const COMMAND_VERSION = 1;
const SEQUENCED_ADD_VERSION = 2;
const RELEASE_ADD_VERSION = 3;
const MARKED_CURSORS_VERSION = 2;
const ADD_HEADER_BYTES = 10;
const RELEASE_HEADER_BYTES = 14;
const RELEASE_NUMBER_BYTES = 8;
const CURSORS_HEADER_BYTES = 6;
const CURSOR_UPDATE_BYTES = 13;

/** Most updates in one CURSORS command (at most 420 KiB). */
export const CURSOR_UPDATES_MAX = 4096;

/** The items of one Add request. */
export interface AddCommand {
  readonly kind: typeof CommandKind.add;
  /** Wall clock of the proposer. */
  readonly timestamp_ms: number;
  /** View of the Add request's bytes. */
  readonly body: Uint8Array;
  /** Where `body` starts in the command. */
  readonly body_offset: number;
  /** Whether items that are there already are left out, by their sequences. */
  readonly sequenced: boolean;
  /** Of items that were kept aside, the number of each: those that are not there any more are left out. */
  readonly released: readonly number[] | null;
}

/** A consumer group acknowledged all items of a queue up to `prev`. */
export interface CursorUpdate {
  readonly queue_id: number;
  readonly consumer_group: number;
  readonly prev: number;
  /** What was handed out up to an acknowledged cursor, where that is followed. */
  readonly mark?: DeliveryMark;
}

/** Acknowledgements of some queues of a Paxos group. */
export interface CursorsCommand {
  readonly kind: typeof CommandKind.cursors;
  readonly updates: readonly CursorUpdate[];
}

/** Any decoded command. */
export type StoreCommand = AddCommand | CursorsCommand | FeatureCommand;

/** The handlers of all commands except ADD and CURSORS, by kind. */
export const FEATURE_HANDLERS: ReadonlyMap<number, CommandHandler<FeatureCommand>> = new Map(
  Object.values(FEATURES)
    .flatMap(({ commands }): readonly CommandHandler<FeatureCommand>[] => commands)
    .map((handler) => [handler.kind, handler]),
);

const ADD_FORMAT: CommandFormat<AddCommand> = {
  kind: CommandKind.add,
  versions: [COMMAND_VERSION, SEQUENCED_ADD_VERSION, RELEASE_ADD_VERSION],
  validate: addError,
  decode: decodeAdd,
};

const CURSORS_FORMAT: CommandFormat<CursorsCommand> = {
  kind: CommandKind.cursors,
  versions: [COMMAND_VERSION, MARKED_CURSORS_VERSION],
  validate: cursorsError,
  decode: decodeCursors,
};

/** ADD as the parts of a proposal; the body is not copied. A sequenced one has sequences that can be read. */
export function encodeAdd(timestamp_ms: number, body: Uint8Array, sequenced = false): Uint8Array[] {
  const header = Buffer.allocUnsafe(ADD_HEADER_BYTES);
  header.writeUInt8(CommandKind.add, 0);
  header.writeUInt8(sequenced ? SEQUENCED_ADD_VERSION : COMMAND_VERSION, 1);
  // There is one for each Add: in halves, which cost no bigint.
  header.writeUInt32LE(timestamp_ms % 2 ** 32, 2);
  header.writeUInt32LE(Math.floor(timestamp_ms / 2 ** 32), 6);
  return [header, body];
}

/** ADD of items that were kept aside, as the parts of a proposal; `body` has an item for each of the numbers. */
export function encodeRelease(timestamp_ms: number, numbers: readonly number[], body: Uint8Array): Uint8Array[] {
  const header = Buffer.alloc(RELEASE_HEADER_BYTES + numbers.length * RELEASE_NUMBER_BYTES);
  header.writeUInt8(CommandKind.add, 0);
  header.writeUInt8(RELEASE_ADD_VERSION, 1);
  header.writeBigUInt64LE(BigInt(timestamp_ms), 2);
  header.writeUInt32LE(numbers.length, ADD_HEADER_BYTES);
  for (const [i, number] of numbers.entries()) {
    header.writeBigUInt64LE(BigInt(number), RELEASE_HEADER_BYTES + i * RELEASE_NUMBER_BYTES);
  }
  return [header, body];
}

/** CURSORS as the parts of a proposal; takes at most `cursor_updates_max` updates. Either all have a mark, or none counts. */
export function encodeCursors(updates: readonly CursorUpdate[]): Uint8Array[] {
  assert(updates.length <= CURSOR_UPDATES_MAX, 'a CURSORS command is bounded');
  const marked = updates.length > 0 && updates.every(({ mark }) => mark !== undefined);
  const update_bytes = CURSOR_UPDATE_BYTES + (marked ? MARK_BYTES : 0);
  const bytes = Buffer.alloc(CURSORS_HEADER_BYTES + updates.length * update_bytes);
  bytes.writeUInt8(CommandKind.cursors, 0);
  bytes.writeUInt8(marked ? MARKED_CURSORS_VERSION : COMMAND_VERSION, 1);
  bytes.writeUInt32LE(updates.length, 2);
  let at = CURSORS_HEADER_BYTES;
  for (const update of updates) {
    bytes.writeInt32LE(update.queue_id, at);
    bytes.writeUInt8(update.consumer_group, at + 4);
    bytes.writeBigUInt64LE(BigInt(update.prev), at + 5);
    if (marked && update.mark !== undefined) encodeMark(update.mark, bytes, at + CURSOR_UPDATE_BYTES);
    at += update_bytes;
  }
  return [bytes];
}

/** Decodes a command. An unknown or malformed command fails an assertion, which stops the process. */
export function decodeCommand(bytes: Uint8Array): StoreCommand {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const format = formatOf(view);
  const error = validate(view, format);
  assert(error === null && format !== undefined, error ?? 'the command is valid');
  return format.decode(view);
}

/** Returns the reason why a command cannot be decoded, or null if it can. */
export function commandError(bytes: Uint8Array): string | null {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return validate(view, formatOf(view));
}

function formatOf(view: Buffer): CommandFormat<StoreCommand> | undefined {
  const kind = view[0] ?? 0;
  if (kind === CommandKind.add) return ADD_FORMAT;
  return kind === CommandKind.cursors ? CURSORS_FORMAT : FEATURE_HANDLERS.get(kind);
}

function validate(view: Buffer, format: CommandFormat<StoreCommand> | undefined): string | null {
  if (view.length < 2) return 'the command is too short to have a kind and a version';
  const version = view.readUInt8(1);
  if (format?.versions.includes(version)) return format.validate(view);
  return `command of kind ${view[0]} version ${version} is unknown here: a newer release wrote it`;
}

function addError(view: Buffer): string | null {
  let body_offset = ADD_HEADER_BYTES;
  if (view.readUInt8(1) === RELEASE_ADD_VERSION) {
    if (view.length < RELEASE_HEADER_BYTES) return 'the ADD command has a truncated header';
    body_offset = RELEASE_HEADER_BYTES + view.readUInt32LE(ADD_HEADER_BYTES) * RELEASE_NUMBER_BYTES;
  }
  return view.length > body_offset ? null : 'the ADD command has no body';
}

function cursorsError(view: Buffer): string | null {
  if (view.length < CURSORS_HEADER_BYTES) return 'a CURSORS command has a count';
  const bytes_expected = CURSORS_HEADER_BYTES + view.readUInt32LE(2) * updateBytes(view.readUInt8(1));
  return view.length === bytes_expected ? null : 'a CURSORS command has its length';
}

function updateBytes(version: number): number {
  return version === MARKED_CURSORS_VERSION ? CURSOR_UPDATE_BYTES + MARK_BYTES : CURSOR_UPDATE_BYTES;
}

function decodeAdd(view: Buffer): AddCommand {
  const version = view.readUInt8(1);
  const released = version === RELEASE_ADD_VERSION ? numbersIn(view) : null;
  const body_offset =
    released === null ? ADD_HEADER_BYTES : RELEASE_HEADER_BYTES + released.length * RELEASE_NUMBER_BYTES;
  return {
    kind: CommandKind.add,
    timestamp_ms: view.readUInt32LE(2) + view.readUInt32LE(6) * 2 ** 32,
    body: view.subarray(body_offset),
    body_offset,
    sequenced: version === SEQUENCED_ADD_VERSION,
    released,
  };
}

function numbersIn(view: Buffer): number[] {
  return Array.from({ length: view.readUInt32LE(ADD_HEADER_BYTES) }, (_, i) =>
    Number(view.readBigUInt64LE(RELEASE_HEADER_BYTES + i * RELEASE_NUMBER_BYTES)),
  );
}

function decodeCursors(view: Buffer): CursorsCommand {
  const updates: CursorUpdate[] = [];
  const version = view.readUInt8(1);
  for (let at = CURSORS_HEADER_BYTES; at < view.length; at += updateBytes(version)) {
    const update = {
      queue_id: view.readInt32LE(at),
      consumer_group: view.readUInt8(at + 4),
      prev: Number(view.readBigUInt64LE(at + 5)),
    };
    const marked = version === MARKED_CURSORS_VERSION;
    updates.push(marked ? { mark: decodeMark(view, at + CURSOR_UPDATE_BYTES), ...update } : update);
  }
  return { kind: CommandKind.cursors, updates };
}
