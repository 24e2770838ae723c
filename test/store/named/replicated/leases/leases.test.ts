/** The life of a lease: receive, ack, nack, extend, release and expiry. */
import test from 'ava';
import { BATCH_BYTES_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { toPatch } from '../../../../../src/ts/protocol/queues/settings.js';
import { like } from '../../../../support/like.js';
import { bodies, keyed, LEASE_MS, START_MS, TestQueue } from './fixture.js';

test('leases each message to one receive, in the order of sending', (t) => {
  const queue = new TestQueue();
  t.deepEqual(queue.send(['a', 'b', 'c']), { ids: [1, 2, 3], duplicates: [false, false, false] });
  like(t, queue.receive({ max: 2 }), [
    { body: 'a', id: 1, lease: 1, attempt: 1, isolate: false, first_received_at_ms: START_MS },
    { body: 'b', id: 2, lease: 2, attempt: 1 },
  ]);
  t.deepEqual(bodies(queue.receive()), ['c']);
  t.deepEqual(queue.receive(), []);
});

test('never delivers an acknowledged message again, and answers a repeated ack like the first', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const leased = queue.receive();
  t.deepEqual(queue.ack([...leased, ...leased]), [true, true]);
  queue.tick(10 * LEASE_MS);
  t.deepEqual(queue.ack(leased), [true]);
  t.deepEqual([queue.nack(leased), queue.extend(leased), queue.release(leased)], [[false], [false], [false]]);
  t.deepEqual(queue.receive(), []);
  like(t, queue.counts(), { acknowledged: 1, in_flight: 0 });
});

test('delivers a message again at its deadline, with a new lease and its first receive time', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.receive();
  queue.advance(LEASE_MS - 1);
  t.deepEqual(queue.receive(), []);
  queue.advance(1);
  like(t, queue.receive(), [{ id: 1, lease: 2, attempt: 2, first_received_at_ms: START_MS }]);
});

test('takes the lease time from the receive, then from the group, then from the queue', (t) => {
  const overrides = toPatch({ lease_ms: 200 });
  const queue = new TestQueue({ lease_ms: 300 }, [{ group_id: 1 }, { group_id: 2, overrides }, { group_id: 3 }]);
  queue.send(['a']);
  queue.receive({ lease_ms: 100 });
  queue.receive({ group_id: 2 });
  queue.receive({ group_id: 3 });
  t.deepEqual(
    [1, 2, 3].map((id) => queue.group(id).next_due_ms),
    [100, 200, 300],
  );
});

test('times leases by the monotonic clock alone', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.receive();
  queue.wall_ms += 100 * LEASE_MS;
  t.deepEqual(queue.receive(), []);
  queue.wall_ms = START_MS;
  queue.clock_ms += LEASE_MS;
  t.deepEqual(bodies(queue.receive()), ['a']);
});

test('treats the times of a command as no lower than those of earlier commands', (t) => {
  const queue = new TestQueue();
  queue.tick(5_000);
  queue.advance(-5_000);
  queue.send(['a']);
  like(t, queue.receive(), [{ first_received_at_ms: START_MS + 5_000 }]);
  t.is(queue.group().next_due_ms, 5_000 + LEASE_MS);
});

test('accepts an ack after the lease has expired, but no nack, extension or release', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const leased = queue.receive();
  queue.tick(LEASE_MS);
  t.deepEqual([queue.nack(leased), queue.extend(leased), queue.release(leased)], [[false], [false], [false]]);
  like(t, queue.counts(), { ready: 1, in_flight: 0 });
  t.deepEqual(queue.ack(leased), [true]);
  t.deepEqual(queue.receive(), []);
});

test('does not let an earlier lease settle a later one', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const stale = queue.receive();
  queue.advance(LEASE_MS);
  const current = queue.receive();
  const before = queue.snapshot();
  const results = [queue.ack(stale), queue.nack(stale), queue.extend(stale), queue.release(stale)];
  t.deepEqual(results.flat(), [false, false, false, false]);
  t.deepEqual(queue.snapshot(), before);
  t.deepEqual(queue.ack(current), [true]);
  t.deepEqual(queue.ack(stale), [false]);
});

test('refuses a late ack once the message is a dead letter', (t) => {
  const queue = new TestQueue({ max_attempts: 1 });
  queue.send(['a']);
  const leased = queue.receive();
  queue.tick(LEASE_MS);
  t.deepEqual(queue.ack(leased), [false]);
  like(t, queue.counts(), { dead: 1, acknowledged: 0 });
});

test('refuses an ack with a lease number that was never issued', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const leased = queue.receive();
  queue.release(leased);
  for (const lease of [0, 2]) t.deepEqual(queue.ack(leased.map((each) => ({ ...each, lease }))), [false]);
  t.deepEqual(queue.drain(), ['a']);
});

test('extends a lease from the time of the extension', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const leased = queue.receive();
  queue.advance(1_000);
  t.deepEqual(queue.extend(leased), [true]);
  t.is(queue.group().next_due_ms, 1_000 + LEASE_MS);
  t.deepEqual(queue.extend(leased, 50), [true]);
  queue.advance(49);
  t.deepEqual(queue.receive(), []);
  queue.advance(1);
  like(t, queue.receive(), [{ attempt: 2 }]);
});

test('counts no attempt for a released lease, and answers a repeated release like the first', (t) => {
  const queue = new TestQueue({ max_attempts: 1 });
  queue.send(['a']);
  const released = queue.receive();
  t.deepEqual(queue.release(released), [true]);
  queue.advance(10);
  like(t, queue.receive(), [{ attempt: 1, lease: 2, first_received_at_ms: START_MS + 10 }]);
  t.deepEqual([queue.release(released), queue.ack(released)], [[true], [false]]);
  like(t, queue.counts(), { in_flight: 1 });
});

test('answers a repeated nack like the first without failing the next delivery', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const failed = queue.receive();
  queue.nack(failed, { delay_ms: 0 });
  queue.receive();
  t.deepEqual([queue.nack(failed), queue.ack(failed)], [[true], [false]]);
  like(t, queue.counts(), { in_flight: 1, delayed: 0 });
});

test('returns the same leases for a repeated request id, and restarts their time', (t) => {
  const queue = new TestQueue();
  queue.send(['a', 'b', 'c']);
  const leased = queue.receive({ max: 2, request_id: 'r' });
  queue.advance(1_000);
  t.deepEqual(queue.receive({ request_id: 'r' }), leased);
  t.is(queue.group().next_due_ms, 1_000 + LEASE_MS);
  queue.ack(leased.slice(0, 1));
  t.deepEqual(queue.receive({ max: 0, request_id: 'r' }), leased.slice(1));
  t.deepEqual(bodies(queue.receive({ request_id: 'other' })), ['c']);
});

test('a release of an undelivered reply takes effect only if its request has not been repeated', (t) => {
  const queue = new TestQueue();
  const undelivered = { action: SettleAction.RELEASE, unless_repeated: true };
  queue.send(keyed('a1', 'a2'));
  const lost = queue.receive({ per_key: 2, request_id: 'r' });
  t.deepEqual(queue.settle(lost, undelivered), [true, true]);
  const leased = queue.receive({ per_key: 2, request_id: 'r' });
  t.deepEqual(queue.receive({ request_id: 'r' }), leased);
  t.deepEqual(queue.settle(lost, undelivered), [true, true]);
  t.deepEqual(queue.settle(leased, undelivered), [false, false]);
  like(t, queue.counts(), { in_flight: 2 });
  t.deepEqual(queue.release(leased), [true, true]);
});

test('repeats the leases of a request in their original order after a restore', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'b1', 'a2'));
  queue.release(queue.receive({ per_key: 2 }));
  const leased = queue.receive({ per_key: 2, request_id: 'r' });
  t.deepEqual(bodies(leased), ['a1', 'a2', 'b1']);
  t.deepEqual(queue.receive({ request_id: 'r' }), leased);
});

test('does not return a message to a repeated request after another request has leased it', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.receive({ request_id: 'r' });
  queue.advance(LEASE_MS);
  queue.receive({ request_id: 'other' });
  t.deepEqual(queue.receive({ request_id: 'r' }), []);
});

test('does not keep the settled messages of a request in memory for the sake of one that is in flight', (t) => {
  const queue = new TestQueue();
  queue.send(Array(100).fill('a'));
  const leased = queue.receive({ request_id: 'r' });
  queue.ack(leased.slice(1));
  t.true((queue.group().unsettled.get(1)?.batch?.rows.length ?? Number.NaN) <= 2);
  t.deepEqual(queue.receive({ request_id: 'r' }), leased.slice(0, 1));
});

test('delivers a message alone after two of its leases in a row have expired', (t) => {
  const queue = new TestQueue();
  queue.send(['early', 'fatal']);
  for (const _ of [1, 2]) {
    const leased = queue.receive();
    like(t, leased, [{ isolate: false }, { isolate: false }]);
    queue.release(leased.slice(0, 1));
    queue.tick(LEASE_MS);
  }
  queue.send(['late']);
  t.deepEqual(bodies(queue.receive()), ['early']);
  const isolated = queue.receive();
  t.deepEqual(bodies(isolated), ['fatal']);
  like(t, isolated, [{ isolate: true, attempt: 3 }]);
  // A nack shows that the message does not kill its worker.
  queue.nack(isolated, { delay_ms: 0 });
  like(t, queue.receive(), [{ body: 'fatal', isolate: false }, { body: 'late' }]);
});

test('limits the size of a reply, but always has space for one message', (t) => {
  const queue = new TestQueue();
  const half = 'x'.repeat(BATCH_BYTES_MAX / 2);
  queue.send([half, half, 'a', `${half}${half}x`, 'b']);
  const replies = [1, 2, 3, 4].map(() => queue.receive().map(({ id }) => id));
  t.deepEqual(replies, [[1, 2], [3], [4], [5]]);
});
