/** An extension that puts a message whose lease has expired in flight again. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { like } from '../../../../support/like.js';
import { keyed, LEASE_MS, type Leased } from './fixture.js';
import { ONE_GROUP, SteppedQueue } from './stepped.js';

function revive(queue: SteppedQueue, leased: readonly Leased[]): boolean[] {
  return queue.settle(leased, { action: SettleAction.EXTEND, revives: true });
}

/** Leases all messages, with two of a key, and lets the leases expire. */
function expire(queue: SteppedQueue): Leased[] {
  const leased = queue.receive({ per_key: 2 });
  queue.tick(LEASE_MS);
  return leased;
}

test('a revived lease does not count towards isolating its message', (t) => {
  const queue = new SteppedQueue();
  queue.add('a');
  revive(queue, expire(queue));
  queue.tick(LEASE_MS);
  like(t, queue.receive(), [{ isolate: false }]);
});

test('a worker that revives leases makes the earlier expiries of a running message harmless', (t) => {
  const queue = new SteppedQueue();
  queue.add('a');
  expire(queue);
  revive(queue, queue.receive());
  queue.tick(LEASE_MS);
  like(t, queue.receive(), [{ isolate: false }]);
});

test('a lease is not revived while an earlier message of its key waits', (t) => {
  const queue = new SteppedQueue();
  queue.send(keyed('a1', 'a2'));
  t.deepEqual(revive(queue, expire(queue).slice(1)), [false]);
});

test('a lease is not revived beyond tenant_concurrency', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a', 'b'].map((body) => ({ body, tenant: 'acme' })));
  const leased = expire(queue);
  queue.update({ tenant_concurrency: 1 });
  t.deepEqual(revive(queue, leased), [true, false]);
});

test('a message that was taken back behind its key counts as delivered again once it is revived', (t) => {
  const queue = new SteppedQueue();
  queue.send(keyed('a1', 'a2'));
  const leased = expire(queue);
  queue.ack(leased.slice(0, 1));
  revive(queue, leased.slice(1));
  like(t, queue.group().unsettled.get(2), { attempts: 1, first_received_ms: queue.wall_ms });
});

test('at level 3, a revival behind a key counts its attempt although the message has expired before', (t) => {
  const queue = new SteppedQueue({}, ONE_GROUP, 3);
  queue.send(keyed('a1', 'a2'));
  const first = queue.receive({ per_key: 2 }).slice(0, 1);
  queue.extend(first, 2 * LEASE_MS);
  queue.tick(LEASE_MS);
  queue.release(first);
  revive(queue, expire(queue));
  t.is(queue.group().unsettled.get(2)?.attempts, 2);
});
