/** How each end of a lease treats the message's attempts, the later messages of its key, and an abort. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import type { CommandContext } from '../../../../../src/ts/store/queue/command.js';
import { endDueTimers } from '../../../../../src/ts/store/queue/settle.js';
import { StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { NO_RECORD } from '../../../../../src/ts/store/queue/tables/row_table.js';
import { like } from '../../../../support/like.js';
import { bodies, keyed, LEASE_MS, type Leased, level2Replica, START_MS } from './fixture.js';
import { SingleJobs } from './single_jobs.js';
import { WorkflowJobs } from './workflow_jobs.js';

/** Sends two messages of one key, and leases both. */
function leasePair(queue: SingleJobs): [first: Leased, second: Leased] {
  queue.send(keyed('a1', 'a2'));
  return queue.receive({ per_key: 2 }) as [Leased, Leased];
}

test('the late ack of an expired lease counts no further attempt', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  const leased = queue.receive();
  queue.tick(LEASE_MS);
  queue.ack(leased);
  like(t, queue.status(id), { outcome: 'acknowledged', ref: { attempts: 1 } });
});

test('the late ack of a message that was taken back behind its key counts that attempt', (t) => {
  const queue = new SingleJobs();
  const [first, second] = leasePair(queue);
  queue.nack([second], { delay_ms: 0 });
  queue.release([first]);
  const leased = queue.receive({ per_key: 2 });
  queue.tick(LEASE_MS);
  queue.ack(leased);
  like(t, queue.status(second.id), { outcome: 'acknowledged', ref: { attempts: 2 } });
});

test('an ack in time counts no further attempt', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.drain();
  like(t, queue.status(id), { ref: { attempts: 1 } });
});

for (const action of ['NACK', 'EXTEND', 'RELEASE'] as const) {
  test(`a late ${action} leaves an aborted message aborted`, (t) => {
    const queue = new SingleJobs();
    const id = queue.add('a');
    const leased = queue.receive();
    queue.abort(id);
    queue.tick(LEASE_MS);
    t.deepEqual(queue.settle(leased, { action: SettleAction[action] }), [false]);
    t.deepEqual(queue.outcomes(id), ['aborted']);
  });
}

test('the release of an aborted message gets the same answer when it is repeated', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  const leased = queue.receive();
  queue.abort(id);
  t.deepEqual([queue.release(leased), queue.release(leased)], [[true], [true]]);
});

test('only an extension revives an expired lease', (t) => {
  const queue = new SingleJobs();
  queue.add('a');
  const leased = queue.receive();
  queue.tick(LEASE_MS);
  t.deepEqual(queue.settle(leased, { action: SettleAction.RELEASE, revives: true }), [false]);
  t.deepEqual(queue.settle(leased, { action: SettleAction.EXTEND, revives: true }), [true]);
});

test('a release with a time makes its message wait for a delay, and not for a retry', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.settle(queue.receive(), { action: SettleAction.RELEASE, duration_ms: 500 });
  like(t, queue.status(id), { state: 'delayed', waiting_for: 'delay', due_ms: START_MS + 500 });
});

test('a release with the time 0 makes its message ready', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.settle(queue.receive(), { action: SettleAction.RELEASE, duration_ms: 0 });
  like(t, queue.status(id), { state: 'ready' });
});

test('at level 2, a release ignores its time', (t) => {
  const queue = new SingleJobs({}, undefined, level2Replica());
  queue.add('a');
  queue.settle(queue.receive(), { action: SettleAction.RELEASE, duration_ms: 500 });
  t.deepEqual(queue.drain(), ['a']);
});

test('a released retry keeps the time of its first delivery', (t) => {
  const queue = new SingleJobs();
  queue.add('a');
  queue.nack(queue.receive(), { delay_ms: 0 });
  queue.release(queue.receive());
  queue.advance(500);
  like(t, queue.receive(), [{ first_received_at_ms: START_MS }]);
});

test('a message that becomes a dead letter ends the leases of the later ones of its key', (t) => {
  const queue = new SingleJobs();
  const [first, second] = leasePair(queue);
  queue.nack([first], { dead: true });
  t.deepEqual(queue.ack([second]), [false]);
});

test('at level 2, a lease does no work for the messages that wait behind its key', (t) => {
  const queue = new SingleJobs({}, undefined, level2Replica());
  queue.send(keyed(...new Array<string>(20).fill('a')));
  queue.release(queue.receive());
  const group = queue.group();
  const endLease = group.endLease.bind(group);
  let calls = 0;
  group.endLease = (...call) => {
    calls += 1;
    endLease(...call);
  };
  queue.receive();
  t.true(calls <= 1, `${calls} calls`);
});

test('the end of a backoff leaves a lease that has time left', (t) => {
  const queue = new SingleJobs();
  queue.send(['retried', 'running']);
  queue.nack(queue.receive().slice(0, 1), { delay_ms: 500 });
  queue.tick(500);
  t.deepEqual(bodies(queue.receive()), ['retried']);
});

test('a workflow that begins to wait releases the later messages of its key', (t) => {
  const queue = new WorkflowJobs();
  const [first, second] = leasePair(queue);
  queue.sleep(first, 500);
  t.deepEqual(queue.release([second]), [true]);
});

test('a workflow that returns to its wait is no longer isolated for its expired leases', (t) => {
  const queue = new WorkflowJobs();
  const first = queue.begin();
  queue.sleep(first, 10 * LEASE_MS);
  queue.signal(first.id);
  for (const _expiry of [1, 2]) {
    queue.next();
    queue.tick(LEASE_MS);
  }
  const isolated = queue.next();
  t.true(isolated.isolate);
  queue.sleep(isolated, 10 * LEASE_MS);
  queue.tick(10 * LEASE_MS);
  t.false(queue.next().isolate);
});

test('an aborted workflow ends when it begins to wait', (t) => {
  const queue = new WorkflowJobs();
  const leased = queue.begin();
  queue.abort(leased.id);
  queue.sleep(leased, 500);
  t.deepEqual(queue.outcomes(leased.id), ['aborted']);
});

test('a sleep ends at its time', (t) => {
  const queue = new WorkflowJobs();
  queue.sleep(queue.begin(), 500);
  queue.advance(499);
  t.deepEqual(queue.receive(), []);
  queue.advance(1);
  t.is(queue.receive().length, 1);
});

test('a command wakes only as many workflows as it has steps', (t) => {
  const queue = new WorkflowJobs();
  for (const body of ['a', 'b', 'c']) queue.sleep(queue.begin(body), 500);
  queue.advance(500);
  const { clock_ms, wall_ms, replica } = queue;
  const steps = new StepBudget(2);
  const now: CommandContext = {
    clock_ms,
    wall_ms,
    level: replica.level,
    budget: null,
    steps: () => steps,
    locate: () => NO_RECORD,
  };
  endDueTimers(queue.group(), now);
  t.is(queue.group().unsettled.suspended.size, 1);
});
