import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { AppendTimer } from '../../../src/ts/paxos/storage/append_timer.js';
import { DiskWatch } from '../../../src/ts/replica/leadership/disk_watch.js';
import { VirtualClock } from '../../support/virtual_clock.js';

/** Replica 1 of three. No timer fires sooner than `turn_ms`, the length of a turn of its event loop. */
function replica({ peers_ms = [2, 2] as (number | null)[], turn_ms = 0, lag_reason = '', leads = true } = {}) {
  const clock = new VirtualClock();
  const now_ms = (): number => clock.monotonic_ms();
  const timer = new AppendTimer({
    monotonic_ms: now_ms,
    after: (delay_ms, run) => clock.after(Math.max(delay_ms, turn_ms), run),
  });
  const watch = new DiskWatch({
    log: {
      self: 1,
      groups: 1,
      replicas: [1, 2, 3].map((id) => ({ id, host: '', paxos_port: 0 })),
      mastership: () => (leads ? { role: 'master' } : { role: 'follower', master: 2 }),
      lag_reason,
    },
    timer,
    appendMsOf: async (id) => peers_ms[id - 2] ?? null,
    now_ms,
    logger: SILENT_LOGGER,
  });
  /** Appends twice a second, and resolves to whether the disk then counts as slow. */
  const isSlowAfter = async (seconds: number, append_ms: number): Promise<boolean> => {
    for (let count = 0; count < 2 * seconds; count += 1) {
      const append = {};
      timer.began(append);
      clock.advanceSync(append_ms);
      timer.ended(append);
      clock.advanceSync(500 - append_ms);
      await watch.poll();
    }
    return watch.slow_disk !== null;
  };
  return { watch, clock, isSlowAfter };
}

test('a disk that stays slow gives up leadership soon, and accepts it again late', async (t) => {
  const { watch, isSlowAfter } = replica();
  t.false(await isSlowAfter(20, 2));
  t.true(await isSlowAfter(10, 100));
  t.deepEqual(watch.slow_disk, { append_ms: 100, peers_append_ms: 2 });
  t.deepEqual(watch.faster_peers, [2, 3]);
  t.true(await isSlowAfter(50, 2));
  t.deepEqual(watch.faster_peers, []);
  t.false(await isSlowAfter(20, 2));
});

test('a few slow seconds do not count', async (t) => {
  const { isSlowAfter } = replica();
  await isSlowAfter(20, 2);
  t.false(await isSlowAfter(4, 400));
  t.false(await isSlowAfter(10, 2));
});

test('a busy event loop is no slow disk, and short turns do not hide one', async (t) => {
  t.false(await replica({ turn_ms: 100 }).isSlowAfter(30, 400));
  t.true(await replica({ turn_ms: 10 }).isSlowAfter(30, 100));
});

test('nothing moves unless a majority is known to be much faster', async (t) => {
  t.false(await replica({ peers_ms: [60, 100] }).isSlowAfter(30, 100));
  t.false(await replica({ peers_ms: [2, 100] }).isSlowAfter(30, 100));
  t.false(await replica({ peers_ms: [2, null] }).isSlowAfter(30, 100));
});

test('the appends of a catch-up count only on a master', async (t) => {
  t.false(await replica({ lag_reason: 'catching up', leads: false }).isSlowAfter(30, 100));
  t.true(await replica({ lag_reason: 'catching up' }).isSlowAfter(30, 100));
});

test('an idle disk does not count as slow for ever', async (t) => {
  const { watch, clock, isSlowAfter } = replica();
  t.true(await isSlowAfter(10, 100));
  clock.advanceSync(120_000);
  await watch.poll();
  t.is(watch.slow_disk, null);
});
