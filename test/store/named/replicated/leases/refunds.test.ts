/** A worker that has not started a message releases its expired lease, while other leases come and go. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { like } from '../../../../support/like.js';
import { keyed, LEASE_MS, type Leased } from './fixture.js';
import { WorkflowJobs } from './workflow_jobs.js';

/** Leases the next message, and lets that lease expire. */
function expireNext(queue: WorkflowJobs): Leased {
  const leased = queue.next();
  queue.tick(LEASE_MS);
  return leased;
}

/** Returns a queue with one message, and that message's first lease, which has expired. */
function withExpiredLease() {
  const queue = new WorkflowJobs();
  queue.add('a');
  return { queue, expired: expireNext(queue) };
}

/** Returns whether the release has been accepted. */
function releaseUnstarted(queue: WorkflowJobs, leased: Leased): boolean {
  return queue.settle([leased], { action: SettleAction.RELEASE, unstarted: true })[0] === true;
}

test('only a release gives back an attempt', (t) => {
  const { queue, expired } = withExpiredLease();
  t.deepEqual(queue.settle([expired], { action: SettleAction.NACK, unstarted: true }), [false]);
  t.is(queue.next().attempt, 2);
});

test('two expired leases give back both attempts if the later one is released first', (t) => {
  const { queue, expired } = withExpiredLease();
  for (const leased of [expireNext(queue), expired]) t.true(releaseUnstarted(queue, leased));
  t.is(queue.next().attempt, 1);
});

test('a repeated release does not give back the attempt of another lease', (t) => {
  const { queue, expired } = withExpiredLease();
  expireNext(queue);
  expireNext(queue);
  for (const _copy of [1, 2]) releaseUnstarted(queue, expired);
  t.is(queue.next().attempt, 3);
});

test('the later messages of the key count as released too', (t) => {
  const queue = new WorkflowJobs();
  queue.send(keyed('a1', 'a2'));
  const leased = queue.receive({ per_key: 2 });
  queue.tick(LEASE_MS);
  t.deepEqual(queue.settle(leased, { action: SettleAction.RELEASE, unstarted: true }), [true, true]);
});

test('an expiry that was given back does not count towards isolation', (t) => {
  const { queue, expired } = withExpiredLease();
  releaseUnstarted(queue, expired);
  expireNext(queue);
  t.false(queue.next().isolate);
});

test('an expiry that was given back during the next lease does not count towards isolation', (t) => {
  const { queue, expired } = withExpiredLease();
  queue.next();
  releaseUnstarted(queue, expired);
  queue.tick(LEASE_MS);
  t.false(queue.next().isolate);
});

test('an expiry that is given back after a nack does not isolate the message', (t) => {
  const { queue, expired } = withExpiredLease();
  queue.nack([queue.next()], { delay_ms: 0 });
  t.true(releaseUnstarted(queue, expired));
  like(t, queue.next(), { attempt: 2, isolate: false });
});

test('an attempt that a step has already reset is not given back', (t) => {
  const { queue, expired } = withExpiredLease();
  queue.step(queue.next());
  queue.tick(LEASE_MS);
  t.false(releaseUnstarted(queue, expired));
  t.is(queue.next().attempt, 2);
});

test('a message that no worker holds gets its attempt back although max_attempts has been lowered', (t) => {
  const { queue, expired } = withExpiredLease();
  queue.nack([queue.next()], { delay_ms: 0 });
  queue.update({ max_attempts: 2 });
  t.true(releaseUnstarted(queue, expired));
});
