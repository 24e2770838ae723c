/** The errors and results that a group keeps of its messages. */
import test from 'ava';
import { ResultNote, SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { ERRORS_KEPT } from '../../../../../src/ts/store/queue/limits.js';
import { like } from '../../../../support/like.js';
import { LEASE_MS } from './fixture.js';
import { DAY_MS } from './jobs.js';
import { SingleJobs } from './single_jobs.js';

const outcomesOf = (queue: SingleJobs) => queue.partition.laneGroup(1).outcomes;

/** The text of each error in a status, or null for an expired lease. */
function errorsOf(queue: SingleJobs, id: number) {
  return queue.status(id)?.failures.map(({ location }) => location && queue.replica.read(location));
}

function fail(queue: SingleJobs, reason: string, dead = false): void {
  queue.nack(queue.receive(), { delay_ms: 0, reason, dead });
}

/** Fails the next message as a master does that has no space for the error. */
function failWithoutSpace(queue: SingleJobs, dead = false): void {
  queue.settle(queue.receive(), { action: SettleAction.NACK, duration_ms: 0, notes: [ResultNote.NO_SPACE], dead });
}

function ackWithResult(queue: SingleJobs, result: string, note: number = ResultNote.STORED): void {
  queue.settle(queue.receive(), { action: SettleAction.ACK, notes: [note], results: [Buffer.from(result)] });
}

test('a status has the last errors, oldest first', (t) => {
  const queue = new SingleJobs({ max_attempts: 0 });
  const id = queue.add('a');
  const reasons = Array.from({ length: ERRORS_KEPT + 2 }, (_, at) => `error ${at}`);
  for (const reason of reasons) fail(queue, reason);
  t.deepEqual(errorsOf(queue, id), reasons.slice(2));
});

test('an expired lease is a failed attempt without a text', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.receive();
  queue.tick(LEASE_MS);
  t.deepEqual(queue.status(id)?.failures, [{ attempt: 1, at_ms: queue.wall_ms, location: null }]);
});

test('a group counts every failed attempt, also one whose error had no space', (t) => {
  const queue = new SingleJobs();
  queue.add('a');
  fail(queue, 'declined');
  failWithoutSpace(queue);
  t.is(outcomesOf(queue).failed_count, 2);
});

test('errors count in the size of the state', (t) => {
  const queue = new SingleJobs();
  queue.add('a');
  fail(queue, 'declined');
  t.true(outcomesOf(queue).state_bytes > 0);
});

test('a status says that an error had no space, also after the ack', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  failWithoutSpace(queue);
  like(t, queue.status(id), { state: 'ready', errors_omitted: true });
  queue.drain();
  like(t, queue.status(id), { outcome: 'acknowledged', errors_omitted: true });
});

test('a message whose errors were all stored has none omitted', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  fail(queue, 'declined', true);
  queue.redrive();
  like(t, queue.status(id), { errors_omitted: false });
});

test('a redrive keeps all errors of a dead letter', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  fail(queue, 'first');
  fail(queue, 'second', true);
  t.deepEqual(errorsOf(queue, id), ['first', 'second']);
  queue.redrive();
  t.deepEqual(errorsOf(queue, id), ['first', 'second']);
});

test('a redrive invents no error for an attempt whose error had no space', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  failWithoutSpace(queue, true);
  queue.redrive();
  t.deepEqual(errorsOf(queue, id), []);
});

test('an ack at the first attempt and without a result stores nothing', (t) => {
  const queue = new SingleJobs();
  queue.add('a');
  queue.drain();
  t.is(outcomesOf(queue).state_bytes, 0);
});

test('an acknowledged message has the number of its attempts', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  fail(queue, 'declined');
  queue.drain();
  like(t, queue.status(id), { outcome: 'acknowledged', ref: { attempts: 2 } });
});

test('a dead letter that has outlasted the history is acknowledged after its redrive', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  fail(queue, 'declined', true);
  queue.tick(2 * DAY_MS);
  queue.redrive();
  queue.drain();
  t.deepEqual(queue.outcomes(id), ['acknowledged']);
});

test('a message that was purged in flight is acknowledged after its replay', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.receive();
  queue.apply('purge', {});
  queue.replay();
  queue.drain();
  t.deepEqual(queue.outcomes(id), ['acknowledged']);
});

test('a result counts only if its note says that it is stored', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  ackWithResult(queue, 'cut off', ResultNote.TOO_LARGE);
  like(t, queue.status(id), { note: ResultNote.TOO_LARGE, result: null });
});

test('a result leaves the state with its message', (t) => {
  const queue = new SingleJobs();
  queue.add('a');
  ackWithResult(queue, 'paid');
  queue.tick(2 * DAY_MS);
  t.is(outcomesOf(queue).state_bytes, 0);
});

test('forgetting a message reports the log space of its errors and its result', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  fail(queue, 'declined');
  ackWithResult(queue, 'paid');
  t.is(outcomesOf(queue).forget(id), 'declined'.length + 'paid'.length);
});

test('errors and results are carried forward with their message', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  fail(queue, 'declined');
  ackWithResult(queue, 'paid');
  queue.carry();
  const instance = queue.replica.log.length;
  like(t, queue.status(id), { result: { instance }, failures: [{ location: { instance } }] });
});
