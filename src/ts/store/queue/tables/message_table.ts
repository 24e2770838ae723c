import { lowerBound } from '../../../common/binary_search.js';
import { assert } from '../../../errors.js';
import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { PositionSet } from '../collections/position_set.js';
import { IdRuns } from './id_runs.js';
import { type MessageRef, type MessageRun, MessageSum, REF_BYTES, RefField } from './message_ref.js';
import { CHUNK_REFS_MAX, KIND_BYTES, LANE_BYTES, RefChunk } from './ref_chunk.js';

/**
 * Identifies a collection of references within a partition, in CARRY commands. Those from `UNSETTLED` to `ABORTS`
 * belong to a group. The tables of errors have the numbers from `ERRORS` on. A table of notices has the number `NOTICES`
 * plus the index of the parents' partition, and the uid of their queue in place of a group.
 */
export const TableId = {
  MESSAGES: 1,
  DELAYED: 2,
  UNSETTLED: 3,
  REDRIVEN: 4,
  DEAD: 5,
  REASONS: 6,
  SUMMARIES: 7,
  ERRORS: 8,
  ABORTS: 30,
  RETURNING: 50,
  WAITING_SENDS: 70,
  JOURNALS: 80,
  NOTICES: 1_000,
} as const;

/** The bits of the encoded count that announce the lanes and the kinds. */
const HAS_LANES = 2 ** 31;
const HAS_KINDS = 2 ** 30;
/** Two neighbouring chunks become one once they have no more references than this together. */
const MERGED_REFS_MAX = CHUNK_REFS_MAX / 4;
/** For more ids than this, one scan of the table costs less than a search for each. */
const FILTERED_IDS_MAX = 32;
/** A search first tests whether it ends in this many last chunks. */
const RECENT_CHUNKS = 3;
/** The estimated memory of a chunk besides its buffers. */
const CHUNK_OVERHEAD_BYTES = 400;

/** A collection of references whose records can be moved within the log. */
export interface Relocatable {
  /** The number and size of the referenced records. */
  readonly sum: MessageSum;
  /** The lowest instance that holds a referenced record, or Infinity if there is none. */
  firstInstance(): number;
  /** The references to records in instances below `instance`. Those below `from` may be left out. */
  olderThan(instance: number, from?: number): Iterable<MessageRef>;
  /** Points the reference with the position, id and checksum of `copy` to the location of `copy`, if it exists. */
  relocate(copy: RecordCopy): void;
}

/** A record that a CARRY command has written again, and the reference that it was read for. */
export type RecordCopy = Pick<MessageRef, 'position' | 'id' | 'instance' | 'offset' | 'checksum'>;

/**
 * A list of message references in ascending order of position. References can be added and removed
 * anywhere. They are stored in their snapshot encoding, so millions of them cost no JavaScript objects, and a snapshot
 * copies none of them. No result depends on how they are divided into chunks, which differs between replicas.
 */
export class MessageTable implements Relocatable {
  sum = new MessageSum();
  /** The number of references whose lane is not 0. */
  lane_count = 0;
  /** The number of references that have a kind. */
  #kind_count = 0;
  /** Only `#splice` changes the list. */
  readonly #chunks: RefChunk[] = [];
  /** Built by the first search for an id after a change of the chunks. */
  #id_runs: IdRuns | null = null;
  /** The number of the chunk in which `#seek` ended. The next search usually ends there too. */
  #number = 0;
  /** All positions, once `indexPositions` has been called. */
  #positions: PositionSet | null = null;

  get count(): number {
    return this.sum.count;
  }

  get first(): MessageRef | undefined {
    return this.#chunks[0]?.at(0);
  }

  /** The size with which the table counts against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    return this.count * (REF_BYTES + (this.lane_count > 0 ? LANE_BYTES : 0) + (this.#kind_count > 0 ? KIND_BYTES : 0));
  }

  /** The memory that the table takes on this replica. */
  get memory_bytes(): number {
    return this.#chunks.reduce(
      (sum, chunk) => sum + CHUNK_OVERHEAD_BYTES + chunk.memory_bytes,
      this.#positions?.bytes ?? 0,
    );
  }

  /** The highest position, or 0 if the table is empty. */
  get last_position(): number {
    const chunk = this.#chunks.at(-1);
    return chunk === undefined ? 0 : lastOf(chunk, RefField.position);
  }

  /** The time of the last reference, or 0 if the table is empty. */
  get newest_ms(): number {
    const chunk = this.#chunks.at(-1);
    return chunk === undefined ? 0 : lastOf(chunk, RefField.time_ms);
  }

  /** See `TimeOrdered`. The times in the table must not decrease. */
  lowerTimes(to_ms: number, mayContinue: () => boolean): void {
    for (const chunk of this.#chunks.slice(this.#chunkWith(RefField.time_ms, to_ms + 1))) {
      for (let index = indexWith(chunk, RefField.time_ms, to_ms + 1); index < chunk.count; index += 1) {
        if (!mayContinue()) return;
        chunk.setTime(index, to_ms);
      }
    }
  }

  append(ref: MessageRef): void {
    assert(this.last_position < ref.position, 'positions increase');
    const chunk = this.#openChunk();
    chunk.insert(chunk.count, ref);
    this.#count(ref, 1);
  }

  appendRun({ refs, first, last, sum }: MessageRun): void {
    assert(this.last_position < first, 'positions increase');
    let chunk = this.#openChunk();
    for (const ref of refs) {
      if (chunk.count === CHUNK_REFS_MAX) chunk = this.#openChunk();
      chunk.insert(chunk.count, ref);
      if (ref.kind_hash) this.#kind_count += 1;
    }
    this.sum.merge(sum);
    this.#positions?.addRange(first, last);
  }

  /** Adds a reference at any position, in place of the one that has that position. */
  put(ref: MessageRef): void {
    const { position } = ref;
    this.remove(position);
    const number = this.#chunkWith(RefField.position, position);
    const chunk = this.#chunks[number];
    if (chunk === undefined) this.append(ref);
    else if (chunk.count < CHUNK_REFS_MAX) {
      if (ref.id < chunk.id_min || ref.id > chunk.id_max) this.#id_runs = null;
      chunk.insert(indexWith(chunk, RefField.position, position), ref);
      this.#count(ref, 1);
    } else {
      // References usually arrive almost in order. The first part then gets no more of them, so it stays nearly full.
      const later = new RefChunk();
      chunk.moveTo(later, Math.max(CHUNK_REFS_MAX / 2, indexWith(chunk, RefField.position, position)));
      this.#splice(number + 1, 0, later);
      this.put(ref);
    }
  }

  /** The reference at this position. */
  get(position: number): MessageRef | undefined {
    const index = this.#seek(position);
    return index < 0 ? undefined : this.#chunks[this.#number]?.at(index);
  }

  has(position: number): boolean {
    return this.#seek(position) >= 0;
  }

  /** One of the links (see `Link`) of the reference at this position. Links are not replicated, and start as 0. */
  link(position: number, link: number): number {
    const index = this.#seek(position);
    return index < 0 ? 0 : (this.#chunks[this.#number]?.link(index, link) ?? 0);
  }

  setLink(position: number, link: number, target: number): void {
    const index = this.#seek(position);
    assert(index >= 0, 'a linked message is in the table');
    this.#chunks[this.#number]?.setLink(index, link, target);
  }

  /** The first reference at or after this position. */
  firstFrom(position: number): MessageRef | undefined {
    return this.#firstWith(RefField.position, position);
  }

  /** The highest position below this one, or 0 if there is none. */
  lastBefore(position: number): number {
    const number = this.#chunkWith(RefField.position, position);
    const earlier = this.#chunks[number - 1];
    const chunk = this.#chunks[number];
    const index = chunk === undefined ? 0 : indexWith(chunk, RefField.position, position);
    if (chunk !== undefined && index > 0) return chunk.field(index - 1, RefField.position);
    return earlier === undefined ? 0 : lastOf(earlier, RefField.position);
  }

  /** The first reference whose time is at least `time_ms`. The times in the table must not decrease. */
  firstSince(time_ms: number): MessageRef | undefined {
    return this.#firstWith(RefField.time_ms, time_ms);
  }

  /** Iterates over the references at or after this position. The table must not change meanwhile. */
  *from(position: number): Generator<MessageRef> {
    for (const chunk of this.#chunks.slice(this.#chunkWith(RefField.position, position))) {
      for (let index = indexWith(chunk, RefField.position, position); index < chunk.count; index += 1) {
        yield chunk.at(index);
      }
    }
  }

  /** The references from one position to below another, or only those of them that have a `key_hash`. */
  between(from: number, before: number, key_hash?: number): MessageRef[] {
    const found: MessageRef[] = [];
    const first = this.#chunkWith(RefField.position, from);
    const last = this.#chunkWith(RefField.position, before);
    for (const chunk of this.#chunks.slice(first, last + 1)) {
      const end = indexWith(chunk, RefField.position, before);
      for (let index = indexWith(chunk, RefField.position, from); index < end; index += 1) {
        if (key_hash === undefined || chunk.field(index, RefField.key_hash) === key_hash) found.push(chunk.at(index));
      }
    }
    return found;
  }

  /**
   * Iterates over the references that are in none of some sets, until one of them is later than `through_ms`. The table
   * may change meanwhile. The sets must not have positions that the table lacks.
   */
  *outside(sets: readonly PositionSet[], through_ms = Number.POSITIVE_INFINITY): Generator<MessageRef> {
    for (let from = 0; ; ) {
      // Each tick that trims the history comes here, and would otherwise test every chunk of a long backlog.
      for (const set of sets) from = set.skipFullPages(from);
      const chunk = this.#chunks[this.#chunkWith(RefField.position, from)];
      if (chunk === undefined || chunk.field(0, RefField.time_ms) > through_ms) return;
      const found: MessageRef[] = [];
      const set = unionIn(chunk, sets);
      if (membersIn(chunk, set) < chunk.count) {
        for (let index = indexWith(chunk, RefField.position, from); index < chunk.count; index += 1) {
          if (!set.has(chunk.field(index, RefField.position))) found.push(chunk.at(index));
        }
      }
      from = lastOf(chunk, RefField.position) + 1;
      for (const ref of found) {
        if (ref.time_ms > through_ms) return;
        yield ref;
      }
    }
  }

  /**
   * Iterates from a position, up or down, over the references that are in a set, or else over those that are not. The
   * table must not change meanwhile, and the set must not have positions that the table lacks.
   */
  *select(from: number, step: 1 | -1, set: PositionSet, is_member: boolean): Generator<MessageRef> {
    const chunks = this.#chunks;
    for (let number = Math.min(this.#chunkWith(RefField.position, from), chunks.length - 1); ; number += step) {
      const chunk = chunks[number];
      if (chunk === undefined) return;
      if (membersIn(chunk, set) === (is_member ? 0 : chunk.count)) continue;
      const first =
        step > 0 ? indexWith(chunk, RefField.position, from) : indexWith(chunk, RefField.position, from + 1) - 1;
      for (let index = first; index >= 0 && index < chunk.count; index += step) {
        if (set.has(chunk.field(index, RefField.position)) === is_member) yield chunk.at(index);
      }
    }
  }

  /** Calls a function with the position, key hash and lane of each reference. It may skip those that have neither. */
  scan(visit: (position: number, key_hash: number, lane: number) => void): void {
    for (const chunk of this.#chunks) {
      if (!chunk.has_keys_or_lanes) continue;
      for (let index = 0; index < chunk.count; index += 1) {
        visit(chunk.field(index, RefField.position), chunk.field(index, RefField.key_hash), chunk.lane(index));
      }
    }
  }

  /** Returns the positions of the references that pass a test. It visits them all, but decodes none. */
  positionsByKind(passes: (kind_hash: number, id: number) => boolean): PositionSet {
    const positions = new PositionSet();
    for (const chunk of this.#chunks) {
      for (let index = 0; index < chunk.count; index += 1) {
        if (passes(chunk.kindHash(index), chunk.field(index, RefField.id)))
          positions.add(chunk.field(index, RefField.position));
      }
    }
    return positions;
  }

  /** Keeps a bitmap of the positions from now on. A replay copies that instead of reading every reference. */
  indexPositions(): PositionSet {
    const positions = new PositionSet();
    for (const chunk of this.#chunks) {
      if (isDense(chunk)) positions.addRange(chunk.field(0, RefField.position), lastOf(chunk, RefField.position));
      else for (let index = 0; index < chunk.count; index += 1) positions.add(chunk.field(index, RefField.position));
    }
    this.#positions = positions;
    return positions;
  }

  /** Returns a new set of the positions from `first` on. */
  positionsFrom(first: number): PositionSet {
    return new PositionSet().addAll(this.#positions ?? this.indexPositions()).deleteBefore(first);
  }

  /**
   * The sum of the references in a set. With `reads_max`, it is null if it would need more reads of single references.
   * Without, the set must not have positions that the table lacks.
   */
  sumOf(set: PositionSet, reads_max = Number.POSITIVE_INFINITY): MessageSum | null {
    const sum = new MessageSum();
    let reads = 0;
    for (const chunk of this.#chunks) {
      const members = membersIn(chunk, set);
      if (members === chunk.count && (reads_max === Number.POSITIVE_INFINITY || isDense(chunk))) sum.merge(chunk.sum);
      else if (members > 0) {
        reads += chunk.count;
        if (reads > reads_max) return null;
        for (let index = 0; index < chunk.count; index += 1) {
          if (set.has(chunk.field(index, RefField.position))) chunk.addTo(sum, index);
        }
      }
    }
    return sum;
  }

  /** The references to a message. Where ids are scattered, the search reads about 1 in 200 of the chunks that do not have it. */
  withId(id: number): MessageRef[] {
    const found: MessageRef[] = [];
    for (const chunk of this.#chunksWithId(id)) {
      for (let index = chunk.indexOfId(id); index >= 0; index = chunk.indexOfId(id, index + 1))
        found.push(chunk.at(index));
    }
    return found;
  }

  /** The first reference to a message below a position. A message that was never delayed is found at once. */
  firstWithId(id: number, before = Number.POSITIVE_INFINITY): MessageRef | undefined {
    const usual = id < before ? this.get(id) : undefined;
    if (usual?.id === id) return usual;
    for (const chunk of this.#chunksWithId(id)) {
      if (chunk.field(0, RefField.position) >= before) break;
      const index = chunk.indexOfId(id);
      if (index >= 0) return chunk.field(index, RefField.position) < before ? chunk.at(index) : undefined;
    }
    return undefined;
  }

  /**
   * The references to some messages, in the order of their positions. A search for many ids reads each chunk at most
   * once. Ids usually follow positions, and then it skips most chunks.
   */
  withIds(ids: readonly number[]): MessageRef[] {
    if (ids.length <= FILTERED_IDS_MAX) {
      return [...new Set(ids)].flatMap((id) => this.withId(id)).sort((one, other) => one.position - other.position);
    }
    const wanted = new Set(ids);
    const sorted = Float64Array.from(ids).sort();
    const found: MessageRef[] = [];
    for (const chunk of this.#chunks) {
      if (firstAtLeast(sorted, chunk.id_min) > chunk.id_max) continue;
      for (let index = 0; index < chunk.count; index += 1) {
        if (wanted.has(chunk.field(index, RefField.id))) found.push(chunk.at(index));
      }
    }
    return found;
  }

  /** The sum of the references before this position. */
  sumBefore(position: number): MessageSum {
    const sum = new MessageSum();
    for (const chunk of this.#chunks) {
      if (lastOf(chunk, RefField.position) < position) sum.merge(chunk.sum);
      else {
        const end = indexWith(chunk, RefField.position, position);
        for (let index = 0; index < end; index += 1) sum.add(chunk.at(index));
        break;
      }
    }
    return sum;
  }

  /** The sum of the references at or after this position. */
  sumFrom(position: number): MessageSum {
    return new MessageSum().merge(this.sum).merge(this.sumBefore(position), -1);
  }

  /** Removes the reference at this position, if there is one. */
  remove(position: number): void {
    const index = this.#seek(position);
    const chunk = this.#chunks[this.#number];
    if (index < 0 || chunk === undefined) return;
    this.#count(chunk.remove(index), -1);
    const earlier = this.#chunks[this.#number - 1];
    if (earlier !== undefined && earlier.count + chunk.count <= MERGED_REFS_MAX) chunk.moveTo(earlier, 0);
    if (chunk.count === 0) this.#splice(this.#number, 1);
  }

  /** Removes the references before this position. They must have neither lanes nor kinds. */
  removeBefore(position: number): void {
    for (const { sum } of this.#splice(0, this.#chunkWith(RefField.position, position))) this.sum.merge(sum, -1);
    this.#positions?.deleteBefore(position);
    const [chunk] = this.#chunks;
    while (chunk !== undefined && chunk.field(0, RefField.position) < position) this.#count(chunk.remove(0), -1);
  }

  /** Removes the references from one position to below another. It visits only those of the first and the last chunk. */
  removeBetween(from: number, before: number): void {
    for (let ref = this.firstFrom(from); ref !== undefined && ref.position < before; ref = this.firstFrom(from)) {
      const number = this.#chunkWith(RefField.position, from);
      const chunk = this.#chunks[number];
      const is_whole = chunk?.field(0, RefField.position) === ref.position && lastOf(chunk, RefField.position) < before;
      if (!is_whole || chunk.has_lanes || this.#kind_count > 0 || this.#positions !== null) this.remove(ref.position);
      else {
        this.sum.merge(chunk.sum, -1);
        this.#splice(number, 1);
      }
    }
  }

  clear(): void {
    this.#splice(0, this.#chunks.length);
    this.#positions?.clear();
    this.sum = new MessageSum();
    this.lane_count = 0;
    this.#kind_count = 0;
  }

  firstInstance(): number {
    return this.#chunks.reduce((lowest, chunk) => Math.min(lowest, chunk.first_instance), Number.POSITIVE_INFINITY);
  }

  *olderThan(instance: number, from = 0): Generator<MessageRef> {
    for (const chunk of this.#chunks) {
      if (!chunk.mayHaveInstances(from, instance)) continue;
      for (let index = 0; index < chunk.count; index += 1) {
        const own = chunk.field(index, RefField.instance);
        if (own < instance && own >= from) yield chunk.at(index);
      }
    }
  }

  /** Returns runs of encoded references to a caller that changes their instances and offsets at once. */
  editLocations(): DataView[] {
    return this.#chunks.map((chunk) => chunk.editLocations());
  }

  relocate({ position, instance, offset, checksum }: RecordCopy): void {
    if (this.get(position)?.checksum === checksum)
      this.#chunks[this.#number]?.relocate(this.#seek(position), instance, offset);
  }

  /**
   * Writes `count u32 | count x reference`. If some lane is not 0, the top bit of `count` is set, and
   * `lane_count u32 | count x lane f64` follows it. Bit 30 announces `kind_count u32 | count x hash u32` after that.
   */
  encode(writer: SectionWriter): void {
    writer.reserve(8);
    writer.u32(this.count + (this.lane_count > 0 ? HAS_LANES : 0) + (this.#kind_count > 0 ? HAS_KINDS : 0));
    if (this.lane_count > 0) {
      writer.u32(this.lane_count);
      for (const chunk of this.#chunks) writer.attach(chunk.lanesForSnapshot());
    }
    if (this.#kind_count > 0) {
      writer.reserve(4);
      writer.u32(this.#kind_count);
      for (const chunk of this.#chunks) writer.attach(chunk.kindsForSnapshot());
    }
    for (const chunk of this.#chunks) writer.attach(chunk.refsForSnapshot());
  }

  /** Fills an empty table. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    const head = reader.u32();
    const count = head % HAS_KINDS;
    if (head >= HAS_LANES) this.lane_count = reader.u32();
    const lanes = reader.bytes(head >= HAS_LANES ? count * LANE_BYTES : 0);
    if (head & HAS_KINDS) this.#kind_count = reader.u32();
    const kinds = reader.bytes(head & HAS_KINDS ? count * KIND_BYTES : 0);
    const refs = reader.bytes(count * REF_BYTES);
    for (let first = 0; first < count; first += CHUNK_REFS_MAX) {
      const rows = (bytes: Uint8Array, size: number): Uint8Array =>
        bytes.subarray(first * size, (first + CHUNK_REFS_MAX) * size);
      const chunk = RefChunk.decode(rows(refs, REF_BYTES), rows(lanes, LANE_BYTES), rows(kinds, KIND_BYTES));
      this.#splice(this.#chunks.length, 0, chunk);
      this.sum.merge(chunk.sum);
    }
    if (this.#positions !== null) this.indexPositions();
  }

  /** The last chunk, or a new one if that is full. */
  #openChunk(): RefChunk {
    const last = this.#chunks.at(-1);
    if (last !== undefined && last.count < CHUNK_REFS_MAX) return last;
    // A table that has filled a chunk will probably fill the next. Growing that one would leave holes in the heap.
    const chunk = last === undefined ? new RefChunk() : new RefChunk(CHUNK_REFS_MAX);
    this.#splice(this.#chunks.length, 0, chunk);
    return chunk;
  }

  #splice(start: number, count: number, ...added: RefChunk[]): RefChunk[] {
    if (count > 0 || added.length > 0) this.#id_runs = null;
    return this.#chunks.splice(start, count, ...added);
  }

  #chunksWithId(id: number): readonly RefChunk[] {
    if (this.#chunks.length <= 1) return this.#chunks;
    this.#id_runs ??= new IdRuns(this.#chunks);
    return this.#id_runs.chunksWith(id);
  }

  #count(ref: MessageRef, sign: 1 | -1): void {
    this.sum.add(ref, sign);
    if (ref.lane !== 0) this.lane_count += sign;
    if (ref.kind_hash) this.#kind_count += sign;
    if (sign === 1) this.#positions?.add(ref.position);
    else this.#positions?.delete(ref.position);
  }

  /** Returns the index of a position in the chunk `#number`, or -1 if the table does not have the position. */
  #seek(position: number): number {
    const recent = this.#number < this.#chunks.length ? this.#chunks[this.#number] : undefined;
    const guess = recent?.guessIndex(position) ?? -1;
    return guess >= 0 ? guess : this.#search(position, recent);
  }

  /** Continues `#seek` for a position that lies behind a gap, or outside the `recent` chunk. */
  #search(position: number, recent: RefChunk | undefined): number {
    let chunk = recent;
    if (
      chunk === undefined ||
      position < chunk.field(0, RefField.position) ||
      position > lastOf(chunk, RefField.position)
    ) {
      this.#number = this.#chunkWith(RefField.position, position);
      chunk = this.#chunks[this.#number];
      if (chunk === undefined || position < chunk.field(0, RefField.position)) return -1;
      const guess = chunk.guessIndex(position);
      if (guess >= 0) return guess;
    }
    const index = indexWith(chunk, RefField.position, position);
    return chunk.field(index, RefField.position) === position ? index : -1;
  }

  #firstWith(field: number, value: number): MessageRef | undefined {
    const chunk = this.#chunks[this.#chunkWith(field, value)];
    return chunk?.at(indexWith(chunk, field, value));
  }

  /** The number of the first chunk in which an ascending field reaches `value`. */
  #chunkWith(field: number, value: number): number {
    let low = 0;
    let high = this.#chunks.length;
    // Most searches are for recent messages, which lie behind a long history.
    const old = high > RECENT_CHUNKS ? this.#chunks[high - RECENT_CHUNKS - 1] : undefined;
    if (field === RefField.position && old !== undefined && lastOf(old, field) < value) low = high - RECENT_CHUNKS;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const chunk = this.#chunks[middle];
      if (chunk !== undefined && lastOf(chunk, field) < value) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** The first of some ascending numbers that reaches `value`, or Infinity if none does. */
function firstAtLeast(sorted: Float64Array, value: number): number {
  const index = lowerBound(0, sorted.length, (at) => (sorted[at] ?? 0) < value);
  return sorted[index] ?? Number.POSITIVE_INFINITY;
}

/** The number of a set's members that lie within a chunk. */
function membersIn(chunk: RefChunk, set: PositionSet): number {
  return set.countIn(chunk.field(0, RefField.position), lastOf(chunk, RefField.position));
}

/** A set that equals the union of some sets within a chunk. It is one of them unless several have a part of the chunk. */
function unionIn(chunk: RefChunk, sets: readonly PositionSet[]): PositionSet {
  const present = sets.filter((set) => membersIn(chunk, set) > 0);
  const sufficient = present.find((set) => present.length === 1 || membersIn(chunk, set) === chunk.count);
  const first = chunk.field(0, RefField.position);
  const last = lastOf(chunk, RefField.position);
  return sufficient ?? present.reduce((union, set) => union.addAll(set, first, last), new PositionSet());
}

/** Whether a chunk's positions are consecutive. */
function isDense(chunk: RefChunk): boolean {
  return lastOf(chunk, RefField.position) - chunk.field(0, RefField.position) + 1 === chunk.count;
}

function lastOf(chunk: RefChunk, field: number): number {
  return chunk.field(chunk.count - 1, field);
}

/** The index of the first reference of a chunk in which an ascending field reaches `value`. */
function indexWith(chunk: RefChunk, field: number, value: number): number {
  let low = 0;
  let high = chunk.count;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (chunk.field(middle, field) < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** A collection of references, with the numbers by which a CARRY command names it. */
export interface NamedTable {
  readonly table: number;
  /** 0 for the partition's own tables. */
  readonly group_id: number;
  readonly refs: Relocatable;
}
