/** The order of a key and the limits of a group, around redrives, replays and cancellations. */
import { mock } from 'node:test';
import test from 'ava';
import { UNSETTLED_MAX } from '../../../../../../src/ts/store/queue/limits.js';
import { bodies, keyed, restoreFrom } from '../fixture.js';
import { TWO_GROUPS } from '../jobs.js';
import { checkLanes } from '../lane_model.js';
import { SteppedQueue, upTo } from '../stepped.js';

test('a replay delivers one message of a key at a time', (t) => {
  const queue = new SteppedQueue();
  queue.send(keyed('a1', 'a2'));
  queue.drain();
  queue.replay();
  t.deepEqual(bodies(queue.receive()), ['a1']);
});

test('a new message waits behind a redriven one of its key', (t) => {
  const queue = new SteppedQueue();
  queue.addDead('a1', { key: 'a' });
  queue.redrive();
  queue.send(keyed('a2'));
  t.deepEqual(bodies(queue.receive()), ['a1']);
});

test("a new message waits behind its key although another group's redrive lies in between", (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  queue.addDead('a1', { key: 'a' });
  queue.redrive();
  queue.send(keyed('a2'));
  t.deepEqual(bodies(queue.receive({ group_id: 2 })), ['a1']);
});

test('a send does not walk along the messages of its key that only a slower group needs', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  queue.send(upTo(20).map((number) => ({ body: `${number}`, key: 'a' })));
  queue.ack(queue.receive({ per_key: 20 }));
  const chains = queue.partition.shared?.chains;
  if (chains === undefined) return t.fail('the partition has no chains');
  const reads = mock.method(chains, 'previous').mock;
  queue.send(keyed('a21'));
  t.is(reads.callCount(), TWO_GROUPS.length);
});

test('cancelling a message in the middle of a key unblocks no later one', (t) => {
  const queue = new SteppedQueue();
  const { ids } = queue.send(keyed('a1', 'a2', 'a3'));
  queue.apply('cancel', ids[1] ?? 0);
  t.notThrows(() => checkLanes(queue.laneGroup()));
  t.deepEqual(bodies(queue.receive()), ['a1']);
});

// Replicas of earlier releases apply the same command, and must lease the same messages.
test('a reply ends a key at the second copy of a message that it has leased', (t) => {
  const queue = new SteppedQueue({}, undefined, 8);
  queue.addDead('a1', { key: 'a' });
  queue.redrive();
  queue.replay();
  queue.send(keyed('a2'));
  const leased = queue.receive({ per_key: 3 });
  t.deepEqual(bodies(leased), ['a1']);
  queue.ack(leased);
  t.deepEqual(queue.drain(), ['a2']);
});

test('a restored replica has chains only for the keys that a group still needs', (t) => {
  const queue = new SteppedQueue();
  queue.send(keyed('a1'));
  queue.drain();
  queue.send([...keyed('b1'), { body: 'without a key', tenant: 'acme' }]);
  const [restored] = restoreFrom(queue.snapshot()).features(0).partitions.values();
  t.is(restored?.shared?.chains.key_count, 1);
});

test('a new tenant_concurrency applies to the messages that already wait', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a', 'b'].map((body) => ({ body, tenant: 'acme' })));
  queue.update({ tenant_concurrency: 1 });
  t.deepEqual(bodies(queue.receive()), ['a']);
});

test('a receive serves a tenant whose rate limit has ended without a tick', (t) => {
  const queue = new SteppedQueue({ tenant_rate_per_s: 1 });
  queue.send(['a', 'b'].map((body) => ({ body, tenant: 'acme' })));
  t.deepEqual(bodies(queue.receive()), ['a']);
  queue.advance(1_000);
  t.deepEqual(bodies(queue.receive()), ['b']);
});

test('a group leases up to UNSETTLED_MAX messages, and no more', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a']);
  const availableAt = (size: number): number => {
    Object.defineProperty(queue.group().unsettled.in_flight, 'size', { value: size, configurable: true });
    return queue.group().available(true);
  };
  t.is(availableAt(UNSETTLED_MAX - 1), 1);
  t.is(availableAt(UNSETTLED_MAX), 0);
});
