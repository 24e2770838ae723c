import test from 'ava';
import { FairQueue, PROVIDER_CALLS_PER_S, sourceOf, WAITING_MAX } from '../../../src/ts/gateway/sign_in/fair_queue.js';

test('a source is the connection and then the forwarded addresses, without ports, and with IPv6 by its /64', (t) => {
  const forwarded = 'unknown, [2001:db8::1:2:3:4]:80, 192.0.2.7:5123';
  t.deepEqual(sourceOf('::ffff:127.0.0.1', forwarded), ['anonymous', '127.0.0.1', '192.0.2.7', '2001:db8:0:0', '']);
  t.deepEqual(sourceOf('2001:db8:0:0:5:6:7:8'), sourceOf('2001:db8::9'));
  t.is(sourceOf('::1', '192.0.2.1,'.repeat(1_000)).length, 6);
});

test('a call passes a full queue of calls from elsewhere, however many names they invent', async (t) => {
  const queue = new FairQueue();
  const count = { served: 0, refused: 0 };
  const flood_size = PROVIDER_CALLS_PER_S + 2 * WAITING_MAX;
  for (let index = 0; index < flood_size; index += 1) {
    queue.turn(['proxy', 'flood', String(index)]).then(
      () => (count.served += 1),
      () => (count.refused += 1),
    );
  }
  const turns = [queue.turn(['proxy', 'ada']), queue.turn(['bob'])];
  await Promise.resolve();
  const served_before = count.served;
  t.is(flood_size - count.served - count.refused <= WAITING_MAX, true);
  await Promise.all(turns);
  // A late timer serves a second's calls at once.
  t.true(count.served - served_before <= PROVIDER_CALLS_PER_S + 2);
});

test("a call keeps its place when a full queue refuses its neighbour's calls", async (t) => {
  const queue = new FairQueue();
  const flood = (source: string[], calls: number): void => {
    for (let index = 0; index < calls; index += 1) queue.turn(source).catch(() => undefined);
  };
  flood(['earlier'], PROVIDER_CALLS_PER_S + 5);
  const turns = [['person', 'ada'], ['anonymous']].map((source) => queue.turn(source).then(() => source));
  flood(['person', 'flood'], WAITING_MAX);
  t.deepEqual(await Promise.race(turns), ['person', 'ada']);
});
