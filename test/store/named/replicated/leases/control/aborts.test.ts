/** Aborts that meet redrives, replays, late acks and the aborts of other groups. */
import test from 'ava';
import { AfterFailure, StepKind } from '../../../../../../src/ts/protocol/queues/workflows.js';
import { workflowsOf } from '../../../../../../src/ts/store/features/workflows/state/slot.js';
import { like } from '../../../../../support/like.js';
import { bodies, keyed, LEASE_MS, level8Replica } from '../fixture.js';
import { DAY_MS, Jobs, TWO_GROUPS } from '../jobs.js';
import { beginWorkflow, withoutSteps } from './fixture.js';

const CATCHING = { catches_abort: true };

/** Replays a dead letter, aborts that run, lets its lease expire, and redrives the dead letter. */
function redriveAfterAbortedRun() {
  const queue = new Jobs({}, undefined, level8Replica());
  queue.replica.level = 6;
  const id = queue.add('a');
  queue.nack(queue.receive(), { dead: true });
  queue.replay();
  const expired = queue.receive();
  queue.abort(id);
  queue.tick(LEASE_MS);
  queue.redrive();
  return { queue, id, expired };
}

test('below level 7, the late ack of an aborted run leaves a redriven copy ready', (t) => {
  const { queue, expired } = redriveAfterAbortedRun();
  t.deepEqual(queue.ack(expired), [true]);
  t.deepEqual(queue.drain(), ['a']);
});

test('below level 7, the late ack of an aborted run does not take back the abort of a later run', (t) => {
  const { queue, id, expired } = redriveAfterAbortedRun();
  queue.receive();
  queue.abort(id);
  queue.ack(expired);
  like(t, queue.status(id), { state: 'in_flight', abort_requested: true });
});

test('the late ack of an aborted message sets the time of its end', (t) => {
  const queue = new Jobs({ keep_results: true });
  const id = queue.add('a');
  const leased = queue.receive();
  queue.abort(id);
  queue.tick(LEASE_MS);
  queue.advance(5);
  queue.ack(leased);
  t.is(queue.status(id)?.finished_ms, queue.wall_ms);
});

test('without keep_results, an abort records no time', (t) => {
  const queue = new Jobs();
  const id = queue.add('a');
  queue.abort(id);
  t.is(queue.status(id)?.finished_ms, undefined);
});

test('a key stays in order across a message that one group has aborted', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const { ids } = queue.send(keyed('a1', 'a2'));
  queue.abort(ids[1], 1);
  const [last] = queue.send(keyed('a3')).ids;
  t.is(queue.status(last)?.waiting_for, 'key');
  t.deepEqual(bodies(queue.receive()), ['a1']);
});

test('the abort of a delayed message in one group is announced to those who wait for its outcome', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const id = queue.add('a', { delay_ms: DAY_MS });
  const settled: number[] = [];
  queue.partition.laneGroup(1).onSettled = (each) => settled.push(each);
  queue.abort(id, 1);
  t.deepEqual(settled, [id]);
});

test('a delayed message that a group has aborted and purged is taken from its count once', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  queue.abort(queue.add('a', { delay_ms: DAY_MS }), 1);
  queue.apply('purge', {});
  queue.add('b', { delay_ms: DAY_MS });
  t.is(queue.counts()?.delayed, 1);
});

test('a delayed message is freed once each group has aborted it', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const id = queue.add('a', { delay_ms: DAY_MS });
  for (const group_id of [1, 2]) queue.abort(id, group_id);
  t.is(queue.partition.unconsumed_bytes, 0);
});

test('a new group gets a ready message that the others have aborted each for itself', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const id = queue.add('a');
  for (const group_id of [1, 2]) queue.abort(id, group_id);
  queue.update({}, [...TWO_GROUPS, { group_id: 3 }]);
  t.deepEqual(queue.drain(3), ['a']);
});

test('an abort for all groups outlasts the redrive in a group that had finished the message before', (t) => {
  const queue = new Jobs({ keep_results: true }, TWO_GROUPS);
  const id = queue.add('a');
  queue.nack(queue.receive(), { dead: true });
  queue.abort(id);
  queue.update({}, [{ group_id: 1 }]);
  queue.redrive();
  queue.update({}, [{ group_id: 1 }, { group_id: 3 }]);
  t.deepEqual(queue.drain(3), []);
});

test('a redriven message does not inherit the abort of another one', (t) => {
  const queue = new Jobs({ history_ms: 0 }, TWO_GROUPS);
  queue.add('redriven');
  queue.nack(queue.receive(), { dead: true });
  queue.abort(queue.add('aborted'), 1);
  queue.redrive();
  queue.ack(queue.receive({ group_id: 2, max: 1 }));
  queue.tick();
  queue.update({}, [...TWO_GROUPS, { group_id: 3 }]);
  t.deepEqual(queue.drain(3), ['aborted', 'redriven']);
});

test('a forced abort leaves no earlier abort for the running handler to catch', (t) => {
  const queue = new Jobs();
  const id = queue.add('a');
  beginWorkflow(queue, CATCHING);
  for (const is_forced of [false, true]) queue.apply('abort', { id, is_forced });
  t.false(workflowsOf(queue.group())?.aborts.isPending(queue.group(), id));
});

test('a new group gets a workflow that was acknowledged after a forced abort', (t) => {
  const queue = new Jobs();
  const id = queue.add('a');
  const leased = beginWorkflow(queue, CATCHING);
  for (const is_forced of [false, true]) queue.apply('abort', { id, is_forced });
  queue.ack(leased);
  queue.update({}, TWO_GROUPS);
  t.deepEqual(queue.drain(2), ['a']);
});

test('an abort ends a workflow whose journal a replay has yet to clear, although that journal catches aborts', (t) => {
  const queue = new Jobs();
  const id = queue.add('a');
  queue.ack(beginWorkflow(queue, CATCHING));
  withoutSteps(queue, () => [queue.replay(), queue.abort(id)]);
  t.deepEqual(queue.drain(), []);
});

test('a workflow catches its abort while a replay of other messages is starting', (t) => {
  const queue = new Jobs();
  const id = queue.add('running');
  const leased = beginWorkflow(queue, CATCHING);
  queue.advance(10);
  queue.add('replayed');
  queue.drain();
  withoutSteps(queue, () => [queue.apply('replay', { since_ms: queue.wall_ms }), queue.abort(id)]);
  queue.release(leased);
  t.deepEqual(queue.drain(), ['running', 'replayed']);
});

test('below level 7, a redrive that has yet to take back a caught abort does not take a new abort with it', (t) => {
  const queue = new Jobs();
  queue.replica.level = 6;
  const id = queue.add('a');
  const leased = beginWorkflow(queue, CATCHING);
  queue.abort(id);
  const failure = { kind: StepKind.run, name_hash: 2, after: AfterFailure.continue, is_abort: true };
  queue.apply('fail_step', { id, lease: leased[0]?.lease, record: Buffer.from('aborted'), ...failure, ...CATCHING });
  queue.nack(leased, { dead: true });
  withoutSteps(queue, () => queue.apply('dead_letters', { redrive: true, ids: [id], from_step_hash: 2 }));
  t.is(queue.abort(id), 1);
  queue.receive();
  t.true(queue.status(id)?.abort_requested);
});
