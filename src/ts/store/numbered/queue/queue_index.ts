import { lowerBound } from '../../../common/binary_search.js';
import { assert } from '../../../errors.js';
import { type Digest, EMPTY_DIGEST, extendDigest, RunningDigest, sameDigest } from '../../shared/digest.js';
import type { Finding } from '../../shared/findings.js';
import { type Columns, enlarged, NO_COLUMNS, narrowed, release } from './index_columns.js';
import { ENTRIES_MAX, type ReadWindow } from './read_window.js';

const ENTRIES_PER_CHUNK_MIN = 32;
const ENTRIES_PER_CHUNK_MAX = 8192;
const DELTA_MAX = 0xffff_ffff;

/** The location of one item in the log. */
export interface IndexEntry {
  readonly cursor: number;
  readonly instance: number;
  /** Byte offset of the item in the value that Paxos chose for the instance. */
  readonly offset: number;
  readonly item_bytes: number;
}

/** A cursor range in which the digest of the index entries differs from the digest of the appended items. */
export type IndexMismatch = Omit<Finding, 'kind' | 'queue_id' | 'consumer_group'>;

interface Chunk {
  /** The digest of all items before the entry at `head`. */
  readonly digest: RunningDigest;
  readonly cursor_base: number;
  readonly instance_base: number;
  columns: Columns;
  /** Position of the first entry that has not been trimmed. */
  head: number;
  /** Number of entries written, including trimmed ones. */
  count: number;
}

/**
 * Maps the cursor of each retained item of a queue to its location in the log and its checksum. Entries are appended at
 * the tail and trimmed at the head. Cursors must increase strictly, and instances must not decrease.
 *
 * Entries are stored in chunks, with cursors and instances relative to the chunk's first entry. An entry takes 20 bytes
 * in the newest chunk. Older chunks are compacted, typically to 11 to 16 bytes per entry. Each chunk also stores the
 * digest (a running hash of cursors and checksums, see shared/digest.ts) of all earlier items, supplied by the caller, so a
 * chunk can be verified without reading other entries.
 */
export class QueueIndex {
  readonly #chunks: Chunk[] = [];
  #items = 0;
  #last_cursor: number;
  #trimmed_through = 0;
  #digest_known_from: number;
  #digest_restart_pending = false;

  /** `trimmed_through` is the cursor of the newest item that has already been trimmed, or 0 if there is none. */
  constructor(trimmed_through = 0) {
    this.#last_cursor = trimmed_through;
    this.#digest_known_from = trimmed_through;
  }

  /** The lowest cursor that `digestAt` accepts. */
  get digestKnownFrom(): number {
    return this.#digest_known_from;
  }

  /** Number of chunks, for `verifyChunk`. */
  get chunks(): number {
    return this.#chunks.length;
  }

  /** Number of retained items. */
  get items(): number {
    return this.#items;
  }

  /** Cursor of the newest item ever appended, 0 if none; trimming does not change it. */
  get lastCursor(): number {
    return this.#last_cursor;
  }

  /** The oldest retained item, or null where there is none. */
  get first(): IndexEntry | null {
    const chunk = this.#chunks[0];
    return chunk === undefined ? null : entryAt(chunk, chunk.head);
  }

  /** Cursor of the oldest retained item, or null where there is none. */
  get firstCursor(): number | null {
    return this.first?.cursor ?? null;
  }

  /** Cursor of the newest item that was trimmed since the index was made, 0 if none. */
  get trimmedThrough(): number {
    return this.#trimmed_through;
  }

  /** Memory used by the entries, in bytes. */
  get memoryBytes(): number {
    let bytes = 0;
    for (const { columns } of this.#chunks) bytes += columns.cursors.buffer.byteLength;
    return bytes;
  }

  /** Appends an entry. `before` is the digest of all earlier items. */
  append(
    cursor: number,
    instance: number,
    offset: number,
    item_bytes: number,
    checksum = 0,
    before: Digest = EMPTY_DIGEST,
  ): void {
    assert(cursor > this.#last_cursor && Number.isSafeInteger(cursor), 'cursors of a queue increase strictly');
    const chunk = this.#tailFor(cursor, instance, before);
    const { columns, count } = chunk;
    columns.cursors[count] = cursor - chunk.cursor_base;
    columns.instances[count] = instance - chunk.instance_base;
    columns.offsets[count] = offset;
    columns.lengths[count] = item_bytes;
    columns.checksums[count] = checksum;
    chunk.count += 1;
    this.#items += 1;
    this.#last_cursor = cursor;
  }

  /** The oldest retained entry with a cursor above `cursor`, or null where there is none. */
  after(cursor: number): IndexEntry | null {
    const chunk = this.#chunks[this.#chunkAfter(cursor)];
    return chunk === undefined ? null : entryAt(chunk, entryAfter(chunk, cursor));
  }

  /**
   * Fills `window`, a reusable batch of entries, with the entries after `cursor`. Stops when the window is full or has
   * reached `items_max` or `bytes_max`. The last item may exceed `bytes_max`, so a large item is still read.
   */
  readInto(window: ReadWindow, cursor: number, items_max: number, bytes_max: number): void {
    window.clear();
    const entries_max = Math.min(items_max, ENTRIES_MAX);
    let chunk_number = this.#chunkAfter(cursor);
    let chunk = this.#chunks[chunk_number];
    let at = chunk === undefined ? 0 : entryAfter(chunk, cursor);
    while (chunk !== undefined && window.length < entries_max && window.item_bytes < bytes_max) {
      if (at === chunk.count) {
        chunk_number += 1;
        chunk = this.#chunks[chunk_number];
        at = chunk?.head ?? 0;
        continue;
      }
      const { offsets, lengths } = chunk.columns;
      window.add(cursorAt(chunk, at), instanceAt(chunk, at), offsets[at] ?? 0, lengths[at] ?? 0);
      at += 1;
    }
  }

  /** Number of retained items after `cursor`, which is the lag of a consumer group at that cursor. */
  countAfter(cursor: number): number {
    const first = this.#chunkAfter(cursor);
    let items = 0;
    for (let i = first; i < this.#chunks.length; i++) {
      const chunk = this.#chunks[i];
      if (chunk !== undefined) items += chunk.count - (i === first ? entryAfter(chunk, cursor) : chunk.head);
    }
    return items;
  }

  /** Declares that the digest restarts after the newest item. The next entry starts a new chunk. */
  restartDigest(): void {
    this.#digest_known_from = this.#last_cursor;
    this.#digest_restart_pending = true;
  }

  /**
   * The digest of all items up to `cursor`, which must be at least `digestKnownFrom`. `appended` is the digest of the
   * whole queue.
   */
  digestAt(cursor: number, appended: Digest): Digest {
    const chunk = this.#chunks[this.#chunkAfter(cursor)];
    return chunk === undefined ? pointOf(appended) : digestBefore(chunk, entryAfter(chunk, cursor));
  }

  /**
   * Checks a chunk's entries against the digests around it, and returns null if they match. `appended` is the digest of
   * the whole queue.
   */
  verifyChunk(chunk_number: number, appended: Digest): IndexMismatch | null {
    const chunk = this.#chunks[chunk_number];
    if (chunk === undefined || chunk.count === chunk.head) return null;
    const through_cursor = cursorAt(chunk, chunk.count - 1);
    // The chunk predates the start of the digest, so it cannot be verified.
    if (through_cursor <= this.#digest_known_from) return null;
    const expected = this.#chunks[chunk_number + 1]?.digest ?? appended;
    const found = digestBefore(chunk, chunk.count);
    if (sameDigest(found, expected)) return null;
    const from_cursor = cursorAt(chunk, chunk.head) - 1;
    return { from_cursor, through_cursor, expected: pointOf(expected), found };
  }

  /** Cursor of the newest retained entry whose instance is below `instance`, or 0 if there is none. */
  lastCursorBefore(instance: number): number {
    const chunk = this.#chunks.findLast((each) => instanceAt(each, each.head) < instance);
    return chunk === undefined ? 0 : cursorAt(chunk, entryOfInstance(chunk, instance) - 1);
  }

  /** Removes the entries up to and including `cursor`, but keeps at least `kept_min`. Returns the number removed. */
  trim(cursor: number, kept_min: number): number {
    let left = Math.min(this.#items - kept_min, this.#items - this.countAfter(cursor));
    if (left <= 0) return 0;
    const dropped = left;
    let whole_chunks = 0;
    for (const chunk of this.#chunks) {
      if (left === 0) break;
      const live = chunk.count - chunk.head;
      const last_trimmed = cursorAt(chunk, chunk.head + Math.min(live, left) - 1);
      this.#trimmed_through = last_trimmed;
      this.#digest_known_from = Math.max(this.#digest_known_from, last_trimmed);
      if (live > left) {
        chunk.digest.set(digestBefore(chunk, chunk.head + left));
        chunk.head += left;
        break;
      }
      left -= live;
      whole_chunks += 1;
    }
    for (const { columns } of this.#chunks.splice(0, whole_chunks)) release(columns);
    this.#items -= dropped;
    return dropped;
  }

  /** Position of the first chunk that has an entry after `cursor`. */
  #chunkAfter(cursor: number): number {
    return lowerBound(0, this.#chunks.length, (at) => {
      const chunk = this.#chunks[at];
      return chunk !== undefined && cursorAt(chunk, chunk.count - 1) <= cursor;
    });
  }

  #tailFor(cursor: number, instance: number, before: Digest): Chunk {
    const tail = this.#chunks.at(-1);
    if (tail !== undefined && !this.#digest_restart_pending && fits(tail, cursor, instance)) {
      const capacity = tail.columns.cursors.length;
      if (tail.count < capacity) return tail;
      if (tail.count < ENTRIES_PER_CHUNK_MAX) {
        tail.columns = enlarged(tail.columns, 2 * capacity);
        return tail;
      }
    }
    // The previous chunk gets a compacted copy of its columns, and the new chunk reuses the 32-bit originals. If they
    // were discarded, they would stay in V8's old generation until the next major GC.
    const columns = tail?.columns ?? enlarged(NO_COLUMNS, ENTRIES_PER_CHUNK_MIN);
    if (tail !== undefined) tail.columns = narrowed(columns, tail.count);
    const digest = new RunningDigest(before);
    const chunk = { cursor_base: cursor, instance_base: instance, columns, head: 0, count: 0, digest };
    this.#digest_restart_pending = false;
    this.#chunks.push(chunk);
    return chunk;
  }
}

function fits(chunk: Chunk, cursor: number, instance: number): boolean {
  assert(instance >= chunk.instance_base, 'instances of a queue do not decrease');
  return cursor - chunk.cursor_base <= DELTA_MAX && instance - chunk.instance_base <= DELTA_MAX;
}

function cursorAt(chunk: Chunk, at: number): number {
  return chunk.cursor_base + (chunk.columns.cursors[at] ?? 0);
}

function instanceAt(chunk: Chunk, at: number): number {
  return chunk.instance_base + (chunk.columns.instances[at] ?? 0);
}

/** Position of the first untrimmed entry whose instance is at least `instance`. */
function entryOfInstance(chunk: Chunk, instance: number): number {
  return lowerBound(chunk.head, chunk.count, (at) => instanceAt(chunk, at) < instance);
}

function entryAt(chunk: Chunk, at: number): IndexEntry {
  return {
    cursor: cursorAt(chunk, at),
    instance: instanceAt(chunk, at),
    offset: chunk.columns.offsets[at] ?? 0,
    item_bytes: chunk.columns.lengths[at] ?? 0,
  };
}

/** Position of the first untrimmed entry after `cursor`. */
function entryAfter(chunk: Chunk, cursor: number): number {
  return lowerBound(chunk.head, chunk.count, (at) => cursorAt(chunk, at) <= cursor);
}

/** The digest of all items before position `end` of a chunk. */
function digestBefore({ digest, cursor_base, columns, head }: Chunk, end: number): Digest {
  const cursors = columns.cursors.subarray(head, end);
  return extendDigest(digest, { cursor_base, cursors, checksums: columns.checksums.subarray(head, end) });
}

function pointOf({ items, a, b }: Digest): Digest {
  return { items, a, b };
}
