/**
 * The byte format of the replicated commands. Every command starts with `kind u8 | version u8`, and all integers are
 * little-endian. ADD and CURSORS are defined here; each feature defines its commands in its own command.ts.
 *
 *   ADD      kind 1 | version 1 | timestamp_ms u64 | the body of the Add request, unchanged
 *                   | version 2 | the same, but items are deduplicated by their sequence numbers (numbered/dedup/)
 *                   | version 3 | timestamp_ms u64 | count u32 | count x number u64 | an Add request that holds the
 *                                 delayed items with these numbers, which have become due (numbered/delayed/)
 *                   | version 4 | as version 2, with a deduplication quota for each queue (feature level 3)
 *   CURSORS  kind 2 | version 1 | count u32 | count x (queue_id i32, consumer_group u8, prev u64)
 *                   | version 2 | count u32 | count x (the same, and a 92-byte mark: numbered/reconciliation/mark_bytes.ts)
 *
 * A replica stops at an unknown kind or version, because skipping a command would make it diverge from the others.
 */
import { assert } from '../../../errors.js';
import { CATALOG_KIND } from '../../cluster/catalog/state/feature.js';
import { STORE_LIST_KIND } from '../../cluster/catalog/state/store_list.js';
import { LAST_MARK_KIND } from '../../features/restores/state/last_mark.js';
import { END_RESTORE_HOLD_KIND } from '../../features/restores/state/last_restore.js';
import { RELAY_KIND } from '../../features/restores/state/relay_table.js';
import { BURY_KIND, DROP_KIND } from '../../numbered/dead_letters/command.js';
import { DELAY_KIND } from '../../numbered/delayed/command.js';
import { FENCE_KIND } from '../../numbered/fences/command.js';
import { PROGRESS_KIND } from '../../numbered/progress/command.js';
import { AUDIT_KIND } from '../../numbered/reconciliation/command.js';
import type { DeliveryMark } from '../../numbered/reconciliation/consumer_ledger.js';
import { decodeMark, encodeMark, MARK_BYTES } from '../../numbered/reconciliation/mark_bytes.js';
import { REPLAY_KIND } from '../../numbered/replay/command.js';
import { PARTITION_KIND } from '../partitions/command_format.js';
import type { CommandFormat } from './command_format.js';
import type { CommandHandler } from './feature.js';
import type { FeatureStates } from './features.js';
import { FEATURES, type FeatureCommand } from './features.js';
import { MEMBER_LIST_KIND } from './member_list.js';

/**
 * Names for the `kind` of a decoded command. A new feature need not add its commands here, because they are dispatched
 * through the FEATURES table.
 */
export const CommandKind = {
  add: 1,
  cursors: 2,
  audit: AUDIT_KIND,
  replay: REPLAY_KIND,
  bury: BURY_KIND,
  drop: DROP_KIND,
  fence: FENCE_KIND,
  delay: DELAY_KIND,
  partition: PARTITION_KIND,
  catalog: CATALOG_KIND,
  progress: PROGRESS_KIND,
  member_list: MEMBER_LIST_KIND,
  store_list: STORE_LIST_KIND,
  end_restore_hold: END_RESTORE_HOLD_KIND,
  relay: RELAY_KIND,
  last_mark: LAST_MARK_KIND,
} as const;
const COMMAND_VERSION = 1;
const SEQUENCED_ADD_VERSION = 2;
const RELEASE_ADD_VERSION = 3;
const QUOTA_ADD_VERSION = 4;
const MARKED_CURSORS_VERSION = 2;
const ADD_HEADER_BYTES = 10;
const RELEASE_HEADER_BYTES = 14;
const RELEASE_NUMBER_BYTES = 8;
const CURSORS_HEADER_BYTES = 6;
const CURSOR_UPDATE_BYTES = 13;

/** Maximum number of updates in one CURSORS command (420 KiB). */
export const CURSOR_UPDATES_MAX = 4096;

/** A decoded ADD command, which appends the items of one Add request to a queue. */
export interface AddCommand {
  readonly kind: typeof CommandKind.add;
  /** The proposer's wall-clock time. */
  readonly timestamp_ms: number;
  /** A view of the Add request's bytes. */
  readonly body: Uint8Array;
  /** Offset of `body` in the command. */
  readonly body_offset: number;
  /** Whether duplicate items are skipped, based on their sequence numbers. */
  readonly sequenced: boolean;
  /** Whether the producer counts against its queue's quota, and is refused if its numbers were evicted. */
  readonly has_quota: boolean;
  /**
   * If the items are delayed items that became due, the number of each. An item that was already released is skipped.
   */
  readonly released: readonly number[] | null;
}

/** Records that a consumer group has acknowledged all items of a queue up to `prev`. */
export interface CursorUpdate {
  readonly queue_id: number;
  readonly consumer_group: number;
  readonly prev: number;
  /** The digest of the items delivered up to the acknowledged cursor, if reconciliation tracks them. */
  readonly mark?: DeliveryMark;
}

/** A decoded CURSORS command, which replicates acknowledgements for queues of one Paxos group. */
export interface CursorsCommand {
  readonly kind: typeof CommandKind.cursors;
  readonly updates: readonly CursorUpdate[];
}

/** Any decoded command. */
export type StoreCommand = AddCommand | CursorsCommand | FeatureCommand;

/** The handlers of all commands except ADD and CURSORS, by kind. */
export const FEATURE_HANDLERS: ReadonlyMap<number, CommandHandler<FeatureCommand, FeatureStates>> = new Map(
  Object.values(FEATURES)
    .flatMap(({ commands }): readonly CommandHandler<FeatureCommand, FeatureStates>[] => commands)
    .map((handler) => [handler.kind, handler]),
);

const ADD_FORMAT: CommandFormat<AddCommand> = {
  kind: CommandKind.add,
  versions: [COMMAND_VERSION, SEQUENCED_ADD_VERSION, RELEASE_ADD_VERSION, QUOTA_ADD_VERSION],
  validate: addError,
  decode: decodeAdd,
};

const CURSORS_FORMAT: CommandFormat<CursorsCommand> = {
  kind: CommandKind.cursors,
  versions: [COMMAND_VERSION, MARKED_CURSORS_VERSION],
  validate: cursorsError,
  decode: decodeCursors,
};

/** Encodes an ADD without copying the body. If `sequenced` is set, the body must contain valid sequence numbers. */
export function encodeAdd(timestamp_ms: number, body: Uint8Array, sequenced = false): Uint8Array[] {
  const header = Buffer.allocUnsafe(ADD_HEADER_BYTES);
  header.writeUInt8(CommandKind.add, 0);
  header.writeUInt8(sequenced ? QUOTA_ADD_VERSION : COMMAND_VERSION, 1);
  // Written as two halves to avoid allocating a bigint for every Add.
  header.writeUInt32LE(timestamp_ms % 2 ** 32, 2);
  header.writeUInt32LE(Math.floor(timestamp_ms / 2 ** 32), 6);
  return [header, body];
}

/** Encodes an ADD that releases delayed items. `body` must hold one item for each number. */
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

/** Encodes at most `CURSOR_UPDATES_MAX` updates. The marks are written only if every update has one. */
export function encodeCursors(updates: readonly CursorUpdate[]): Uint8Array[] {
  assert(updates.length <= CURSOR_UPDATES_MAX, 'the CURSORS command is within its entry limit');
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
  if (view.length < CURSORS_HEADER_BYTES) return 'the CURSORS command has a truncated header';
  const bytes_expected = CURSORS_HEADER_BYTES + view.readUInt32LE(2) * updateBytes(view.readUInt8(1));
  return view.length === bytes_expected ? null : 'the length of the CURSORS command does not match its count';
}

function updateBytes(version: number): number {
  return version === MARKED_CURSORS_VERSION ? CURSOR_UPDATE_BYTES + MARK_BYTES : CURSOR_UPDATE_BYTES;
}

function decodeAdd(view: Buffer): AddCommand {
  const version = view.readUInt8(1);
  const released = version === RELEASE_ADD_VERSION ? releasedNumbers(view) : null;
  const body_offset =
    released === null ? ADD_HEADER_BYTES : RELEASE_HEADER_BYTES + released.length * RELEASE_NUMBER_BYTES;
  return {
    kind: CommandKind.add,
    timestamp_ms: view.readUInt32LE(2) + view.readUInt32LE(6) * 2 ** 32,
    body: view.subarray(body_offset),
    body_offset,
    sequenced: version === SEQUENCED_ADD_VERSION || version === QUOTA_ADD_VERSION,
    has_quota: version === QUOTA_ADD_VERSION,
    released,
  };
}

function releasedNumbers(view: Buffer): number[] {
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
