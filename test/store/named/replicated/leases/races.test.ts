/** The guards of the lease state against requests that arrive late, twice or out of order. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { LeaseNumbers, LOST } from '../../../../../src/ts/store/named/replicated/leases/lease_numbers.js';
import { ENDED_LEASES_MAX } from '../../../../../src/ts/store/named/replicated/leases/limits.js';
import { bodies, keyed, LEASE_MS, TestQueue } from './fixture.js';

test('a forgotten lease stays lost when the ending of an older lease is forgotten after it', (t) => {
  const leases = new LeaseNumbers();
  const [long, lost] = [leases.issue(), leases.issue()];
  // The first eviction forgets half of the endings, so it ends with that of the long lease.
  leases.end(lost, LOST);
  for (let count = 1; count < ENDED_LEASES_MAX / 2; count += 1) leases.end(leases.issue(), SettleAction.RELEASE);
  leases.end(long, SettleAction.NACK);
  for (let count = 0; count < ENDED_LEASES_MAX / 2; count += 1) leases.end(leases.issue(), SettleAction.RELEASE);
  t.is(leases.size, ENDED_LEASES_MAX / 2);
  t.deepEqual([leases.endingOf(lost), leases.endingOf(long)], [LOST, LOST]);
});

test('a lease number that has not been issued is lost', (t) => {
  const leases = new LeaseNumbers();
  t.is(leases.endingOf(leases.issue() + 1), LOST);
});

test('a late copy of a short extension does not shorten a later one', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const leased = queue.receive();
  const short = { action: SettleAction.EXTEND, duration_ms: 10, deadlines: [LEASE_MS] };
  queue.settle(leased, short);
  queue.extend(leased, 1_000);
  queue.settle(leased, short);
  queue.tick(999);
  t.deepEqual(queue.receive(), []);
});

test('a late ack of a later message fails once the first message of its key is leased again', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2'));
  const expired = queue.receive({ per_key: 2 });
  queue.tick(LEASE_MS);
  const again = queue.receive();
  t.deepEqual(queue.ack(expired.slice(1)), [false]);
  queue.ack(again);
  t.deepEqual(bodies(queue.receive()), ['a2']);
});

test('a repeated receive does not shorten a lease that was extended in between', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.extend(queue.receive({ request_id: 'r' }), 2 * LEASE_MS);
  queue.receive({ request_id: 'r' });
  queue.tick(2 * LEASE_MS - 1);
  t.deepEqual(queue.receive(), []);
});
