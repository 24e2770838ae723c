import test from 'ava';
import { HandlingTally } from '../../../src/ts/consumer/fetch/handling_counts.js';
import { Window } from '../../../src/ts/consumer/fetch/window.js';
import { queueItem } from '../../support/items.js';

const NONE = 0xffff_ffff_ffff_ffffn;
const WIDE = { items_max: 1_000, bytes_max: 1_000_000 };

test('counts exactly what the window lets go of', (t) => {
  const window = new Window(WIDE);
  const tally = new HandlingTally(NONE);
  window.add([1n, 2n, 3n, 4n, 5n].map((cursor_id) => queueItem('x', 0n, { cursor_id })));
  window.finish(1n, 'handled');
  window.finish(2n, 'dead_lettered');
  window.finish(3n, 'retried');
  window.finish(5n, 'dropped');
  t.is(window.takeFinished(5n, tally), 3n);
  const none_acknowledged = { from_cursor_id: NONE, handled: 1, retried: 1, dead_lettered: 1, dropped: 0 };
  t.deepEqual(tally.report, none_acknowledged);
  tally.restart(3n);
  t.is(tally.report, null);
  window.finish(4n, 'handled');
  t.is(window.takeFinished(5n, tally), 5n);
  t.deepEqual(tally.report, { from_cursor_id: 3n, handled: 1, retried: 0, dead_lettered: 0, dropped: 1 });
});

test('what is acknowledged already does not count, and what had no answer is said once more', (t) => {
  const tally = new HandlingTally(NONE);
  tally.restart(4n);
  tally.add(4n, ['handled']);
  t.is(tally.report, null);
  tally.add(5n, ['handled', 'retried']);
  t.deepEqual(tally.report, { from_cursor_id: 4n, handled: 1, retried: 1, dead_lettered: 0, dropped: 0 });
  tally.add(6n, ['handled']);
  t.deepEqual(tally.report, { from_cursor_id: 4n, handled: 2, retried: 1, dead_lettered: 0, dropped: 0 });
});
