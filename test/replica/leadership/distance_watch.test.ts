import test from 'ava';
import { DistanceWatch } from '../../../src/ts/replica/leadership/distance_watch.js';

function watching(round_trips: Map<number, number>): { readonly watch: DistanceWatch; readonly said: string[] } {
  const said: string[] = [];
  const node = { round_trips };
  const watch = new DistanceWatch({ node, lease_ms: 300, lease_key: 'lease_key', warn: (line) => said.push(line) });
  return { watch, said };
}

test('a replica that is too far away for the lease is told once, with the lease that it needs', (t) => {
  const { watch, said } = watching(
    new Map([
      [2, 0.4],
      [3, 149.2],
    ]),
  );
  for (let look = 0; look < 100; look += 1) watch.look();
  t.is(said.length, 1);
  t.regex(said[0] ?? '', /^replica 3 is 150 ms away.* set lease_key to 1500 or more/);
});

test('a replica that answers slowly most of the time is not far away', (t) => {
  const round_trips = new Map([[2, 0]]);
  const { watch, said } = watching(round_trips);
  for (let look = 0; look < 100; look += 1) {
    round_trips.set(2, look % 10 === 0 ? 1 : 200);
    watch.look();
  }
  t.deepEqual(said, []);
});

test('who comes nearer, and goes away again, is told again', (t) => {
  const round_trips = new Map([[2, 100]]);
  const { watch, said } = watching(round_trips);
  for (const round_trip_ms of [100, 1, 100]) {
    round_trips.set(2, round_trip_ms);
    for (let look = 0; look < 30; look += 1) watch.look();
  }
  t.is(said.length, 2);
});
