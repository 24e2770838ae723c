/**
 * Each Get tells the store how many of the items that it acknowledges were handled, retried, dead-lettered or dropped.
 * An item is counted when it leaves the window of in-flight items.
 */
import test from 'ava';
import { HandlingCounts } from '../../../src/ts/consumer/fetch/handling_counts.js';
import { Window } from '../../../src/ts/consumer/fetch/window.js';
import { WIRE_CURSOR_NONE } from '../../../src/ts/protocol/limits.js';
import { queueItem } from '../../support/items.js';

const WIDE = { items_max: 1_000, bytes_max: 1_000_000 };

test('counts exactly the items that leave the window', (t) => {
  const window = new Window(WIDE);
  const counts = new HandlingCounts();
  window.add([1n, 2n, 3n, 4n, 5n].map((cursor_id) => queueItem('x', 0n, { cursor_id })));
  window.finish(1n, 'handled');
  window.finish(2n, 'dead_lettered');
  window.finish(3n, 'retried');
  window.finish(5n, 'dropped');
  t.is(window.takeFinished(5n, counts), 3n);
  const none_acknowledged = { from_cursor_id: WIRE_CURSOR_NONE, handled: 1, retried: 1, dead_lettered: 1, dropped: 0 };
  t.deepEqual(counts.report, none_acknowledged);
  counts.restart(3n);
  t.is(counts.report, null);
  window.finish(4n, 'handled');
  t.is(window.takeFinished(5n, counts), 5n);
  t.deepEqual(counts.report, { from_cursor_id: 3n, handled: 1, retried: 0, dead_lettered: 0, dropped: 1 });
});

test('ignores items that are already acknowledged, and repeats the counts of an unanswered Get', (t) => {
  const counts = new HandlingCounts();
  counts.restart(4n);
  counts.add(4n, ['handled']);
  t.is(counts.report, null);
  counts.add(5n, ['handled', 'retried']);
  t.deepEqual(counts.report, { from_cursor_id: 4n, handled: 1, retried: 1, dead_lettered: 0, dropped: 0 });
  counts.add(6n, ['handled']);
  t.deepEqual(counts.report, { from_cursor_id: 4n, handled: 2, retried: 1, dead_lettered: 0, dropped: 0 });
});
