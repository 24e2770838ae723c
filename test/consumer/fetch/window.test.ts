/** The window holds the items of a queue that are fetched but not acknowledged, in cursor order. */
import test from 'ava';
import { Window } from '../../../src/ts/consumer/fetch/window.js';
import { queueItem } from '../../support/items.js';
import { fc } from '../../support/seeded.js';

const WIDE = { items_max: 1_000, bytes_max: 1_000_000 };
const ALL = 1_000_000n;
const uncounted = { add: () => undefined };

function itemAt(cursor_id: bigint, text = 'x') {
  return queueItem(text, 0n, { cursor_id });
}

test('removes only the items before the first unfinished one, whatever order they finish in', (t) => {
  const window = new Window(WIDE);
  window.add([3n, 4n, 9n].map((cursor) => itemAt(cursor)));
  window.finish(4n, 'handled');
  t.is(window.takeFinished(ALL, uncounted), null);
  window.finish(3n, 'handled');
  t.is(window.takeFinished(ALL, uncounted), 4n);
  t.is(window.first, 9n);
  window.finish(9n, 'handled');
  // If the store has moved its fetch cursor back to 8, item 9 cannot be acknowledged yet.
  t.is(window.takeFinished(8n, uncounted), null);
  t.is(window.takeFinished(9n, uncounted), 9n);
  t.true(window.empty);
});

test('removes items that share a cursor together', (t) => {
  const window = new Window(WIDE);
  t.is(window.add([itemAt(4n), itemAt(4n), itemAt(5n)]).length, 3);
  window.finish(4n, 'handled');
  t.is(window.takeFinished(ALL, uncounted), null);
  window.finish(4n, 'handled');
  t.is(window.takeFinished(ALL, uncounted), 4n);
});

test('filters out redelivered items that are in flight, but not those already removed', (t) => {
  const window = new Window(WIDE);
  window.add([itemAt(5n), itemAt(6n), itemAt(7n)]);
  window.finish(5n, 'handled');
  window.finish(6n, 'handled');
  window.takeFinished(5n, uncounted);
  const again = window.add([4n, 5n, 6n, 7n, 8n].map((cursor) => itemAt(cursor)));
  t.deepEqual(
    again.map(({ cursor_id }) => cursor_id),
    [4n, 5n, 8n],
  );
  t.is(window.takeFinished(ALL, uncounted), null);
  window.finish(4n, 'handled');
  window.finish(5n, 'handled');
  t.is(window.takeFinished(ALL, uncounted), 6n);
});

test('limits both the number of items and their bytes', (t) => {
  const window = new Window({ items_max: 3, bytes_max: 10 });
  window.add([itemAt(1n, 'abc')]);
  t.is(window.capacityAfter(ALL), 2);
  window.add([itemAt(2n, 'abcdefgh')]);
  t.is(window.capacityAfter(ALL), 0);
  window.finish(2n, 'handled');
  t.is(window.capacityAfter(ALL), 0);
  window.finish(1n, 'handled');
  window.takeFinished(ALL, uncounted);
  t.is(window.capacityAfter(ALL), 3);
});

test('does not count items that the store has yet to redeliver against the capacity', (t) => {
  const window = new Window({ items_max: 4, bytes_max: 1_000 });
  window.add([1n, 2n, 3n, 4n].map((cursor) => itemAt(cursor)));
  t.deepEqual(
    [4n, 3n, 1n, -1n].map((last) => window.capacityAfter(last)),
    [0, 1, 3, 4],
  );
});

test('always advances exactly to the last item before the first unfinished one', (t) => {
  const fetched = fc.array(fc.record({ step: fc.integer({ min: 0, max: 2 }), finished: fc.boolean() }));
  fc.assert(
    fc.property(fetched, (items) => {
      const window = new Window(WIDE);
      let at = 1n;
      const cursors = items.map(({ step }) => {
        at += BigInt(step);
        return at;
      });
      window.add(cursors.map((cursor) => itemAt(cursor)));
      for (const [index, { finished }] of items.entries()) if (finished) window.finish(cursors[index] ?? 0n, 'handled');
      const open = cursors.filter((_, index) => items[index]?.finished === false);
      const best = cursors.filter((cursor) => open.every((other) => cursor < other)).at(-1) ?? null;
      return window.takeFinished(ALL, uncounted) === best;
    }),
  );
  t.pass();
});
