import type { SectionReader, SectionWriter } from '../../shared/sections.js';

/** The place of some bytes in the log of a Paxos group. */
export interface RecordLocation {
  readonly instance: number;
  /** Byte offset in the value that Paxos chose for the instance. */
  readonly offset: number;
  readonly length: number;
  readonly checksum: number;
}

/** What the replicated state holds for a message. The message itself, called its record, stays in the log. */
export interface MessageRef extends RecordLocation {
  /** Orders the references of a partition. A message gets a new position when it becomes due, dies or is redriven. */
  readonly position: number;
  /** The number of the message in its partition, which never changes. */
  readonly id: number;
  /** 0 if the message has no key. */
  readonly key_hash: number;
  /** By the wall clock: when the message became ready or a dead letter, or when a delayed message is due. */
  readonly time_ms: number;
  /** The number of deliveries that count against `max_attempts`. */
  readonly attempts: number;
  /** The message's tenant and priority (../lanes/lane.ts). Most messages have 0, so tables store it apart from the rest. */
  readonly lane: number;
  /** The hash of the message's kind, if it has one. Tables store it like the lane, but unsettled rows leave it out. */
  readonly kind_hash?: number;
}

/** Size of an encoded {@link MessageRef}, without its lane and its kind. */
export const REF_BYTES = 56;

/** The byte offset of each field of an encoded {@link MessageRef}. The first five are f64, and the rest 32-bit. */
export const RefField = {
  position: 0,
  id: 8,
  key_hash: 16,
  time_ms: 24,
  instance: 32,
  offset: 40,
  length: 44,
  checksum: 48,
  attempts: 52,
} as const;

/** Encodes a reference at byte `at`. */
export function writeRef(view: DataView, at: number, ref: MessageRef): void {
  view.setFloat64(at + RefField.position, ref.position, true);
  view.setFloat64(at + RefField.id, ref.id, true);
  view.setFloat64(at + RefField.key_hash, ref.key_hash, true);
  view.setFloat64(at + RefField.time_ms, ref.time_ms, true);
  view.setFloat64(at + RefField.instance, ref.instance, true);
  view.setUint32(at + RefField.offset, ref.offset, true);
  view.setUint32(at + RefField.length, ref.length, true);
  view.setInt32(at + RefField.checksum, ref.checksum, true);
  view.setUint32(at + RefField.attempts, ref.attempts, true);
}

/** Decodes the reference at byte `at`. */
export function readRef(view: DataView, at: number, lane: number): MessageRef {
  return {
    position: view.getFloat64(at + RefField.position, true),
    id: view.getFloat64(at + RefField.id, true),
    key_hash: view.getFloat64(at + RefField.key_hash, true),
    time_ms: view.getFloat64(at + RefField.time_ms, true),
    instance: view.getFloat64(at + RefField.instance, true),
    offset: view.getUint32(at + RefField.offset, true),
    length: view.getUint32(at + RefField.length, true),
    checksum: view.getInt32(at + RefField.checksum, true),
    attempts: view.getUint32(at + RefField.attempts, true),
    lane,
  };
}

/** Returns a reference to the same record with another position, time and attempt count. */
export function movedRef(ref: MessageRef, position: number, time_ms: number, attempts = 0): MessageRef {
  const { id, key_hash, instance, offset, length, checksum, lane } = ref;
  return withKind(
    { position, id, key_hash, time_ms, instance, offset, length, checksum, attempts, lane },
    ref.kind_hash,
  );
}

/** Returns a reference with the hash of a kind, or the given one if the hash is 0. */
export function withKind(ref: MessageRef, kind_hash = 0): MessageRef {
  if (kind_hash === 0) return ref;
  const { position, id, key_hash, time_ms, instance, offset, length, checksum, attempts, lane } = ref;
  return { position, id, key_hash, time_ms, instance, offset, length, checksum, attempts, lane, kind_hash };
}

/** The count, size and digest of a set of messages. The digest is a sum, so it does not depend on their order. */
export class MessageSum {
  count = 0;
  bytes = 0;
  digest = 0;

  /** Adds a message, or removes it if `sign` is -1. */
  add({ id, length, checksum }: MessageRef, sign: 1 | -1 = 1): void {
    this.#add(id, length, checksum, sign);
  }

  /** Adds the reference that is encoded at byte `at`. */
  addEncoded(view: DataView, at: number): void {
    const id = view.getFloat64(at + RefField.id, true);
    this.#add(id, view.getUint32(at + RefField.length, true), view.getInt32(at + RefField.checksum, true), 1);
  }

  #add(id: number, length: number, checksum: number, sign: 1 | -1): void {
    const mixed = Math.imul(checksum ^ Math.imul(id | 0, 0x9e37_79b1), 0x85eb_ca6b);
    this.count += sign;
    this.bytes += sign * length;
    this.digest = (this.digest + sign * (mixed ^ (mixed >>> 15))) | 0;
  }

  /** Adds another set, or removes it if `sign` is -1. */
  merge({ count, bytes, digest }: MessageSum, sign: 1 | -1 = 1): this {
    this.count += sign * count;
    this.bytes += sign * bytes;
    this.digest = (this.digest + sign * digest) | 0;
    return this;
  }

  encode(writer: SectionWriter): void {
    writer.reserve(20);
    writer.u64(this.count).u64(this.bytes).i32(this.digest);
  }

  decode(reader: SectionReader): void {
    this.count = reader.u64();
    this.bytes = reader.u64();
    this.digest = reader.i32();
  }
}

/**
 * Messages of lane 0 with consecutive positions. A send, a lease or an ack updates each bitmap, sum and counter once for
 * a whole run, and leaves exactly the state that the same messages would leave one at a time.
 */
export class MessageRun {
  readonly refs: MessageRef[] = [];
  readonly sum = new MessageSum();
  /** The messages that have a key. */
  readonly keyed: MessageRef[] = [];
  /** The first and the last position. Both are 0 while the run is empty. */
  first = 0;
  last = 0;

  /** Whether a message may be added next. */
  continuesWith({ position, lane }: MessageRef): boolean {
    return lane === 0 && (this.last === 0 || position === this.last + 1);
  }

  add(ref: MessageRef): void {
    this.refs.push(ref);
    if (ref.key_hash !== 0) this.keyed.push(ref);
    this.sum.add(ref);
    this.first ||= ref.position;
    this.last = ref.position;
  }
}
