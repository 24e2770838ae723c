/** Tests how a scheduler tracks its consumers' liveness, load and weights, in simulated time. */
import test from 'ava';
import { Balance, type BalanceSettings } from '../../src/ts/scheduler/balance.js';
import { LoadWindow, loadOf } from '../../src/ts/scheduler/load_window.js';

const SETTINGS: BalanceSettings = {
  scheduler_use_init_weight: 1,
  scheduler_max_load: 80,
  scheduler_max_mean_load_percent: 150,
  scheduler_max_init_weight_percent: 200,
  scheduler_weight_sticky: 50,
  scheduler_load_sticky: 5,
  scheduler_get_scale_interval_s: 3,
  scheduler_hash_keep_time_s: 20,
  scheduler_load_balance_interval_s: 2,
  scheduler_load_use_proc_used_ratio: 0,
};
const IDLE = { cpu: 0, proc_used_ratio: 0 };

function addrOf(port: number) {
  return { ip: '127.0.0.1', port, paxos_port: 0 };
}

function listed(ports: readonly number[], scale = 1000) {
  return ports.map((port) => ({ addr: addrOf(port), scale, consumer_group_ids: [] }));
}

/** Advances time in steps of one second. The consumers in `living` report every 3 s. */
function run(balance: Balance, from_s: number, to_s: number, living: readonly number[], cpu = 0): void {
  for (let at_s = from_s; at_s < to_s; at_s += 1) {
    if (at_s % 3 === 0) {
      for (const port of living) balance.report(addrOf(port), { cpu, proc_used_ratio: 0 }, at_s * 1_000);
    }
    balance.tick(at_s * 1_000);
  }
}

function scales(balance: Balance): number[] {
  return balance.scales().map(({ scale }) => scale);
}

test('a new leader is not ready until all consumers have reported or timed out, and zeroes no weight before that', (t) => {
  const balance = new Balance(listed([1, 2]), SETTINGS, 0);
  t.false(balance.ready);
  t.true(balance.report(addrOf(1), IDLE, 0));
  t.false(balance.ready);
  run(balance, 0, 20, [1]);
  t.false(balance.ready);
  t.deepEqual(scales(balance), [1000, 1000]);
  t.true(balance.report(addrOf(2), IDLE, 19_000));
  t.true(balance.ready);

  const other = new Balance(listed([1, 2]), SETTINGS, 0);
  run(other, 0, 23, [1]);
  t.true(other.ready);
  t.deepEqual(scales(other), [1000, 0]);
});

test('an idle cluster detects a dead consumer within scheduler_hash_keep_time_s plus one round, and revives it', (t) => {
  const balance = new Balance(listed([1, 2, 3]), SETTINGS, 0);
  run(balance, 0, 31, [1, 2, 3]);
  // The last report of consumer 3 was at 30 s.
  run(balance, 31, 50, [1, 2]);
  t.deepEqual(scales(balance), [1000, 1000, 1000]);
  run(balance, 50, 53, [1, 2]);
  t.deepEqual(scales(balance), [1000, 1000, 0]);
  balance.report(addrOf(3), IDLE, 60_000);
  t.deepEqual(balance.tick(60_000)?.revived, [{ ip: '127.0.0.1', port: 3 }]);
  t.deepEqual(scales(balance), [1000, 1000, 1000]);
});

test('declares no consumer dead between two reports, however long the report interval is', (t) => {
  const balance = new Balance(listed([1, 2, 3]), { ...SETTINGS, scheduler_get_scale_interval_s: 30 }, 0);
  for (let at_s = 1; at_s < 300; at_s += 1) {
    // The reports are staggered, so that some consumer has always reported recently.
    if (at_s % 10 === 0) balance.report(addrOf(((at_s / 10) % 3) + 1), IDLE, at_s * 1_000);
    balance.tick(at_s * 1_000);
    t.false(scales(balance).includes(0), `after ${at_s} s`);
  }
});

test('resets instead of declaring all consumers dead when none has reported', (t) => {
  const balance = new Balance(listed([1, 2]), SETTINGS, 0);
  run(balance, 0, 10, [1, 2]);
  t.true(balance.ready);
  t.deepEqual(balance.tick(100_000), { died: [], revived: [], reweighed: 0 });
  t.false(balance.ready);
  t.deepEqual(scales(balance), [1000, 1000]);
  for (const port of [1, 2]) balance.report(addrOf(port), IDLE, 101_000);
  t.true(balance.ready);
});

test('accepts only configured consumers, and lists them by address', (t) => {
  const balance = new Balance(listed([3, 1, 2]), SETTINGS, 0);
  t.false(balance.report(addrOf(9), IDLE, 0));
  t.deepEqual(
    balance.scales().map(({ addr }) => addr.port),
    [1, 2, 3],
  );
});

test('a changed configuration adds, removes and reweighs consumers at once', (t) => {
  const balance = new Balance(listed([1, 2]), SETTINGS, 0);
  run(balance, 0, 10, [1, 2]);
  balance.configure([...listed([2], 500), ...listed([3])], SETTINGS, 10_000);
  t.deepEqual(balance.scales(), [
    { addr: { ip: '127.0.0.1', port: 2 }, scale: 500 },
    { addr: { ip: '127.0.0.1', port: 3 }, scale: 1000 },
  ]);
  run(balance, 10, 29, [2]);
  t.deepEqual(scales(balance), [500, 1000], 'the new consumer gets time to report');
});

test('small weights are not lost to rounding', (t) => {
  const settings = { ...SETTINGS, scheduler_use_init_weight: 0, scheduler_weight_sticky: 0 };
  const balance = new Balance(listed([1, 2], 1), settings, 0);
  for (let at_s = 0; at_s < 60; at_s += 1) {
    for (const port of [1, 2])
      balance.report(addrOf(port), { cpu: port === 1 ? 99 : 5, proc_used_ratio: 0 }, at_s * 1_000);
    balance.tick(at_s * 1_000);
  }
  t.deepEqual(scales(balance), [1, 2]);
});

test('the load follows the moving average, but ignores small fluctuations', (t) => {
  const window = new LoadWindow();
  t.is(window.load, null);
  for (const load of [50, 54, 46]) window.add(load, 5);
  t.is(window.load, 50);
  t.is(window.balancing_load, 50);
  for (let i = 0; i < 6; i += 1) window.add(80, 5);
  t.is(window.load, 80);
  window.restart();
  for (const load of [80, 80, 20, 20]) window.add(load, 5);
  t.is(window.balancing_load, null, 'two reports are stale, and the other two are too few');
  window.add(20, 5);
  t.is(window.balancing_load, 20);
  t.is(loadOf({ cpu: 40, proc_used_ratio: 50 }, 1), 60);
  t.is(loadOf({ cpu: 33, proc_used_ratio: 50 }, 0), 33);
});

test('a consumer loses its weight when it stops and regains it when it returns, despite late requests', (t) => {
  const balance = new Balance(listed([1, 2]), SETTINGS, 0);
  balance.report(addrOf(1), IDLE, 0, 7n);
  balance.leave(addrOf(1), 7n, 0);
  t.deepEqual(scales(balance), [0, 1000]);
  balance.report(addrOf(1), IDLE, 0, 7n);
  run(balance, 0, 5, [2]);
  t.deepEqual(scales(balance), [0, 1000]);
  balance.report(addrOf(1), IDLE, 5_000, 8n);
  balance.leave(addrOf(1), 7n, 5_000);
  t.deepEqual(scales(balance), [1000, 1000]);
});

test('a consumer keeps its weight while another process reports from its address', (t) => {
  const balance = new Balance(listed([1, 2]), SETTINGS, 0);
  for (const process_id of [8n, 7n]) balance.report(addrOf(1), IDLE, 0, process_id);
  balance.leave(addrOf(1), 7n, 1_000);
  t.deepEqual(scales(balance), [1000, 1000]);
  balance.leave(addrOf(1), 8n, 1_000);
  t.deepEqual(scales(balance), [0, 1000]);
});
