/** What the first command of a higher feature level keeps of the groups of level 2. */
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../../../../src/ts/common/queue_api/feature_levels.js';
import { SettleAction } from '../../../../../../src/ts/protocol/queues/methods.js';
import { like } from '../../../../../support/like.js';
import { bodies, LEASE_MS, level2Replica, START_MS } from '../fixture.js';
import { DAY_MS, Jobs, TWO_GROUPS } from '../jobs.js';

function start(): Jobs {
  return new Jobs({}, TWO_GROUPS, level2Replica());
}

function upgrade(queue: Jobs, level = 3): void {
  queue.replica.level = level;
  queue.tick();
}

/** Group 1 has a dead letter, and group 2 has acknowledged its message. */
function withDeadLetter(): Jobs {
  const queue = start();
  queue.add('a');
  queue.nack(queue.receive(), { dead: true, reason: 'declined' });
  queue.drain(2);
  return queue;
}

test('each group keeps its backlog', (t) => {
  const queue = start();
  queue.send(['a', 'b']);
  queue.ack(queue.receive({ max: 1 }));
  upgrade(queue);
  t.deepEqual([queue.drain(1), queue.drain(2)], [['b'], ['a', 'b']]);
});

test('a settled message has an unknown outcome', (t) => {
  const queue = start();
  const id = queue.add('a');
  queue.drain();
  upgrade(queue);
  t.deepEqual(queue.outcomes(id), ['unknown', undefined]);
});

test('a dead letter keeps its reason and its attempts', (t) => {
  const queue = withDeadLetter();
  upgrade(queue);
  t.deepEqual(queue.deadLetters(), [{ body: 'a', attempts: 1, reason: 'declined' }]);
});

test('a lease can be acknowledged, and its message can be replayed afterwards', (t) => {
  const queue = start();
  const id = queue.add('a');
  const leased = queue.receive();
  upgrade(queue);
  t.deepEqual(queue.ack(leased), [true]);
  t.is(queue.status(id)?.outcome, 'acknowledged');
  t.is(queue.replay(), 1);
});

test('a message in flight does not become history', (t) => {
  const queue = start();
  queue.add('a');
  queue.drain(2);
  queue.receive();
  upgrade(queue);
  queue.tick(0, 0);
  t.is(queue.partition.messages.count, 1);
});

test('a message keeps its attempts, its expired leases and the time of its first delivery', (t) => {
  const queue = start();
  queue.add('a');
  for (const _expiry of [1, 2]) {
    queue.receive();
    queue.tick(LEASE_MS);
  }
  upgrade(queue);
  like(t, queue.receive(), [{ attempt: 3, isolate: true, first_received_at_ms: START_MS }]);
});

test('a request that was repeated still gets its leases, and a release of the first reply leaves them', (t) => {
  const queue = start();
  queue.add('a');
  const leased = queue.receive({ request_id: 'r' });
  queue.receive({ request_id: 'r' });
  upgrade(queue);
  t.deepEqual(queue.settle(leased, { action: SettleAction.RELEASE, unless_repeated: true }), [false]);
  t.deepEqual(queue.receive({ request_id: 'r' }), leased);
});

test('a redriven message is delivered to its own group only', (t) => {
  const queue = withDeadLetter();
  queue.redrive();
  upgrade(queue);
  t.deepEqual([queue.drain(1), queue.drain(2)], [['a'], []]);
});

test('a replay delivers a redriven message whose original had left the history', (t) => {
  const queue = withDeadLetter();
  queue.tick(2 * DAY_MS);
  queue.redrive();
  upgrade(queue, FEATURE_LEVEL_MAX);
  queue.drain();
  queue.replay();
  t.deepEqual(bodies(queue.receive()), ['a']);
});
