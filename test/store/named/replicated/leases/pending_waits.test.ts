/** Which waits a test can skip, and what a late copy of such a command leaves alone. */
import test from 'ava';
import { StepKind } from '../../../../../src/ts/protocol/queues/workflows.js';
import { deadlinesOf } from '../../../../../src/ts/store/features/reschedule/state/pending_waits.js';
import { START_MS } from './fixture.js';
import { WorkflowJobs } from './workflow_jobs.js';

function deadlines(queue: WorkflowJobs, id: number): number[] | undefined {
  const delivery = queue.group().unsettled.get(id);
  return delivery && deadlinesOf(queue.group(), delivery, queue.wall_ms);
}

/** Returns the number of waits that have ended. Group 0 stands for the delay of a send. */
function skip(queue: WorkflowJobs, id: number, due_ms: number, group_id = 1): number {
  return queue.apply('reschedule', { waits: [{ group_id, id, due_ms }] });
}

test('a skipped delay makes its message ready', (t) => {
  const queue = new WorkflowJobs();
  t.is(skip(queue, queue.add('a', { delay_ms: 500 }), START_MS + 500, 0), 1);
  t.deepEqual(queue.drain(), ['a']);
});

test('a skip spares a delay that has been rescheduled', (t) => {
  const queue = new WorkflowJobs();
  const id = queue.add('a', { delay_ms: 500 });
  queue.apply('reschedule', { id, due_ms: START_MS + 900 });
  t.is(skip(queue, id, START_MS + 500, 0), 0);
  t.deepEqual(queue.drain(), []);
});

test('a late copy of a skip spares the next backoff of its message', (t) => {
  const queue = new WorkflowJobs();
  const leased = queue.begin();
  queue.nack([leased], { delay_ms: 500 });
  t.is(skip(queue, leased.id, 500), 1);
  queue.nack([queue.next()], { delay_ms: 900 });
  t.is(skip(queue, leased.id, 500), 0);
  t.deepEqual(queue.drain(), []);
});

test('a skip of a message that has been settled ends nothing', (t) => {
  const queue = new WorkflowJobs();
  const leased = queue.begin();
  queue.ack([leased]);
  t.is(skip(queue, leased.id, 500), 0);
});

test('a lease is no wait', (t) => {
  const queue = new WorkflowJobs();
  t.deepEqual(deadlines(queue, queue.begin().id), []);
});

test('a sleep is pending until the moment of its end', (t) => {
  const queue = new WorkflowJobs();
  const leased = queue.begin();
  queue.sleep(leased, 500);
  queue.advance(499);
  t.deepEqual(deadlines(queue, leased.id), [START_MS + 500]);
  queue.advance(1);
  t.deepEqual(deadlines(queue, leased.id), []);
});

test('a spawn that lacks its last part is no wait', (t) => {
  const queue = new WorkflowJobs();
  const leased = queue.begin();
  queue.step(leased, { kind: StepKind.spawn, done: false, timeout_ms: 500 });
  t.deepEqual(deadlines(queue, leased.id), []);
});

test('a skip ends the backoff of a step, and not a step that has finished', (t) => {
  const queue = new WorkflowJobs();
  const leased = queue.begin();
  queue.step(leased);
  queue.failStep(leased, 500);
  t.is(skip(queue, leased.id, START_MS), 0);
  t.is(skip(queue, leased.id, START_MS + 500), 1);
});
