/** A partition at feature level 2, and its conversion to level 3. */
import test from 'ava';
import { timeToNextTimer } from '../../../../../src/ts/store/host/partitions/tick.js';
import { like } from '../../../../support/like.js';
import { bodies, keyed, LEASE_MS } from './fixture.js';
import { ONE_GROUP, SteppedQueue } from './stepped.js';

const level2Queue = () => new SteppedQueue({}, ONE_GROUP, 2);

test('at level 2, a receive ends an expired lease without a tick', (t) => {
  const queue = level2Queue();
  queue.add('a');
  queue.receive();
  queue.advance(LEASE_MS);
  like(t, queue.receive(), [{ body: 'a', attempt: 2 }]);
});

test('at level 2, a tick ends an expired lease', (t) => {
  const queue = level2Queue();
  queue.add('a');
  queue.receive();
  queue.tick(LEASE_MS);
  like(t, queue.counts(), { ready: 1, in_flight: 0 });
});

test('at level 2, a tick removes only the messages that the group has taken', (t) => {
  const queue = level2Queue();
  queue.send(['a', 'b']);
  queue.ack(queue.receive({ max: 1 }));
  queue.tick(queue.partition.settings.history_ms);
  t.deepEqual(queue.drain(), ['b']);
});

test('at level 2, a reply does not continue a key behind a message in backoff', (t) => {
  const queue = level2Queue();
  queue.send(keyed('a1', 'a2', 'a3'));
  const leased = queue.receive({ max: 2, per_key: 2 });
  queue.nack(leased.slice(1));
  queue.release(leased.slice(0, 1));
  t.deepEqual(bodies(queue.receive({ per_key: 3 })), ['a1']);
});

test('the first command of level 3 keeps the leases, the backlog and the order of each key', (t) => {
  const queue = level2Queue();
  queue.send(keyed('a1', 'a2', 'b1'));
  const leased = queue.receive({ max: 1 });
  queue.replica.level = 3;
  queue.add('urgent', { priority: 9 });
  t.deepEqual(queue.drain(), ['urgent', 'b1']);
  t.deepEqual(queue.ack(leased), [true]);
  t.deepEqual(queue.drain(), ['a2']);
});

test('a converted group without a backlog asks for a tick to schedule its leases', (t) => {
  const queue = level2Queue();
  queue.add('a');
  const leased = queue.receive();
  queue.replica.level = 3;
  queue.extend(leased);
  t.is(timeToNextTimer(queue.partition, queue), 0);
  queue.tick();
  t.is(timeToNextTimer(queue.partition, queue), LEASE_MS);
});
