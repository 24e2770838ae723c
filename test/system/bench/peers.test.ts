/** Tests the comparisons of the `peers` benchmark. long/peers.test.ts runs it. */
import test from 'ava';
import { NO_COST, NO_LATENCIES } from '../../../bench/common/row.js';
import { compareCheckouts, compareRounds, compareVariants, type Rounds } from '../../../bench/peers/comparison.js';
import { byServers, WORKLOADS } from '../../../bench/peers/workloads.js';
import { like } from '../../support/like.js';

const LABELS = { subject: 'peers', engine: 'native', case: 'cycle', payload_bytes: 100 } as const;

/** Each value is both the rate and the latency of its round. */
function rounds(system: string, values: readonly number[]): Rounds {
  const empty = { ...NO_COST, ...NO_LATENCIES, failed: 0 };
  return { system, stats: values.map((value) => ({ ...empty, items_per_s: value, p50_ms: value, p99_ms: value })) };
}

test('compares with the peer that has the highest rate, or in an open loop the lowest latency', (t) => {
  const own = rounds('own', [60, 30, 120]);
  const peers = [rounds('low', [10, 5, 60]), rounds('high', [30, 30, 40])];
  const rows = compareRounds({ ...LABELS, concurrency: 1 }, own, peers);
  like(t, rows, [
    { system: 'own', items_per_s: 60, p999_ms: null, details: { rate_of_best_peer: 2 } },
    { system: 'low', items_per_s: 10 },
    { system: 'high', items_per_s: 30 },
  ]);
  const [open_loop] = compareRounds({ ...LABELS, concurrency: 0 }, own, peers);
  t.deepEqual(open_loop?.details, { p50_of_best_peer: 6, p99_of_best_peer: 6 });
  t.is(compareRounds({ ...LABELS, concurrency: 1 }, own, [])[0]?.details, undefined);
});

test('compares every checkout with the best peer, and not with another checkout', (t) => {
  const labels = { ...LABELS, concurrency: 1 };
  const rows = compareCheckouts(labels, rounds('own', [60]), [rounds('other', [90])], [rounds('peer', [30])]);
  t.deepEqual(
    rows.map(({ system, details }) => [system, details]),
    [
      ['own', { rate_of_best_peer: 2 }],
      ['other', { checkout_rate_of_best_peer: 3 }],
      ['peer', undefined],
    ],
  );
});

test('relates each variant to the base, in rows that name no system', (t) => {
  const variants = [rounds('down', [90]), rounds('frozen', [50])];
  const rows = compareVariants({ ...LABELS, concurrency: 1 }, variants, rounds('plain', [100]), 'of_plain');
  t.deepEqual(
    rows.map((row) => [row.case, row.system, row.details]),
    [
      ['cycle, down', undefined, { of_plain: 0.9 }],
      ['cycle, frozen', undefined, { of_plain: 0.5 }],
      ['cycle, plain', undefined, undefined],
    ],
  );
});

test('large bodies do not share servers with the workload whose memory is compared', (t) => {
  const partsOf = (...parts: string[]) =>
    byServers(WORKLOADS.filter(({ part }) => parts.includes(part))).map((list) => list.map(({ part }) => part));
  t.deepEqual(partsOf('cycle', '64k', 'single'), [['cycle', 'single'], ['64k']]);
  t.deepEqual(partsOf('512k'), [['512k']]);
});
