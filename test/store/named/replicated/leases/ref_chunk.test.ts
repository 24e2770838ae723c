/** One chunk of a message table: its links, its cached values, when it copies its buffers, and their size. */
import test from 'ava';
import { REF_BYTES, RefField } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { CHUNK_REFS_MAX, Link, RefChunk } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { refAt } from './stepped.js';

/** The size of the two links of a reference, while all distances fit into 32 bits. */
const LINK_BYTES = 8;

/** A chunk with the positions 10, 20 and so on. */
function chunkOf(count: number, capacity = count): RefChunk {
  const chunk = new RefChunk(capacity);
  for (let index = 0; index < count; index += 1) chunk.insert(index, refAt(10 * (index + 1)));
  return chunk;
}

function linksOf(chunk: RefChunk, index: number): number[] {
  return [chunk.link(index, Link.previous), chunk.link(index, Link.next)];
}

test('a chunk rules out the ids beyond its bounds, and needs no filter while those are narrow', (t) => {
  const chunk = chunkOf(4);
  t.deepEqual(
    [9, 10, 15, 40, 41].map((id) => chunk.indexOfId(id)),
    [-1, 0, -1, 3, -1],
  );
  t.is(chunk.memory_bytes, 4 * REF_BYTES);
});

test('a chunk with scattered ids finds an id that was added after a search', (t) => {
  const chunk = chunkOf(1);
  chunk.insert(1, refAt(20, { id: 1_000_000 }));
  chunk.insert(2, refAt(30, { id: 700 }));
  t.is(chunk.indexOfId(500), -1);
  chunk.insert(3, refAt(40, { id: 500 }));
  t.is(chunk.indexOfId(500), 3);
});

test('a chunk finds its ids after one was put before lower ones, and each copy of a repeated id', (t) => {
  const [inserted, repeated] = [chunkOf(4), chunkOf(4)];
  inserted.insert(0, refAt(5, { id: 50 }));
  t.is(inserted.indexOfId(50), 0);
  repeated.insert(4, refAt(50, { id: 40 }));
  t.deepEqual(
    [0, 4, 5].map((from) => repeated.indexOfId(40, from)),
    [3, 4, -1],
  );
});

test('the first instance of a chunk follows each kind of change', (t) => {
  const chunk = chunkOf(3);
  t.is(chunk.first_instance, 10);
  chunk.remove(0);
  t.is(chunk.first_instance, 20);
  chunk.insert(2, refAt(40, { instance: 5 }));
  t.is(chunk.first_instance, 5);
  chunk.editLocations().setFloat64(RefField.instance, 2, true);
  t.is(chunk.first_instance, 2);
});

test('a reference that is inserted has no links, and the one that it displaces keeps its own', (t) => {
  const chunk = chunkOf(3, 4);
  chunk.setLink(1, Link.previous, 10);
  chunk.setLink(1, Link.next, 30);
  chunk.insert(1, refAt(15));
  t.deepEqual(linksOf(chunk, 1), [0, 0]);
  t.deepEqual(linksOf(chunk, 2), [10, 30]);
});

test('references that move to another chunk keep their links', (t) => {
  const [chunk, other] = [chunkOf(3), new RefChunk()];
  chunk.setLink(1, Link.previous, 10);
  chunk.setLink(1, Link.next, 30);
  chunk.moveTo(other, 1);
  t.deepEqual([chunk.count, other.count], [1, 2]);
  t.deepEqual(linksOf(other, 0), [10, 30]);
});

test('links take memory only once one is set, and twice as much once one is far', (t) => {
  const chunk = chunkOf(4);
  chunk.setLink(0, Link.next, 0);
  t.is(chunk.memory_bytes, 4 * REF_BYTES);
  chunk.setLink(0, Link.next, 20);
  t.is(chunk.memory_bytes, 4 * (REF_BYTES + LINK_BYTES));
  chunk.setLink(1, Link.next, 2 ** 40);
  t.is(chunk.memory_bytes, 4 * (REF_BYTES + 2 * LINK_BYTES));
});

test('a chunk that grows frees its links if the last linked reference has left', (t) => {
  const chunk = chunkOf(4);
  chunk.setLink(0, Link.previous, 5);
  chunk.setLink(0, Link.next, 20);
  chunk.remove(0);
  chunk.insert(3, refAt(50));
  t.is(chunk.memory_bytes, 6 * REF_BYTES);
});

test('a chunk frees its unused links when it becomes full, and at once while it is full', (t) => {
  const chunk = chunkOf(CHUNK_REFS_MAX - 1, CHUNK_REFS_MAX);
  const linkAndUnlink = (): void => {
    for (const position of [20, 0]) chunk.setLink(0, Link.next, position);
  };
  linkAndUnlink();
  chunk.insert(chunk.count, refAt(1_000_000));
  t.is(chunk.memory_bytes, CHUNK_REFS_MAX * REF_BYTES);
  linkAndUnlink();
  t.is(chunk.memory_bytes, CHUNK_REFS_MAX * REF_BYTES);
});

test('a chunk shrinks once less than a quarter of it is used', (t) => {
  const chunk = chunkOf(64);
  while (chunk.count > 17) chunk.remove(0);
  t.is(chunk.memory_bytes, 64 * REF_BYTES);
  while (chunk.count > 15) chunk.remove(0);
  t.is(chunk.memory_bytes, 30 * REF_BYTES);
});

test('a small chunk that runs empty keeps its buffer', (t) => {
  const chunk = chunkOf(1, 4);
  const { buffer } = chunk.editLocations();
  chunk.remove(0);
  t.is(chunk.editLocations().buffer, buffer);
});

type Change = (chunk: RefChunk) => unknown;

const CHANGES_IN_PLACE: Record<string, Change> = {
  'an insertion': (chunk) => chunk.insert(1, refAt(15, { lane: 9 })),
  'a removal': (chunk) => chunk.remove(1),
  'an edit of the locations': (chunk) => chunk.editLocations().setFloat64(RefField.instance, 99, true),
};

for (const [name, change] of Object.entries(CHANGES_IN_PLACE)) {
  test(`${name} leaves the references and lanes of a snapshot unchanged`, (t) => {
    for (const method of ['refsForSnapshot', 'lanesForSnapshot'] as const) {
      const chunk = new RefChunk(8);
      for (const lane of [1, 2, 3, 4]) chunk.insert(chunk.count, refAt(10 * lane, { lane }));
      const shared = chunk[method]();
      const before = shared.slice();
      change(chunk);
      t.deepEqual(shared, before, method);
    }
  });

  test(`${name} copies nothing if the chunk has already been copied since the last snapshot`, (t) => {
    const chunk = chunkOf(4, 8);
    chunk.refsForSnapshot();
    chunk.insert(0, refAt(5));
    const { buffer } = chunk.editLocations();
    change(chunk);
    t.is(chunk.refsForSnapshot().buffer, buffer);
  });
}

test('appending a reference and removing the first one copy nothing after a snapshot', (t) => {
  const chunk = chunkOf(4, 8);
  const { buffer } = chunk.refsForSnapshot();
  chunk.insert(4, refAt(50));
  chunk.remove(0);
  t.is(chunk.refsForSnapshot().buffer, buffer);
});

test('replacing references of a full chunk takes no new buffers, and keeps the ids in order', (t) => {
  const chunk = chunkOf(CHUNK_REFS_MAX);
  const { buffer } = chunk.editLocations();
  for (const index of [0, 3, CHUNK_REFS_MAX / 2, CHUNK_REFS_MAX - 1]) chunk.insert(index, chunk.remove(index));
  t.true(chunk.editLocations().buffer === buffer);
  const indexes = [...Array(CHUNK_REFS_MAX).keys()];
  t.deepEqual(
    indexes.map((index) => chunk.indexOfId(10 * (index + 1))),
    indexes,
  );
  t.is(chunk.memory_bytes, CHUNK_REFS_MAX * REF_BYTES, 'the search has needed no filter');
});

test('a reference that is inserted leaves an earlier snapshot as it was', (t) => {
  const chunk = chunkOf(8);
  const snapshot = chunk.refsForSnapshot();
  const copy = snapshot.slice();
  chunk.remove(0);
  chunk.insert(1, refAt(25));
  t.deepEqual(snapshot, copy);
});

test('a chunk with scattered ids keeps its filter when a reference is added', (t) => {
  const chunk = chunkOf(1, 4);
  chunk.insert(1, refAt(20, { id: 1_000_000 }));
  chunk.insert(2, refAt(30, { id: 700 }));
  chunk.indexOfId(500);
  const { memory_bytes } = chunk;
  chunk.insert(3, refAt(40, { id: 500 }));
  t.is(chunk.memory_bytes, memory_bytes);
  t.true(memory_bytes > 4 * REF_BYTES);
});
