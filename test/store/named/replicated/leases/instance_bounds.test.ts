/** A large table answers questions about the log from the bounds of its chunks, so that no turn reads all of it. */
import test, { type ExecutionContext } from 'ava';
import { MessageTable } from '../../../../../src/ts/store/queue/tables/message_table.js';
import { CHUNK_REFS_MAX, RefChunk } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { encoded, refAt, upTo } from './stepped.js';

const COUNT = 5 * CHUNK_REFS_MAX;

/** A table in which each message has its position as its instance, and a copy from its snapshot. */
function tables(): MessageTable[] {
  const [table, restored] = [new MessageTable(), new MessageTable()];
  for (const position of upTo(COUNT)) table.append(refAt(position));
  restored.decode(encoded(table));
  return [table, restored];
}

/** Returns the set of the chunks whose references are read from now on. */
function watchReads(t: ExecutionContext): Set<RefChunk> {
  const [read, { field }] = [new Set<RefChunk>(), RefChunk.prototype];
  RefChunk.prototype.field = function (...args) {
    read.add(this);
    return field.apply(this, args);
  };
  t.teardown(() => void Object.assign(RefChunk.prototype, { field }));
  return read;
}

const positionsIn = (table: MessageTable, from: number, end: number) =>
  Array.from(table.olderThan(end, from), ({ position }) => position);

test.serial('a table knows its first instance without reading a reference', (t) => {
  const [all, read] = [tables(), watchReads(t)];
  for (const table of all) t.is(table.firstInstance(), 1);
  t.is(read.size, 0);
});

test.serial('the search of a move skips the chunks that it has copied', (t) => {
  const [all, read] = [tables(), watchReads(t)];
  for (const table of all) t.deepEqual(positionsIn(table, COUNT - 1, COUNT + 1), [COUNT - 1, COUNT]);
  t.is(read.size, all.length);
});

test.serial('the search of a move finds a record that was carried forward', (t) => {
  for (const table of tables()) {
    table.relocate(refAt(3, { instance: COUNT + 1 }));
    t.deepEqual(positionsIn(table, COUNT, COUNT + 2), [3, COUNT]);
  }
});
