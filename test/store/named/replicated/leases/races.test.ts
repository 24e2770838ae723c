/** The guards of the lease state against requests that arrive late, twice or out of order. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import {
  ENDED_LEASES_MAX,
  INSTANCE_STEPS_MAX,
  RECONCILED_READS_MAX,
} from '../../../../../src/ts/store/queue/limits.js';
import { LeaseNumbers, LOST } from '../../../../../src/ts/store/queue/tables/lease_numbers.js';
import { bodies, keyed, LEASE_MS, START_MS, TestQueue } from './fixture.js';
import { Jobs } from './jobs.js';

const HOUR_MS = 3_600_000;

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

/** A queue with this many messages in flight, which must be a multiple of 1,000. */
function withLeases(count: number) {
  const queue = new TestQueue();
  queue.replica.twin = null;
  for (let sent = 0; sent < count; sent += 1_000) {
    queue.send(Array(1_000).fill('m'));
    queue.receive({ lease_ms: HOUR_MS });
  }
  return queue;
}

test('an extension revives no lease while a replay has yet to count the leases of each tenant', (t) => {
  const queue = withLeases(4 * INSTANCE_STEPS_MAX);
  queue.send(['expiring']);
  const expiring = queue.receive({ lease_ms: 5 });
  queue.advance(1);
  queue.send(['replayed']);
  queue.ack(queue.receive());
  queue.tick(5);
  const revive = () => queue.settle(expiring, { action: SettleAction.EXTEND, revives: true });
  t.is(queue.apply('replay', { since_ms: START_MS + 1 }), 1);
  t.deepEqual(revive(), [false]);
  for (let ticks = 0; ticks < 10; ticks += 1) queue.tick();
  t.deepEqual(revive(), [true]);
});

test('a group accounts for more unsettled messages than reconciliation reads', (t) => {
  const group = withLeases(RECONCILED_READS_MAX + 1_000).group();
  group.unsettled.values = () => t.fail('every message is read');
  t.deepEqual(group.accountedFor(), group.ledger.entered);
});

test('a second abort of a running message keeps the first reason, and is not counted', (t) => {
  const queue = new Jobs();
  const id = queue.add('a');
  queue.receive();
  for (const reason of ['first', 'second']) queue.abort(id, 0, reason);
  const reason = queue.status(id)?.reason;
  t.is(reason && queue.replica.read(reason), 'first');
  t.is(queue.group().aborts?.total, 1);
});

test('tenants with equal shares take turns, although one has only older messages', (t) => {
  const queue = new TestQueue();
  for (const tenant of 'ab') queue.send(Array(3).fill({ body: tenant, tenant }));
  const takeOne = () => {
    const leased = queue.receive({ max: 1 });
    queue.ack(leased);
    return bodies(leased);
  };
  t.is(Array.from({ length: 6 }, takeOne).join(''), 'ababab');
});
