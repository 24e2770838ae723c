import { lowerBound } from '../../../common/binary_search.js';
import { BloomFilter } from '../collections/bloom_filter.js';
import { type MessageRef, MessageSum, REF_BYTES, RefField, readRef, withKind, writeRef } from './message_ref.js';

const CAPACITY_MIN = 4;
/** Maximum number of references in a chunk. Removing one from the middle moves others of its chunk. */
export const CHUNK_REFS_MAX = 2_048;
/** The size of a reference's lane. */
export const LANE_BYTES = 8;
/** The size of the hash of a reference's kind. */
export const KIND_BYTES = 4;
/** The indexes of a reference's two links, which ../lanes/key_chains.ts sets. */
export const Link = { previous: 0, next: 1 } as const;
const LINKS = 2;
const ZEROS = new Uint8Array(CHUNK_REFS_MAX * LANE_BYTES);

/**
 * A run of consecutive references of a `MessageTable`, encoded in one buffer. Indexes count from its first one. Lanes,
 * kinds and links have a buffer each, which exists only while one of them is not 0.
 */
export class RefChunk {
  readonly sum = new MessageSum();
  /** All ids of the chunk lie within these bounds. */
  id_min = Number.POSITIVE_INFINITY;
  id_max = 0;
  /** Built by the first search in a chunk whose ids are scattered, and dropped when the chunk gets new buffers. */
  #id_filter: BloomFilter | null = null;
  /** Whether each reference has a higher id than the one before it. Only delays and redrives end that. */
  #ids_ascend = true;
  #refs: DataView;
  #lanes: DataView | null = null;
  #kinds: DataView | null = null;
  /** The distance from each reference to its linked ones. It becomes a Float64Array once one needs more than 32 bits. */
  #links: Int32Array | Float64Array | null = null;
  /** The number of links that are not 0. */
  #link_count = 0;
  /** The row of the buffers that holds the first reference. */
  #start = 0;
  #capacity: number;
  /** Whether a snapshot refers to the references, lanes and kinds, which must then be copied before they change. */
  #is_in_snapshot = false;
  /** The cached result of `first_instance`. */
  #first_instance: number | null = Number.POSITIVE_INFINITY;
  /** The highest instance, while `#first_instance` is not null. */
  #last_instance = 0;

  constructor(capacity = CAPACITY_MIN) {
    this.#capacity = capacity;
    this.#refs = new DataView(new ArrayBuffer(capacity * REF_BYTES));
  }

  /** Builds a chunk from a copy of encoded references. Each other column is empty, or has a value for each. */
  static decode(refs: Uint8Array, lanes: Uint8Array, kinds: Uint8Array = ZEROS): RefChunk {
    const chunk = new RefChunk(refs.length / REF_BYTES);
    new Uint8Array(chunk.#refs.buffer).set(refs);
    chunk.#lanes = copyUnlessZero(lanes);
    chunk.#kinds = copyUnlessZero(kinds);
    for (let index = 0; index < chunk.#capacity; index += 1) {
      chunk.sum.addEncoded(chunk.#refs, index * REF_BYTES);
      chunk.#noteId(index);
      chunk.#noteInstance(chunk.field(index, RefField.instance));
    }
    return chunk;
  }

  get count(): number {
    return this.sum.count;
  }

  /** The size of the chunk's buffers. */
  get memory_bytes(): number {
    const optional = (this.#lanes?.byteLength ?? 0) + (this.#links?.byteLength ?? 0) + (this.#id_filter?.bytes ?? 0);
    return this.#refs.byteLength + (this.#kinds?.byteLength ?? 0) + optional;
  }

  /** The lowest instance that the chunk refers to. */
  get first_instance(): number {
    if (this.#first_instance === null) {
      this.#first_instance = Number.POSITIVE_INFINITY;
      this.#last_instance = 0;
      for (let index = 0; index < this.count; index += 1) this.#noteInstance(this.field(index, RefField.instance));
    }
    return this.#first_instance;
  }

  /** Returns false if no reference has an instance from `from` to below `end`. */
  mayHaveInstances(from: number, end: number): boolean {
    return this.first_instance < end && this.#last_instance >= from;
  }

  /** The index of the first reference from `from` on that has this id, or -1. */
  indexOfId(id: number, from = 0): number {
    if (id < this.id_min || id > this.id_max) return -1;
    if (this.#ids_ascend) {
      const index = lowerBound(from, this.count, (at) => this.field(at, RefField.id) < id);
      return index < this.count && this.field(index, RefField.id) === id ? index : -1;
    }
    if (!this.#mayHaveId(id)) return -1;
    for (let index = from; index < this.count; index += 1) if (this.field(index, RefField.id) === id) return index;
    return -1;
  }

  /** The index of a position if the chunk has no gap before it, which is usual. Otherwise -1. */
  guessIndex(position: number): number {
    const index = position - this.field(0, RefField.position);
    if (index < 0 || index >= this.count) return -1;
    // A difference of two doubles is a double, with which all later address arithmetic would be slower.
    return this.field(index | 0, RefField.position) === position ? index | 0 : -1;
  }

  at(index: number): MessageRef {
    return withKind(readRef(this.#refs, (this.#start + index) * REF_BYTES, this.lane(index)), this.kindHash(index));
  }

  /** Adds a reference to a sum, without decoding it. */
  addTo(sum: MessageSum, index: number): void {
    sum.addEncoded(this.#refs, (this.#start + index) * REF_BYTES);
  }

  /** Reads one of the f64 fields of a reference. */
  field(index: number, field: number): number {
    return this.#refs.getFloat64((this.#start + index) * REF_BYTES + field, true);
  }

  lane(index: number): number {
    return this.#lanes === null ? 0 : this.#lanes.getFloat64((this.#start + index) * LANE_BYTES, true);
  }

  kindHash(index: number): number {
    return this.#kinds === null ? 0 : this.#kinds.getInt32((this.#start + index) * KIND_BYTES, true);
  }

  link(index: number, link: number): number {
    const distance = this.#links?.[(this.#start + index) * LINKS + link] ?? 0;
    return distance === 0 ? 0 : this.field(index, RefField.position) + distance;
  }

  /** `position` is that of another reference, or 0 for none. */
  setLink(index: number, link: number, position: number): void {
    const at = (this.#start + index) * LINKS + link;
    const before = this.#links?.[at] ?? 0;
    const distance = position === 0 ? 0 : position - this.field(index, RefField.position);
    if (before === distance) return;
    this.#links ??= new Int32Array(this.#capacity * LINKS);
    if (distance !== (distance | 0) && this.#links instanceof Int32Array) this.#links = new Float64Array(this.#links);
    this.#links[at] = distance;
    this.#link_count += Number(distance !== 0) - Number(before !== 0);
    // A chunk that still grows would soon need the buffer again.
    if (this.#start + this.count === CHUNK_REFS_MAX) this.#dropUnusedLinks();
  }

  /** Adds a reference at an index. The chunk must not be full. */
  insert(index: number, ref: MessageRef): void {
    const { count } = this;
    this.#openRow(index);
    const row = this.#start + index;
    writeRef(this.#refs, row * REF_BYTES, ref);
    if (ref.lane !== 0) this.#lanes ??= new DataView(new ArrayBuffer(this.#capacity * LANE_BYTES));
    this.#lanes?.setFloat64(row * LANE_BYTES, ref.lane, true);
    if (ref.kind_hash) this.#kinds ??= new DataView(new ArrayBuffer(this.#capacity * KIND_BYTES));
    this.#kinds?.setInt32(row * KIND_BYTES, ref.kind_hash ?? 0, true);
    if (this.#links !== null) this.#links[row * LINKS + Link.previous] = this.#links[row * LINKS + Link.next] = 0;
    this.sum.add(ref);
    this.#noteId(index);
    this.#noteInstance(ref.instance);
    if (count + 1 === CHUNK_REFS_MAX) this.#dropUnusedLinks();
  }

  /** Removes a reference, and returns it. */
  remove(index: number): MessageRef {
    const ref = this.at(index);
    this.setLink(index, Link.previous, 0);
    this.setLink(index, Link.next, 0);
    if (index > 0 && this.#is_in_snapshot) this.#reallocate(this.count);
    const later = this.count - 1 - index;
    if (index > later) this.#moveRows(this.#start + index + 1, this.#start + index, later);
    else {
      if (index > 0) this.#moveRows(this.#start, this.#start + 1, index);
      this.#start += 1;
    }
    this.sum.add(ref, -1);
    this.#first_instance = null;
    if (this.count >= CAPACITY_MIN && 4 * this.count < this.#capacity) this.#reallocate(2 * this.count);
    return ref;
  }

  /** Moves the references from an index on, with their links, to the end of another chunk. */
  moveTo(other: RefChunk, first: number): void {
    for (let index = first; index < this.count; index += 1) {
      other.insert(other.count, this.at(index));
      for (const link of [Link.previous, Link.next]) other.setLink(other.count - 1, link, this.link(index, link));
    }
    while (this.count > first) this.remove(this.count - 1);
  }

  /** Points a reference to a copy of its record. */
  relocate(index: number, instance: number, offset: number): void {
    if (this.#is_in_snapshot) this.#reallocate(this.count);
    const at = (this.#start + index) * REF_BYTES;
    this.#refs.setFloat64(at + RefField.instance, instance, true);
    this.#refs.setUint32(at + RefField.offset, offset, true);
    this.#first_instance = null;
  }

  setTime(index: number, time_ms: number): void {
    if (this.#is_in_snapshot) this.#reallocate(this.count);
    this.#refs.setFloat64((this.#start + index) * REF_BYTES + RefField.time_ms, time_ms, true);
  }

  /** Returns the encoded references to a caller that changes their instances and offsets at once. */
  editLocations(): DataView {
    if (this.#is_in_snapshot) this.#reallocate(this.count);
    this.#first_instance = null;
    return new DataView(this.#refs.buffer, this.#start * REF_BYTES, this.count * REF_BYTES);
  }

  /** Whether a reference may have a lane. */
  get has_lanes(): boolean {
    return this.#lanes !== null;
  }

  /** Whether a reference may have a key or a lane. */
  get has_keys_or_lanes(): boolean {
    const refs = this.#refs;
    const end = (this.#start + this.count) * REF_BYTES;
    for (let at = this.#start * REF_BYTES + RefField.key_hash; at < end; at += REF_BYTES)
      if (refs.getFloat64(at, true) !== 0) return true;
    return this.#lanes !== null;
  }

  /** Returns the encoded references without copying them. Later changes to the chunk do not affect the result. */
  refsForSnapshot(): Uint8Array {
    return this.#forSnapshot(this.#refs, REF_BYTES);
  }

  /** Like `refsForSnapshot`, for the lanes. */
  lanesForSnapshot(): Uint8Array {
    return this.#forSnapshot(this.#lanes, LANE_BYTES);
  }

  /** Like `refsForSnapshot`, for the kinds. */
  kindsForSnapshot(): Uint8Array {
    return this.#forSnapshot(this.#kinds, KIND_BYTES);
  }

  /** Makes space for a reference at an index. */
  #openRow(index: number): void {
    const { count } = this;
    if (index < count && this.#is_in_snapshot) this.#reallocate(this.#capacity);
    const is_end_taken = this.#start + count === this.#capacity;
    // A replaced reference may have left its space at the start. New buffers for each replacement would be slow.
    if (index < count && this.#start > 0 && (is_end_taken || 2 * index < count)) {
      this.#moveRows(this.#start, this.#start - 1, index);
      this.#start -= 1;
      return;
    }
    if (is_end_taken) this.#reallocate(2 * count);
    if (index < count) this.#moveRows(this.#start + index, this.#start + index + 1, count - index);
  }

  #forSnapshot(column: DataView | null, row_bytes: number): Uint8Array {
    this.#is_in_snapshot = true;
    return column === null ? ZEROS.subarray(0, this.count * row_bytes) : this.#rows(column, row_bytes);
  }

  #rows({ buffer }: DataView, row_bytes: number): Uint8Array {
    return new Uint8Array(buffer, this.#start * row_bytes, this.count * row_bytes);
  }

  /** Returns false if no reference has this id, and usually true only if one has it. */
  #mayHaveId(id: number): boolean {
    // Few chunks with such narrow bounds can contain the same id, so they need no filter.
    if (this.id_max - this.id_min < 2 * CHUNK_REFS_MAX) return true;
    if (this.#id_filter === null) {
      this.#id_filter = new BloomFilter(this.#capacity);
      for (let index = 0; index < this.count; index += 1) this.#id_filter.add(this.field(index, RefField.id));
    }
    return this.#id_filter.mayHave(id);
  }

  /** Takes account of the reference that has just been added at an index. */
  #noteId(index: number): void {
    const id = this.field(index, RefField.id);
    this.#ids_ascend &&= index === 0 || this.field(index - 1, RefField.id) < id;
    this.#ids_ascend &&= index === this.count - 1 || id < this.field(index + 1, RefField.id);
    this.id_min = Math.min(this.id_min, id);
    this.id_max = Math.max(this.id_max, id);
    this.#id_filter?.add(id);
  }

  #noteInstance(instance: number): void {
    if (this.#first_instance !== null) this.#first_instance = Math.min(this.#first_instance, instance);
    this.#last_instance = Math.max(this.#last_instance, instance);
  }

  #dropUnusedLinks(): void {
    if (this.#link_count === 0) this.#links = null;
  }

  #moveRows(from: number, to: number, count: number): void {
    const move = (view: DataView | null, bytes: number): void => {
      if (view !== null) new Uint8Array(view.buffer).copyWithin(to * bytes, from * bytes, (from + count) * bytes);
    };
    move(this.#refs, REF_BYTES);
    move(this.#lanes, LANE_BYTES);
    move(this.#kinds, KIND_BYTES);
    this.#links?.copyWithin(to * LINKS, from * LINKS, (from + count) * LINKS);
  }

  #reallocate(wanted: number): void {
    const capacity = Math.min(Math.max(wanted, CAPACITY_MIN), CHUNK_REFS_MAX);
    const copy = (view: DataView, row_bytes: number): DataView => {
      const bytes = new Uint8Array(capacity * row_bytes);
      bytes.set(this.#rows(view, row_bytes));
      return new DataView(bytes.buffer);
    };
    this.#dropUnusedLinks();
    this.#refs = copy(this.#refs, REF_BYTES);
    this.#lanes &&= copy(this.#lanes, LANE_BYTES);
    this.#kinds &&= copy(this.#kinds, KIND_BYTES);
    if (this.#links !== null) {
      const used = this.#links.subarray(this.#start * LINKS, (this.#start + this.count) * LINKS);
      this.#links = used instanceof Int32Array ? new Int32Array(capacity * LINKS) : new Float64Array(capacity * LINKS);
      this.#links.set(used);
    }
    this.#start = 0;
    this.#capacity = capacity;
    this.#id_filter = null;
    this.#is_in_snapshot = false;
  }
}

function copyUnlessZero(column: Uint8Array): DataView | null {
  const is_zero = Buffer.compare(column, ZEROS.subarray(0, column.length)) === 0;
  return is_zero ? null : new DataView(new Uint8Array(column).buffer);
}
