import test from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { DistanceWatch } from '../../../src/ts/replica/leadership/distance_watch.js';

function watching(round_trips: Map<number, number>): { readonly watch: DistanceWatch; readonly lines: string[] } {
  const lines: string[] = [];
  const node = { round_trips };
  const logger = lineLogger((_level, line) => lines.push(line));
  const watch = new DistanceWatch({ node, lease_ms: 300, lease_key: 'lease_key', logger });
  return { watch, lines };
}

test('warns once about a peer that is too distant for the lease, and recommends a lease', (t) => {
  const { watch, lines } = watching(
    new Map([
      [2, 0.4],
      [3, 149.2],
    ]),
  );
  for (let poll = 0; poll < 100; poll += 1) watch.poll();
  t.is(lines.length, 1);
  t.regex(lines[0] ?? '', /^lease is too short .* replica=3 round_trip_ms=150 .* key=lease_key recommended_ms=1500$/);
});

test('does not warn about a busy peer that sometimes answers quickly', (t) => {
  const round_trips = new Map([[2, 0]]);
  const { watch, lines } = watching(round_trips);
  for (let poll = 0; poll < 100; poll += 1) {
    round_trips.set(2, poll % 10 === 0 ? 1 : 200);
    watch.poll();
  }
  t.deepEqual(lines, []);
});

test('warns again if the round trip recovers and then grows again', (t) => {
  const round_trips = new Map([[2, 100]]);
  const { watch, lines } = watching(round_trips);
  for (const round_trip_ms of [100, 1, 100]) {
    round_trips.set(2, round_trip_ms);
    for (let poll = 0; poll < 30; poll += 1) watch.poll();
  }
  t.is(lines.length, 2);
});

test('advises a shorter distance if the lease cannot be configured', (t) => {
  const lines: string[] = [];
  const logger = lineLogger((_level, line) => lines.push(line));
  const watch = new DistanceWatch({
    node: { round_trips: new Map([[2, 50]]) },
    lease_ms: 300,
    lease_key: null,
    logger,
  });
  for (let poll = 0; poll < 20; poll += 1) watch.poll();
  t.regex(lines[0] ?? '', /^lease is too short .*; place the nodes of a store closer .* round_trip_ms_max=30$/);
});
