/**
 * The binary encoding of messages between replicas (docs/internals/paxos.md). A message is a fixed header followed by
 * the fields of its type. Values are never copied: the encoder references them, and the decoder returns views into the
 * frame. All integers are little-endian.
 */
import { PhxError } from '../../errors.js';
import { type Ballot, ballotFrom } from '../core/ballot.js';
import type { AcceptedEntry, Message } from '../core/types.js';
import {
  decodeSnapshotMessage,
  encodeSnapshotMessage,
  isSnapshotMessage,
  type SnapshotMessage,
} from '../state_transfer/messages.js';

/** A Paxos message or a state transfer message. */
export type PeerMessage = Message | SnapshotMessage;

const SNAPSHOT = 'snapshot';
/** A type's index is its code on the wire, so the order must never change. */
const TYPES = [
  'pre_vote',
  'pre_vote_reply',
  'prepare',
  'promise',
  'accept',
  'accepted',
  'reject',
  'heartbeat',
  'heartbeat_reply',
  'fetch',
  'learn',
  'diverged',
  'release',
  'take_over',
  'removed',
  SNAPSHOT,
] as const satisfies readonly (Message['type'] | typeof SNAPSHOT)[];

/** A u64 field is written as two 32-bit words. Its value is always below 2^53. */
const WORD = 2 ** 32;

/** The header: u32 length of the rest of the message, u32 group, u16 from, u16 to, u8 type code and flag. */
const HEAD_BYTES = 13;
/** The flag in the type byte that carries `lacks_space`. */
const LACKS_SPACE = 0x80;
const ENTRY_HEAD_BYTES = 20;

/** The size of the shared buffers that hold encoded fields. */
const SLAB_BYTES = 16 * 1024;

/** A message within one Paxos group. `from` and `to` are member ids; `from` is 0 if the sender has no id yet. */
export interface GroupMessage {
  readonly group: number;
  readonly from: number;
  readonly to: number;
  readonly message: PeerMessage;
  /** Whether the sender's disk is too full for another log segment. */
  readonly lacks_space?: boolean;
}

/** Encodes a message as buffers that must be sent in order. */
export function encodeMessage(envelope: GroupMessage): Uint8Array[] {
  const { message } = envelope;
  if (isSnapshotMessage(message)) {
    const fields = new MessageWriter(envelope, TYPES.indexOf(SNAPSHOT));
    for (const part of encodeSnapshotMessage(message)) fields.bytes(part);
    return fields.finish();
  }
  const fields = new MessageWriter(envelope, TYPES.indexOf(message.type));
  switch (message.type) {
    case 'pre_vote':
      fields.u64(message.round).u64(message.chosen_through);
      break;
    case 'pre_vote_reply':
      fields
        .u64(message.round)
        .u64(message.granted ? 1 : 0)
        .u64(message.promised);
      break;
    case 'prepare':
      fields.u64(message.ballot).u64(message.chosen_through);
      break;
    case 'release':
    case 'take_over':
      fields.u64(message.ballot);
      break;
    case 'promise':
      fields.u64(message.ballot).u64(message.chosen_through).entries(message.entries);
      break;
    case 'accept':
      fields.u64(message.ballot).u64(message.instance).u64(message.chosen_through).bytes(message.value);
      break;
    case 'accepted':
      fields.u64(message.ballot).u64(message.instances.length);
      for (const instance of message.instances) fields.u64(instance);
      break;
    case 'reject':
      fields.u64(message.ballot).u64(message.promised);
      break;
    case 'heartbeat':
      fields
        .u64(message.ballot)
        .u64(message.chosen_through)
        .u64(message.applied_through)
        .f64(message.sent_at_ms)
        .f64(message.lease_ms);
      break;
    // In this message and in `diverged`, `chain` is the running checksum of all values up to `instance`.
    case 'heartbeat_reply':
      fields
        .u64(message.ballot)
        .f64(message.sent_at_ms)
        .u64(grantField(message))
        .u64(message.instance)
        .u64(message.chain);
      break;
    case 'fetch':
      fields.u64(message.from).u64(message.through);
      break;
    case 'learn':
      fields.entries(message.entries);
      break;
    case 'diverged':
      fields.u64(message.instance).u64(message.chain);
      break;
    case 'removed':
      break;
  }
  return fields.finish();
}

/** Decodes the messages in a frame's payload. Throws PROTOBUF_PARSE if one is malformed or truncated. */
export function decodeMessages(frame: Uint8Array): GroupMessage[] {
  const messages: GroupMessage[] = [];
  const reader = new Reader(frame);
  while (!reader.done) {
    const length = reader.u32();
    const end = reader.offset + length;
    const group = reader.u32();
    const from = reader.u16();
    const to = reader.u16();
    const type = reader.u8();
    const message = decodeFields(reader, type & ~LACKS_SPACE, end);
    if (reader.offset !== end) throw malformed('the length field does not match the content');
    messages.push(
      (type & LACKS_SPACE) === 0 ? { group, from, to, message } : { group, from, to, message, lacks_space: true },
    );
  }
  return messages;
}

function decodeFields(reader: Reader, type_code: number, end: number): PeerMessage {
  const type = TYPES[type_code];
  if (type === undefined) throw malformed(`unknown message type ${type_code}`);
  switch (type) {
    case 'pre_vote':
      return { type, round: reader.u64(), chosen_through: reader.u64() };
    case 'pre_vote_reply':
      return { type, round: reader.u64(), granted: reader.u64() === 1, promised: reader.ballot() };
    case 'prepare':
      return { type, ballot: reader.ballot(), chosen_through: reader.u64() };
    case 'release':
    case 'take_over':
      return { type, ballot: reader.ballot() };
    case 'promise':
      return { type, ballot: reader.ballot(), chosen_through: reader.u64(), entries: reader.entries(end) };
    case 'accept':
      return {
        type,
        ballot: reader.ballot(),
        instance: reader.u64(),
        chosen_through: reader.u64(),
        value: reader.bytesUntil(end),
      };
    case 'accepted': {
      const ballot = reader.ballot();
      const count = reader.u64();
      if (count * 8 !== end - reader.offset) throw malformed('the instance count does not match the length');
      const instances: number[] = [];
      for (let read = 0; read < count; read += 1) instances.push(reader.u64());
      return { type, ballot, instances };
    }
    case 'reject':
      return { type, ballot: reader.ballot(), promised: reader.ballot() };
    case 'heartbeat':
      return {
        type,
        ballot: reader.ballot(),
        chosen_through: reader.u64(),
        applied_through: reader.u64(),
        sent_at_ms: reader.f64(),
        lease_ms: reader.f64(),
      };
    case 'heartbeat_reply':
      return decodeHeartbeatReply(reader);
    case 'fetch':
      return { type, from: reader.u64(), through: reader.u64() };
    case 'learn':
      return { type, entries: reader.entries(end) };
    case 'diverged':
      return { type, instance: reader.u64(), chain: reader.u64() };
    case 'removed':
      return { type };
    case SNAPSHOT:
      return decodeSnapshotMessage(reader.bytesUntil(end));
  }
}

/**
 * Encodes a follower's answer to a lease request: 0 means refused, 1 granted as requested, and a larger number granted
 * for only that many milliseconds. A replica that supports only fixed leases treats every value but 1 as a refusal,
 * which is safe.
 */
function grantField({ granted, shortened_to_ms }: Message & { type: 'heartbeat_reply' }): number {
  if (!granted) return 0;
  if (shortened_to_ms === undefined) return 1;
  return shortened_to_ms > 1 ? shortened_to_ms : 0;
}

function decodeHeartbeatReply(reader: Reader): Message {
  const ballot = reader.ballot();
  const sent_at_ms = reader.f64();
  const grant = reader.u64();
  const instance = reader.u64();
  const chain = reader.u64();
  const reply = { type: 'heartbeat_reply', ballot, sent_at_ms, granted: grant > 0, instance, chain } as const;
  return grant > 1 ? { shortened_to_ms: grant, ...reply } : reply;
}

/** Writes one message into the shared slab. Call `finish` before creating the next writer. */
class MessageWriter {
  /** Many messages share this buffer, because an allocation per message would dominate the cost of a heartbeat. */
  static #slab = new DataView(new ArrayBuffer(SLAB_BYTES));
  static #free = 0;

  readonly #parts: Uint8Array[] = [];
  /** The slab offsets of the part that is being written. */
  #start = 0;
  #end = 0;
  #length = 0;
  readonly #head: DataView;
  readonly #head_at: number;

  constructor({ group, from, to, lacks_space = false }: GroupMessage, type: number) {
    this.#start = MessageWriter.#free;
    this.#end = this.#start;
    const at = this.#reserve(HEAD_BYTES);
    this.#head = MessageWriter.#slab;
    this.#head_at = at;
    this.#head.setUint32(at + 4, group, true);
    this.#head.setUint16(at + 8, from, true);
    this.#head.setUint16(at + 10, to, true);
    this.#head.setUint8(at + 12, lacks_space ? type | LACKS_SPACE : type);
  }

  u64(value: number): this {
    const at = this.#reserve(8);
    // Avoid BigInt, which allocates: a heartbeat has several u64 fields.
    MessageWriter.#slab.setUint32(at, value % WORD, true);
    MessageWriter.#slab.setUint32(at + 4, Math.floor(value / WORD), true);
    return this;
  }

  f64(value: number): this {
    const at = this.#reserve(8);
    MessageWriter.#slab.setFloat64(at, value, true);
    return this;
  }

  bytes(value: Uint8Array): this {
    this.#endPart();
    this.#parts.push(value);
    this.#length += value.length;
    return this;
  }

  entries(entries: readonly AcceptedEntry[]): void {
    for (const { instance, ballot, value } of entries) {
      this.u64(instance).u64(ballot);
      const at = this.#reserve(4);
      MessageWriter.#slab.setUint32(at, value.length, true);
      this.bytes(value);
    }
  }

  finish(): Uint8Array[] {
    this.#endPart();
    this.#head.setUint32(this.#head_at, this.#length - 4, true);
    return this.#parts;
  }

  /** Reserves `bytes` and returns their offset. May start a new slab, so read `#slab` only afterwards. */
  #reserve(bytes: number): number {
    if (this.#end + bytes > SLAB_BYTES) {
      this.#endPart();
      MessageWriter.#slab = new DataView(new ArrayBuffer(SLAB_BYTES));
      this.#start = 0;
      this.#end = 0;
    }
    const at = this.#end;
    this.#end += bytes;
    return at;
  }

  /** Ends the part that is being written. */
  #endPart(): void {
    const bytes = this.#end - this.#start;
    if (bytes > 0) this.#parts.push(new Uint8Array(MessageWriter.#slab.buffer, this.#start, bytes));
    this.#length += bytes;
    this.#start = this.#end;
    MessageWriter.#free = this.#end;
  }
}

/** Reads fields with bounds checks. */
class Reader {
  offset = 0;
  readonly #bytes: Uint8Array;
  readonly #view: DataView;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  get done(): boolean {
    return this.offset === this.#bytes.length;
  }

  u8(): number {
    return this.#view.getUint8(this.#advance(1));
  }

  u16(): number {
    return this.#view.getUint16(this.#advance(2), true);
  }

  u32(): number {
    return this.#view.getUint32(this.#advance(4), true);
  }

  u64(): number {
    const offset = this.#advance(8);
    const high = this.#view.getUint32(offset + 4, true);
    if (high >= 0x200000) throw malformed('a number exceeds 2^53');
    return high * 2 ** 32 + this.#view.getUint32(offset, true);
  }

  f64(): number {
    return this.#view.getFloat64(this.#advance(8), true);
  }

  ballot(): Ballot {
    return ballotFrom(this.u64());
  }

  bytesUntil(end: number): Uint8Array {
    const start = this.#advance(end - this.offset);
    return this.#bytes.subarray(start, end);
  }

  entries(end: number): AcceptedEntry[] {
    const entries: AcceptedEntry[] = [];
    while (this.offset < end) {
      if (end - this.offset < ENTRY_HEAD_BYTES) throw malformed('truncated entry');
      const instance = this.u64();
      const ballot = this.ballot();
      const length = this.u32();
      entries.push({ instance, ballot, value: this.bytesUntil(this.offset + length) });
    }
    return entries;
  }

  #advance(bytes: number): number {
    const start = this.offset;
    if (bytes < 0 || start + bytes > this.#bytes.length) throw malformed('truncated message');
    this.offset = start + bytes;
    return start;
  }
}

function malformed(problem: string): PhxError {
  return new PhxError('PROTOBUF_PARSE', `malformed peer message: ${problem}`);
}
