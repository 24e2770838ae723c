/** The compact structures that hold references, against plain models. */
import test from 'ava';
import { NumberMap } from '../../../../../src/ts/store/queue/collections/number_map.js';
import { PositionSet } from '../../../../../src/ts/store/queue/collections/position_set.js';
import { DeliveryRows, RowField } from '../../../../../src/ts/store/queue/tables/delivery.js';
import { DeliveryHeap } from '../../../../../src/ts/store/queue/tables/delivery_heap.js';
import { MessageTable } from '../../../../../src/ts/store/queue/tables/message_table.js';
import { Link } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { fc } from '../../../../support/seeded.js';
import { refAt } from './stepped.js';

test('a heap of deliveries yields the earliest one, whether they arrive in order or not', (t) => {
  const step = fc.record({ added: fc.nat(100), lease_ms: fc.nat(3), removed: fc.nat(100), stride: fc.nat(3) });
  const property = fc.property(fc.array(step, { maxLength: 12 }), (steps) => {
    const rows = new DeliveryRows();
    const heap = new DeliveryHeap(rows);
    const model: { row: number; due_ms: number; position: number }[] = [];
    let position = 0;
    for (const [now_ms, { added, lease_ms, removed, stride }] of steps.entries()) {
      for (let left = added; left > 0; left -= 1) {
        const [row, due_ms] = [rows.allocate(refAt(++position)), now_ms + lease_ms];
        rows.setFloat(row, RowField.due_ms, due_ms);
        heap.add(row);
        model.push({ row, due_ms, position });
      }
      model.sort((one, other) => one.due_ms - other.due_ms || one.position - other.position);
      for (let count = 0; count < removed && model.length > 0; count += 1) {
        const [{ row = 0 } = {}] = model.splice((count * stride) % model.length, 1);
        heap.remove(row);
        rows.free(row);
        if (heap.first?.row !== model[0]?.row) t.fail('the first delivery is not the earliest');
      }
      t.is(heap.size, model.length);
      t.deepEqual(Array.from(heap.values(), ({ row }) => row).sort(), model.map(({ row }) => row).sort());
    }
  });
  fc.assert(property, { numRuns: 200 });
});

test('a link keeps a distance beyond 32 bits, also when its chunk grows and shrinks', (t) => {
  const [table, far] = [new MessageTable(), 2 ** 40];
  for (const position of [1, 2, 3, far]) table.append(refAt(position));
  table.setLink(2, Link.next, 3);
  table.setLink(3, Link.next, far);
  table.setLink(far, Link.previous, 3);
  for (let position = far + 1; position < far + 100; position += 1) table.append(refAt(position));
  for (let position = far + 1; position < far + 100; position += 1) table.remove(position);
  table.remove(1);
  t.deepEqual([table.link(2, Link.next), table.link(3, Link.next), table.link(far, Link.previous)], [3, far, 3]);
  t.is(table.link(2, Link.previous), 0);
});

test('removing a key that a map lacks does not change its size', (t) => {
  const map = new NumberMap();
  map.set(1, 1);
  map.set(2, 0);
  t.is(map.size, 1);
});

function tableOf(count: number): MessageTable {
  const table = new MessageTable();
  for (let position = 1; position <= count; position += 1) table.append({ ...refAt(position), time_ms: 9 });
  return table;
}

test('lowering the times of a table stops when its steps are used up', (t) => {
  const table = tableOf(3);
  let steps = 2;
  table.lowerTimes(5, () => steps-- > 0);
  t.deepEqual(
    Array.from(table.from(0), ({ time_ms }) => time_ms),
    [5, 5, 9],
  );
});

test('the sum of a part of a table is given up if it needs too many reads', (t) => {
  const [table, part] = [tableOf(10), new PositionSet()];
  part.add(3);
  t.deepEqual([table.sumOf(part, 10)?.count, table.sumOf(part, 9)], [1, null]);
});
