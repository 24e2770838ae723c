/** Delayed messages: when they become ready, how they are moved and purged, and what they cost. */
import { mock } from 'node:test';
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { STATE_WEIGHTS } from '../../../../../src/ts/store/queue/limits.js';
import { DelayedMessages } from '../../../../../src/ts/store/queue/tables/delayed_messages.js';
import { REF_BYTES } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { DueHeap } from '../../../../../src/ts/store/shared/due_heap.js';
import { like } from '../../../../support/like.js';
import { bodies } from './fixture.js';
import { TWO_GROUPS } from './jobs.js';
import { encoded, ONE_GROUP, refAt, SteppedQueue, upTo } from './stepped.js';

const DELAY_MS = 1_000;
const DELAYED = { delay_ms: DELAY_MS };

test('a send does not overtake a message that is due', (t) => {
  const queue = new SteppedQueue();
  queue.add('due', DELAYED);
  queue.advance(DELAY_MS);
  queue.add('later');
  t.deepEqual(queue.drain(), ['due', 'later']);
});

test('a message that is due at the time of its send is ready at once', (t) => {
  const queue = new SteppedQueue();
  queue.add('a', { delay_ms: 0 });
  like(t, queue.counts(), { ready: 1, delayed: 0 });
});

test('a message without a delay does not wait for due messages that its command has no steps for', (t) => {
  const queue = new SteppedQueue();
  queue.add('due', DELAYED);
  queue.advance(DELAY_MS);
  queue.withSteps(0, () => queue.add('plain'));
  like(t, queue.counts(), { ready: 1, delayed: 1 });
});

test('a delayed message that is rescheduled to the present is ready at once', (t) => {
  const queue = new SteppedQueue();
  queue.apply('reschedule', { id: queue.add('a', DELAYED), due_ms: queue.wall_ms });
  like(t, queue.counts(), { ready: 1, delayed: 0 });
});

/** A message that its worker has postponed, or else rejected. */
function inBackoff(action: number = SettleAction.NACK) {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.settle(queue.receive(), { action, duration_ms: DELAY_MS });
  return { queue, id };
}

test('a retry that is rescheduled to the present is ready at once', (t) => {
  const { queue, id } = inBackoff();
  queue.apply('reschedule', { id, due_ms: queue.wall_ms });
  t.is(queue.status(id)?.state, 'ready');
});

for (const [waiting_for, action] of Object.entries({ retry: SettleAction.NACK, delay: SettleAction.RELEASE })) {
  test(`a reschedule moves the end of a ${waiting_for}, and keeps its reason`, (t) => {
    const { queue, id } = inBackoff(action);
    const due_ms = queue.wall_ms + 5 * DELAY_MS;
    t.is(queue.apply('reschedule', { id, due_ms }), 1);
    like(t, queue.status(id), { state: 'delayed', waiting_for, due_ms });
  });
}

test("a reschedule of a workflow's step does not move a retry", (t) => {
  const { queue, id } = inBackoff();
  t.is(queue.apply('reschedule', { id, due_ms: queue.wall_ms, name_hash: 5 }), 0);
});

test('a reschedule does not end a lease', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.receive();
  t.is(queue.apply('reschedule', { id, due_ms: queue.wall_ms }), 0);
});

test('without history, a purge of one group leaves a delayed message to the other, which alone gets it', (t) => {
  const queue = new SteppedQueue({ history_ms: 0 }, TWO_GROUPS);
  queue.add('a', DELAYED);
  queue.apply('purge', {});
  queue.tick(DELAY_MS);
  t.is(queue.counts(2)?.ready, 1);
  t.deepEqual(queue.receive(), []);
  t.deepEqual(bodies(queue.receive({ group_id: 2 })), ['a']);
});

test('a second purge does not count the delayed messages of the first', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  for (const body of ['a', 'b']) {
    queue.add(body, DELAYED);
    t.is(queue.apply('purge', {}), 1);
  }
  like(t, queue.group().ledger.settled, { count: 2, bytes: 2 });
});

test('a purge of the last group forgets which delayed messages it had purged before', (t) => {
  const queue = new SteppedQueue({ history_ms: 0 }, TWO_GROUPS);
  queue.add('a', DELAYED);
  queue.apply('purge', {});
  queue.update({}, ONE_GROUP);
  queue.apply('purge', {});
  t.is(queue.counts()?.delayed, 0);
});

test('a purge without delayed messages creates no sparse state', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  queue.apply('purge', {});
  t.is(queue.partition.sparse, null);
});

test('the tenant of a delayed message counts in the size of the state, for each group', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  const before = queue.state.state_bytes;
  queue.add('a', { tenant: 'acme', ...DELAYED });
  t.true(queue.state.state_bytes - before >= REF_BYTES + 2 * STATE_WEIGHTS.tenant);
});

test('delayed messages count each of their lanes once, through removals, a restore and a purge', (t) => {
  const delayed = new DelayedMessages();
  for (const [at, lane] of [16, 16, 32, 0].entries()) delayed.add(refAt(at + 1, { lane }));
  t.is(delayed.lane_count, 2);
  const restored = new DelayedMessages();
  restored.decode(encoded(delayed.table));
  t.is(restored.lane_count, 2);
  for (const position of [1, 3]) delayed.remove(position);
  t.is(delayed.lane_count, 1);
  delayed.clear();
  t.is(delayed.lane_count, 0);
});

test.serial('cancelled messages do not pile up behind one that is due earlier', (t) => {
  const delayed = new DelayedMessages();
  for (const position of upTo(50)) delayed.add(refAt(position, { time_ms: position }));
  for (const position of upTo(49).slice(1)) delayed.remove(position);
  const pops = mock.method(DueHeap.prototype, 'pop').mock;
  t.teardown(() => pops.restore());
  delayed.takeDue(1);
  t.is(delayed.next_due_ms, 50);
  t.true(pops.callCount() < 5, `${pops.callCount()} entries were left`);
});
