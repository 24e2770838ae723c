/**
 * The messages of the client protocol as plain objects, and their bytes. Fields of type uint64 are `bigint`.
 *
 * A decoded message has all its scalar and repeated fields, with the default where the sender left one out; a
 * sub-message that was left out is undefined. An encoded message has exactly the fields that were given, zeros too.
 */

import Long from 'long';
import protobuf from 'protobufjs/minimal.js';
import { google, phxqueue, phxqueue_phxrpc } from '#proto';
import { PhxError } from '../errors.js';
import { readGetResponse } from './get_response.js';
import type { MessageName, Messages } from './message_names.js';
import type { Init } from './message_types.js';
import { WireReader } from './wire_reader.js';

export type * from './message_names.js';
export type * from './message_types.js';

/** Values of `GetRequest.session_state`: how the sender's previous Get ended, or that this Get is its last one. */
export const SessionState = { JOINING: 0, SERVING: 1, STANDBY: 2, LEAVING: 3 } as const;

/** The codec of a message in the generated code. */
interface Generated {
  encode(message: object): { finish(): Uint8Array };
  decode(source: Uint8Array | protobuf.Reader): object;
}

const comm = phxqueue.comm.proto;
const { store } = phxqueue_phxrpc;

const generated: Record<MessageName, Generated> = {
  Addr: comm.Addr,
  Cookie: comm.Cookie,
  Cookies: comm.Cookies,
  Meta: comm.Meta,
  QItem: comm.QItem,
  ConsumerContext: comm.ConsumerContext,
  SequenceRun: comm.SequenceRun,
  CursorRun: comm.CursorRun,
  DelayedItem: comm.DelayedItem,
  AddRequest: comm.AddRequest,
  AddResponse: comm.AddResponse,
  HandledReport: comm.HandledReport,
  GetRequest: comm.GetRequest,
  Crash: comm.Crash,
  Session: comm.Session,
  GetResponse: comm.GetResponse,
  TakeTokensRequest: comm.TakeTokensRequest,
  TakeTokensResponse: comm.TakeTokensResponse,
  AddrScale: comm.AddrScale,
  GroupQueue: comm.GroupQueue,
  TakeOverRequest: comm.TakeOverRequest,
  TakeOverResponse: comm.TakeOverResponse,
  LoadInfo: comm.LoadInfo,
  GetAddrScaleRequest: comm.GetAddrScaleRequest,
  GetAddrScaleResponse: comm.GetAddrScaleResponse,
  StringInfo: comm.StringInfo,
  StringKeyInfo: comm.StringKeyInfo,
  LockInfo: comm.LockInfo,
  GetStringRequest: comm.GetStringRequest,
  GetStringResponse: comm.GetStringResponse,
  SetStringRequest: comm.SetStringRequest,
  SetStringResponse: comm.SetStringResponse,
  DeleteStringRequest: comm.DeleteStringRequest,
  DeleteStringResponse: comm.DeleteStringResponse,
  GetLockInfoRequest: comm.GetLockInfoRequest,
  GetLockInfoResponse: comm.GetLockInfoResponse,
  AcquireLockRequest: comm.AcquireLockRequest,
  AcquireLockResponse: comm.AcquireLockResponse,
  AddManyRequest: store.AddManyRequest,
  PartAnswer: store.PartAnswer,
  ManyResponse: store.ManyResponse,
  GetManyRequest: store.GetManyRequest,
  MembersRequest: store.MembersRequest,
  Member: store.Member,
  GroupMembers: store.GroupMembers,
  MembersResponse: store.MembersResponse,
  StatusRequest: store.StatusRequest,
  StatusResponse: store.StatusResponse,
  HandOverRequest: store.HandOverRequest,
  HandOverResponse: store.HandOverResponse,
  DeadLetter: store.DeadLetter,
  BuryRequest: store.BuryRequest,
  BuryResponse: store.BuryResponse,
  DeadLettersRequest: store.DeadLettersRequest,
  DeadLettersResponse: store.DeadLettersResponse,
  DropDeadLetterRequest: store.DropDeadLetterRequest,
  DropDeadLetterResponse: store.DropDeadLetterResponse,
  StringValue: google.protobuf.StringValue,
};

/** Fields whose value is the same object here and in the generated code. */
type Same = 'same';
/** Fields of type uint64. */
type U64 = 'u64';
/** Sub-messages: one, or a list of them. */
type Sub = { readonly one: MessageName } | { readonly list: MessageName };
type Kind<Value> = [Value] extends [bigint]
  ? U64
  : [Value] extends [number | string | boolean | Uint8Array | number[] | Uint8Array[]]
    ? Same
    : Sub;
type Shapes = {
  readonly [Name in MessageName]: { readonly [Field in keyof Messages[Name]]: Kind<Messages[Name][Field]> };
};

const addr = { one: 'Addr' } as const;
const redirect = { redirect_addr: addr } as const;
const lock_request = { topic_id: 'same', lock_id: 'same', master_addr: addr } as const;
const lock_write = { ...lock_request, exact: 'same' } as const;
const destination = { topic_id: 'same', store_id: 'same', queue_id: 'same' } as const;

const shapes: Shapes = {
  Addr: { ip: 'same', port: 'same', paxos_port: 'same' },
  Cookie: { key: 'same', val: 'same' },
  Cookies: { cookies: { list: 'Cookie' } },
  Meta: {
    topic_id: 'same',
    handle_id: 'same',
    uin: 'u64',
    consumer_group_ids: 'u64',
    pub_id: 'same',
    hash: 'u64',
    atime: 'u64',
    atime_ms: 'same',
    client_id: 'same',
    user_cookies: { one: 'Cookies' },
  },
  QItem: {
    buffer: 'same',
    buffer_type: 'same',
    consumer_group_ids: 'u64',
    pub_id: 'same',
    atime: 'u64',
    atime_ms: 'same',
    count: 'same',
    sys_cookies: { one: 'Cookies' },
    cursor_id: 'u64',
    meta: { one: 'Meta' },
  },
  ConsumerContext: { ...destination, consumer_group_id: 'same', prev_cursor_id: 'u64', next_cursor_id: 'u64' },
  SequenceRun: { first: 'u64', items: 'same' },
  CursorRun: { first_cursor_id: 'u64', items: 'same' },
  DelayedItem: { item: 'same', deliver_at_ms: 'u64', delay_ms: 'u64', sequence: 'u64' },
  AddRequest: {
    ...destination,
    items: { list: 'QItem' },
    master_addr: addr,
    producer_id: 'u64',
    sequence_runs: { list: 'SequenceRun' },
    settled_below: 'u64',
    delayed_items: { list: 'DelayedItem' },
  },
  AddResponse: {
    cursor_id: 'u64',
    ...redirect,
    cursor_runs: { list: 'CursorRun' },
    sequenced: 'same',
    delayed_items: 'same',
  },
  HandledReport: {
    from_cursor_id: 'u64',
    handled: 'same',
    retried: 'same',
    dead_lettered: 'same',
    dropped: 'same',
  },
  GetRequest: {
    ...destination,
    limit: 'same',
    atime: 'u64',
    consumer_group_id: 'same',
    atime_ms: 'same',
    prev_cursor_id: 'u64',
    next_cursor_id: 'u64',
    random: 'same',
    master_addr: addr,
    wait_ms: 'same',
    durable: 'same',
    stale: 'same',
    handled_report: { one: 'HandledReport' },
    fence_token: 'u64',
    taken_over_by: 'same',
    process_id: 'u64',
    session_state: 'same',
    isolated_cursor_id: 'u64',
    delay_ms: 'u64',
  },
  Crash: { cursor_id: 'u64', isolated: 'same' },
  Session: { standby: 'same', lag_ms: 'u64', crashes: { list: 'Crash' } },
  GetResponse: {
    items: { list: 'QItem' },
    prev_cursor_id: 'u64',
    next_cursor_id: 'u64',
    ...redirect,
    session: { one: 'Session' },
  },
  TakeTokensRequest: {
    ...destination,
    consumer_group_id: 'same',
    pub_id: 'same',
    queue_info_id: 'same',
    handle_id: 'same',
    limit_per_min: 'same',
    wanted: 'same',
    master_addr: addr,
  },
  TakeTokensResponse: { granted: 'same', wait_ms: 'same', ...redirect },
  AddrScale: { addr, scale: 'same' },
  GroupQueue: { queue_id: 'same', consumer_group_id: 'same' },
  TakeOverRequest: {
    topic_id: 'same',
    store_id: 'same',
    consumer: { one: 'AddrScale' },
    consumer_group_ids: 'same',
    taken_over: { list: 'GroupQueue' },
  },
  TakeOverResponse: { taken_over: { list: 'GroupQueue' }, given_back: { list: 'GroupQueue' } },
  LoadInfo: { cpu: 'same', proc_used_ratio: 'same' },
  GetAddrScaleRequest: { topic_id: 'same', addr, load_info: { one: 'LoadInfo' }, master_addr: addr },
  GetAddrScaleResponse: { addr_scales: { list: 'AddrScale' }, ...redirect },
  StringInfo: { key: 'same', version: 'u64', value: 'same', lease_time_ms: 'u64' },
  StringKeyInfo: { key: 'same', version: 'u64' },
  LockInfo: { lock_key: 'same', version: 'u64', client_id: 'same', lease_time_ms: 'u64' },
  GetStringRequest: { ...lock_request, key: 'same' },
  GetStringResponse: { string_info: { one: 'StringInfo' }, ...redirect },
  SetStringRequest: { ...lock_write, string_info: { one: 'StringInfo' } },
  SetStringResponse: { ...redirect, version: 'u64' },
  DeleteStringRequest: { ...lock_write, string_key_info: { one: 'StringKeyInfo' } },
  DeleteStringResponse: redirect,
  GetLockInfoRequest: { ...lock_request, lock_key: 'same' },
  GetLockInfoResponse: { lock_info: { one: 'LockInfo' }, ...redirect },
  AcquireLockRequest: { ...lock_write, lock_info: { one: 'LockInfo' } },
  AcquireLockResponse: { ...redirect, version: 'u64' },
  AddManyRequest: { adds: 'same' },
  PartAnswer: { result: 'same', response: 'same' },
  ManyResponse: { answers: { list: 'PartAnswer' } },
  GetManyRequest: { gets: 'same' },
  MembersRequest: { topic_id: 'same', store_id: 'same', wanted: 'same', place: 'same' },
  Member: { member_id: 'same', place: 'same', votes: 'same', birth: 'same', host: 'same', paxos_port: 'same' },
  GroupMembers: {
    group_id: 'same',
    master: 'same',
    chosen_at: 'u64',
    members: { list: 'Member' },
    outcome: 'same',
    detail: 'same',
  },
  MembersResponse: {
    place: 'same',
    places: 'same',
    votes: 'same',
    obstacle: 'same',
    mismatch: 'same',
    groups: { list: 'GroupMembers' },
    joining: 'same',
  },
  StatusRequest: { topic_id: 'same', store_id: 'same' },
  StatusResponse: { json: 'same' },
  HandOverRequest: { topic_id: 'same', store_id: 'same', group_ids: 'same', place: 'same' },
  HandOverResponse: { handed_over: 'same', failed: 'same' },
  DeadLetter: {
    letter_id: 'u64',
    queue_id: 'same',
    cursor_id: 'u64',
    consumer_group_id: 'same',
    pub_id: 'same',
    attempts: 'same',
    time_ms: 'u64',
    reason: 'same',
    item: 'same',
  },
  BuryRequest: { topic_id: 'same', store_id: 'same', letters: { list: 'DeadLetter' } },
  BuryResponse: redirect,
  DeadLettersRequest: {
    topic_id: 'same',
    store_id: 'same',
    letter_id: 'u64',
    limit: 'same',
    after_letter_id: 'u64',
    consumer_group_id: 'same',
    pub_id: 'same',
  },
  DeadLettersResponse: { letters: { list: 'DeadLetter' }, groups_led: 'same', groups: 'same', led_group_ids: 'same' },
  DropDeadLetterRequest: { topic_id: 'same', store_id: 'same', letter_id: 'u64' },
  DropDeadLetterResponse: { dropped: 'same', ...redirect },
  StringValue: { value: 'same' },
};

/** The table above, ready to be walked. */
const fields_of = new Map<MessageName, readonly (readonly [string, Same | U64 | Sub])[]>(
  // The keys of `shapes` are exactly the message names; Object.entries forgets that.
  Object.entries(shapes).map(([name, shape]) => [name as MessageName, Object.entries(shape)]),
);

/**
 * Decodes a message. Its byte fields are views into `bytes`. Throws PhxError PROTOBUF_PARSE if `bytes` are not such a
 * message; unknown fields are skipped.
 */
export function decode<Name extends MessageName>(name: Name, bytes: Uint8Array): Messages[Name] {
  try {
    const message =
      name === 'GetResponse' ? readGetResponse(bytes) : fromGenerated(name, generated[name].decode(readerOf(bytes)));
    return message as unknown as Messages[Name];
  } catch (cause) {
    throw new PhxError('PROTOBUF_PARSE', `${bytes.length} bytes are not a ${name}`, { cause });
  }
}

/** Encodes a message: the fields that are given and not undefined, in the order of their numbers. */
export function encode<Name extends MessageName>(name: Name, message: Init<Messages[Name]>): Uint8Array {
  return generated[name].encode(toGenerated(name, message as object)).finish();
}

/** An application may turn off the Long support of the shared protobufjs, which then rounds 64-bit fields to numbers. */
function readerOf(bytes: Uint8Array): protobuf.Reader {
  const reader = protobuf.Reader.create(bytes);
  if (!protobuf.util.Long) reader.uint64 = readUint64;
  return reader;
}

function readUint64(this: protobuf.Reader): Long {
  const wire = new WireReader(this.buf, this.pos, this.len);
  wire.varint();
  this.pos = wire.pos;
  return new Long(wire.low, wire.high, true);
}

function fromGenerated(name: MessageName, message: object): Record<string, unknown> {
  const source = message as Record<string, unknown>;
  const target: Record<string, unknown> = {};
  for (const [field, kind] of fields_of.get(name) ?? []) {
    const value = source[field];
    if (kind === 'same') target[field] = value;
    else if (kind === 'u64') target[field] = toBigint(value as Long | number);
    else if ('one' in kind) target[field] = value == null ? undefined : fromGenerated(kind.one, value as object);
    else target[field] = (value as object[]).map((element) => fromGenerated(kind.list, element));
  }
  return target;
}

function toGenerated(name: MessageName, message: object): object {
  const source = message as Record<string, unknown>;
  const target: Record<string, unknown> = {};
  for (const [field, kind] of fields_of.get(name) ?? []) {
    const value = source[field];
    if (value === undefined) continue;
    if (kind === 'same') target[field] = value;
    else if (kind === 'u64') target[field] = toLong(value as bigint);
    else if ('one' in kind) target[field] = toGenerated(kind.one, value as object);
    else target[field] = (value as object[]).map((element) => toGenerated(kind.list, element));
  }
  return target;
}

const u64_max = 0xffff_ffff_ffff_ffffn;

function toBigint(value: Long | number): bigint {
  // Without Long support a field's default is a number, and 2^64 - 1 is rounded up.
  if (typeof value === 'number') return value >= 2 ** 64 ? u64_max : BigInt(value);
  const { low, high } = value;
  if (high === 0) return BigInt(low >>> 0);
  if (high === -1 && low === -1) return u64_max;
  return (BigInt(high >>> 0) << 32n) | BigInt(low >>> 0);
}

function toLong(value: bigint): Long {
  return new Long(Number(BigInt.asIntN(32, value)), Number(BigInt.asIntN(32, value >> 32n)), true);
}
