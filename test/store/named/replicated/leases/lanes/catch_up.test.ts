/** The commands that arrive while a replay or a purge has work left. */
import { mock } from 'node:test';
import test from 'ava';
import { historySum } from '../../../../../../src/ts/store/features/history/state/history.js';
import { timeToNextTimer } from '../../../../../../src/ts/store/host/partitions/tick.js';
import { bodies, keyed, type Message } from '../fixture.js';
import { TWO_GROUPS } from '../jobs.js';
import { checkLanes } from '../lane_model.js';
import { ONE_GROUP, SteppedQueue, upTo } from '../stepped.js';

/** The steps that schedule one message of the backlog. */
const ONE_MESSAGE = 0.25;

/** A queue whose first group has acknowledged some messages. */
function withHistory(messages: readonly (Message | string)[], queue = new SteppedQueue()): SteppedQueue {
  queue.send(messages);
  queue.drain();
  return queue;
}

/** Acknowledges a message a moment later than all earlier ones. Returns a function that replays from it on. */
function addReplayable(queue: SteppedQueue, body: string): () => number {
  queue.advance(1);
  const since_ms = queue.wall_ms;
  queue.add(body, { priority: 9 });
  queue.ack(queue.receive({ max: 1 }));
  return () => queue.apply('replay', { since_ms });
}

function needsTick(queue: SteppedQueue): boolean {
  return timeToNextTimer(queue.partition, queue) <= 0;
}

test('a replay that has work left asks for ticks until they have finished it', (t) => {
  const queue = withHistory(['a', 'b']);
  queue.withSteps(ONE_MESSAGE, () => queue.replay());
  t.true(needsTick(queue));
  queue.tick();
  t.false(needsTick(queue));
});

test('a receive continues a replay without a tick', (t) => {
  const queue = withHistory(['a', 'b']);
  queue.withSteps(0, () => queue.replay());
  t.deepEqual(bodies(queue.receive()), ['a', 'b']);
});

test('a replay that adds nothing leaves no work', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a']);
  t.is(
    queue.withSteps(0, () => queue.replay()),
    0,
  );
  t.false(needsTick(queue));
});

test('the first group of a queue does not build the bitmap of the table, which would read all of it', (t) => {
  const queue = new SteppedQueue({}, []);
  queue.send(['a']);
  const builds = mock.method(queue.partition.messages, 'indexPositions').mock;
  queue.update({}, ONE_GROUP);
  t.is(builds.callCount(), 0);
});

test('replayed messages leave the history, so that no tick removes them', (t) => {
  const queue = withHistory(['a', 'b']);
  queue.replay();
  t.is(historySum(queue.partition).count, 0);
  queue.trim();
  t.deepEqual(queue.drain(), ['a', 'b']);
});

test('a replay counts each message of a tenant once, whatever its state', (t) => {
  const queue = new SteppedQueue();
  queue.send(['running', 'retrying', 'waiting'].map((body) => ({ body, tenant: 'acme' })));
  queue.nack(queue.receive({ max: 2 }).slice(1));
  addReplayable(queue, 'replayed')();
  t.notThrows(() => checkLanes(queue.laneGroup()));
});

test('a group with priorities leases nothing until a replay has scheduled its whole backlog', (t) => {
  const queue = withHistory(['low', { body: 'high', priority: 9 }]);
  queue.withSteps(ONE_MESSAGE, () => queue.replay());
  t.is(queue.group().available(true), 0);
  t.deepEqual(
    queue.withSteps(0, () => queue.receive()),
    [],
  );
  t.deepEqual(bodies(queue.receive()), ['high', 'low']);
});

test('a group without priorities leases the messages that a replay has scheduled so far, also within a key', (t) => {
  // The second group keeps the messages in the chain of their key.
  const queue = withHistory(keyed('a1', 'a2', 'a3'), new SteppedQueue({}, TWO_GROUPS));
  queue.withSteps(ONE_MESSAGE, () => queue.replay());
  const first = queue.withSteps(0, () => queue.receive({ per_key: 3 }));
  t.deepEqual(bodies(first), ['a1']);
  queue.ack(first);
  t.deepEqual(queue.drain(), ['a2', 'a3']);
});

test('a group leases nothing until a replay has examined its unsettled messages', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a', 'b']);
  const leased = queue.receive();
  queue.advance(1);
  withHistory(['replayed'], queue);
  queue.release(leased);
  queue.withSteps(1, () => queue.apply('replay', { since_ms: queue.wall_ms }));
  t.deepEqual(
    queue.withSteps(0, () => queue.receive()),
    [],
  );
  t.deepEqual(bodies(queue.receive()), ['a', 'b', 'replayed']);
});

test('a replay takes back one lease for each step', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a', 'b', 'c']);
  queue.receive();
  queue.withSteps(2, () => queue.replay());
  t.is(queue.counts()?.in_flight, 1);
});

test('a redriven lease costs a replay more steps, because its original needs a search', (t) => {
  const queue = new SteppedQueue();
  for (const body of ['a', 'b']) queue.addDead(body);
  queue.redrive();
  queue.receive();
  queue.withSteps(2, () => queue.replay());
  t.is(queue.counts()?.in_flight, 1);
});

test('the counts of a tenant follow the acks that arrive while a replay examines its leases', (t) => {
  const queue = new SteppedQueue();
  queue.send(['examined', 'not examined'].map((body) => ({ body, tenant: 'acme' })));
  const leased = queue.receive();
  queue.withSteps(1, addReplayable(queue, 'replayed'));
  queue.ack(leased);
  queue.tick();
  t.notThrows(() => checkLanes(queue.laneGroup()));
});

for (const [id, rest] of [
  [1, ['b', 'c']],
  [2, ['a', 'c']],
  [3, ['a', 'b']],
] as const) {
  test(`message ${id} of three can be cancelled when a replay has scheduled only the first`, (t) => {
    const queue = withHistory(['a', 'b', 'c']);
    queue.withSteps(ONE_MESSAGE, () => queue.replay());
    queue.apply('cancel', id);
    queue.tick();
    t.notThrows(() => checkLanes(queue.laneGroup()));
    t.deepEqual(queue.drain(), [...rest]);
  });
}

test('a late ack during a replay does not let the next message of its key overtake the replayed ones', (t) => {
  const queue = withHistory(keyed('a1'));
  queue.send(keyed('a2', 'a3'));
  const leased = queue.receive();
  queue.withSteps(0, () => queue.replay());
  queue.ack(leased);
  t.deepEqual(bodies(queue.receive()), ['a1']);
});

test('an ack during a replay leaves the next message of its key to be scheduled in its turn', (t) => {
  const queue = new SteppedQueue();
  queue.send(keyed('a1', 'a2'));
  const leased = queue.receive();
  queue.advance(1);
  withHistory(['replayed'], queue);
  queue.withSteps(0, () => queue.apply('replay', { since_ms: queue.wall_ms }));
  queue.ack(leased);
  t.is(queue.group().available(true), 0);
  t.deepEqual(queue.drain(), ['a2', 'replayed']);
});

test('a lease can be acknowledged after the next message of its key was cancelled between two replays', (t) => {
  const queue = new SteppedQueue();
  queue.send(keyed('a1', 'a2'));
  const leased = queue.receive();
  const [replayFirst, replaySecond] = [addReplayable(queue, 'first'), addReplayable(queue, 'second')];
  queue.withSteps(0, replaySecond);
  queue.apply('cancel', 2);
  queue.withSteps(0, replayFirst);
  t.deepEqual(queue.ack(leased), [true]);
  t.deepEqual(queue.drain(), ['first', 'second']);
});

test('a key ends at its retry if its next message was cancelled during a replay', (t) => {
  const queue = new SteppedQueue();
  queue.send(keyed('a1', 'a2'));
  const leased = queue.receive();
  queue.withSteps(0, addReplayable(queue, 'replayed'));
  queue.apply('cancel', 2);
  queue.release(leased);
  t.deepEqual(bodies(queue.receive({ per_key: 2 })), ['replayed', 'a1']);
});

test('a running message that is aborted during a replay does not start again', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.receive();
  queue.withSteps(0, () => queue.replay());
  queue.abort(id);
  t.deepEqual(queue.receive(), []);
});

test('the indexes of a replayed key take no more memory than before, once the replay has finished', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  withHistory(keyed('a1', 'a2'), queue);
  const before = queue.partition.shared?.index_bytes;
  queue.replay();
  t.is(queue.partition.shared?.index_bytes, before);
});

test('a purge ends the work of a replay', (t) => {
  const queue = withHistory(['a', 'b']);
  queue.withSteps(0, () => queue.replay());
  queue.withSteps(0, () => queue.apply('purge', {}));
  t.false(queue.laneGroup().is_behind);
});

test('ticks release purged messages a few at a time', (t) => {
  const queue = new SteppedQueue({ history_ms: 0 });
  queue.send(['a', 'b', 'c']);
  queue.withSteps(ONE_MESSAGE, () => queue.apply('purge', {}));
  t.is(historySum(queue.partition).count, 1);
  t.true(needsTick(queue));
  queue.tick();
  t.is(queue.partition.messages.count, 0);
});

test('ticks record the ends of purged messages a few at a time', (t) => {
  const queue = new SteppedQueue();
  queue.send(upTo(30).map(String));
  queue.withSteps(1, () => queue.apply('purge', {}));
  t.true((queue.laneGroup().ends?.unrecorded.count ?? 0) > 0);
  queue.tick();
  t.is(queue.laneGroup().ends?.unrecorded.count, 0);
});

test('a purge leaves no work for the messages that another group still needs', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  queue.send(['a']);
  queue.apply('purge', {});
  t.false(needsTick(queue));
});

for (const [history_ms, has_work] of [
  [0, false],
  [1_000, true],
] as const) {
  test(`with history_ms ${history_ms}, a purge has ${has_work ? 'only ends' : 'nothing'} left after the other group's ack`, (t) => {
    const queue = new SteppedQueue({ history_ms }, TWO_GROUPS);
    queue.send(['a']);
    queue.withSteps(0, () => queue.apply('purge', {}));
    queue.drain(2);
    t.is(needsTick(queue), has_work);
  });
}
