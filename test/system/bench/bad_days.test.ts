// Tests the calculations of the bad-days benchmark. long/bad_days.test.ts runs it.
import test from 'ava';
import { Ledger, NO_VIOLATIONS } from '../../../bench/bad_days/ledger.js';
import {
  isNormal,
  rateOf,
  recoverySeconds,
  type Second,
  Timeline,
  windowsOf,
} from '../../../bench/bad_days/timeline.js';
import { target } from '../../../bench/bad_days/verdict.js';
import { loadChartOf } from '../../../bench/report/chart.js';

function ledgerOf(keys: number, messages: number): Ledger {
  const ledger = new Ledger(keys);
  while (ledger.count < messages) ledger.add();
  return ledger;
}

/** One second for each character: `.` is normal, `r` has a low rate, and `p` has a high p99. */
function secondsOf(pattern: string): Second[] {
  return [...pattern].map((kind) => {
    return {
      offered: 100,
      confirmed: kind === 'r' ? 89 : 90,
      failed: 0,
      handled: 0,
      p50_ms: 5,
      p99_ms: kind === 'p' ? 21 : 20,
    };
  });
}

test('the check allows redeliveries, late confirmations, dead letters and both ends of an unknown outcome', (t) => {
  const ledger = ledgerOf(1, 5);
  ledger.confirm(0, 'dead');
  t.true(ledger.handle(1, 'early'));
  ledger.confirm(1, 'early');
  t.false(ledger.handle(1, 'early'));
  ledger.reject(2);
  ledger.handle(4, 'unknown');
  ledger.find(0, 'dead');
  t.deepEqual(ledger.check(), NO_VIOLATIONS);
});

test('the check finds one lost message among many, and adds it to earlier findings', (t) => {
  const ledger = ledgerOf(7, 140_000);
  for (let number = 0; number < ledger.count; number += 1) {
    ledger.confirm(number, String(number));
    if (number !== 131_072) ledger.handle(number, String(number));
  }
  t.deepEqual(ledger.check(), { ...NO_VIOLATIONS, lost: 1 });
  t.is(ledger.check(ledger.check()).lost, 2);
});

test('the check finds a message with two ids', (t) => {
  const ledger = ledgerOf(1, 2);
  for (const id of ['a', 'b', 'a']) ledger.handle(0, id);
  ledger.handle(1, 'c');
  ledger.confirm(1, 'd');
  t.deepEqual(ledger.check(), { ...NO_VIOLATIONS, stored_twice: 2 });
});

test('the check compares the order only within a key', (t) => {
  const reordered = (keys: number): number => {
    const ledger = ledgerOf(keys, 4);
    for (const number of [1, 3, 2, 0]) ledger.handle(number, String(number));
    return ledger.check().reordered;
  };
  t.deepEqual([0, 1, 2, 4].map(reordered), [0, 2, 1, 0]);
});

test('the check finds stored messages that were refused or never sent', (t) => {
  const ledger = ledgerOf(1, 2);
  ledger.reject(0);
  for (const number of [0, 1, 2, Number.NaN]) ledger.handle(number, String(number));
  ledger.reject(1);
  t.deepEqual(ledger.check(), { ...NO_VIOLATIONS, wrongly_stored: 4 });
});

test('a recovery begins with five seconds in a row whose rate and p99 are both normal', (t) => {
  const recovery = (pattern: string, from_s: number): number =>
    recoverySeconds(secondsOf(pattern), from_s, (second) => isNormal(second, 100, 10));
  t.is(recovery('.....', 0), 0);
  t.is(recovery('rrpp.....', 1), 3);
  t.is(recovery('p....r.....', 0), 6);
  t.is(recovery('......r.....', 5.5), 1.5, 'earlier seconds do not count');
  t.is(recovery('r....', 0), Infinity);
});

test('a timeline has the seconds in which nothing happened, but not the current one', (t) => {
  let now_s = 0.5;
  const timeline = new Timeline(() => now_s);
  for (let latency_ms = 100; latency_ms > 0; latency_ms -= 1) timeline.count('confirmed', latency_ms);
  now_s = 3.2;
  timeline.count('confirmed', 1);
  const { seconds } = timeline;
  t.deepEqual(
    seconds.map(({ p99_ms }) => p99_ms),
    [99, Infinity, Infinity],
  );
  t.deepEqual(
    windowsOf(seconds, 2).map((window) => rateOf(window, 'confirmed')),
    [50, 0],
  );
  t.deepEqual(windowsOf(seconds, 10), [[...seconds]]);
});

test('a value that could not be measured misses its target', (t) => {
  t.deepEqual(
    [15, 16, Infinity, Number.NaN].map((value) => target('seconds', value, '<=', 15).met),
    [true, false, false, false],
  );
});

test('the load chart draws a collapse to the right of and below a confirmed load', (t) => {
  const chart = loadChartOf(
    [
      { offered_per_s: 50, confirmed_per_s: 50 },
      { offered_per_s: 500, confirmed_per_s: 0 },
    ],
    100,
  );
  const [normal, collapse] = chart.matchAll(/<circle cx="(\d+)" cy="(\d+)"/g);
  t.true([1, 2].every((axis) => Number(collapse?.[axis]) > Number(normal?.[axis])));
});
