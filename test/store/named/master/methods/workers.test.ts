/** How long a master remembers the workers that clients report. */
import test from 'ava';
import { Workers } from '../../../../../src/ts/store/delivery/workers.js';

const GROUP = { queue_uid: 1, queue_id: 2, group_id: 3 };

/** Worker "a" was reported at the time 0. */
function start() {
  const time = { now_ms: 0 };
  const workers = new Workers({ monotonic_ms: () => time.now_ms });
  workers.report(GROUP, ['a']);
  return { time, workers };
}

test('the names of the workers leave out one that has been silent for 30 s', (t) => {
  const { time, workers } = start();
  time.now_ms = 29_999;
  workers.report(GROUP, ['c', 'b']);
  t.deepEqual(workers.names(GROUP), ['a', 'b', 'c']);
  time.now_ms = 30_000;
  t.deepEqual(workers.names(GROUP), ['b', 'c']);
});

test('a worker that returns after its time counts again', (t) => {
  const { time, workers } = start();
  time.now_ms = 30_000;
  t.is(workers.count(GROUP), 0);
  workers.report(GROUP, ['a']);
  t.is(workers.count(GROUP), 1);
});

test('reports drop silent workers even if no request reads the count', (t) => {
  const { time, workers } = start();
  time.now_ms = 30_000;
  workers.report(GROUP, ['b']);
  // At the earlier time, the reading itself drops nothing.
  time.now_ms = 0;
  t.deepEqual(workers.names(GROUP), ['b']);
});
