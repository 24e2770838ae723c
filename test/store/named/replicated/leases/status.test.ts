/** The status that follows from the replicated state: what a message waits for, and how it has ended. */
import test from 'ava';
import { ResultNote, SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { StepKind } from '../../../../../src/ts/protocol/queues/workflows.js';
import { statusOfDeadLetter } from '../../../../../src/ts/store/features/results/state/status.js';
import { like } from '../../../../support/like.js';
import { keyed, level2Replica, level4Replica, level8Replica, Replica, START_MS } from './fixture.js';
import { SingleJobs } from './single_jobs.js';
import { WorkflowJobs } from './workflow_jobs.js';

/** The text of the `reason` in a status. */
function reasonOf(queue: SingleJobs, id: number): string | undefined {
  const reason = queue.status(id)?.reason;
  return reason && queue.replica.read(reason);
}

test('a message waits for a worker, and the next one of its key for that key', (t) => {
  const queue = new SingleJobs();
  const { ids } = queue.send(keyed('a1', 'a2'));
  t.deepEqual(
    ids.map((id) => queue.status(id)?.waiting_for),
    ['worker', 'key'],
  );
});

for (const settings of [{ tenant_concurrency: 1 }, { tenant_rate_per_s: 1 }]) {
  test(`a message waits for its tenant until ${Object.keys(settings)} allows it`, (t) => {
    const queue = new SingleJobs(settings);
    queue.add('first', { tenant: 'acme' });
    const id = queue.add('second', { tenant: 'acme' });
    const leased = queue.receive();
    t.is(queue.status(id)?.waiting_for, 'tenant');
    queue.ack(leased);
    queue.tick(1_000);
    t.is(queue.status(id)?.waiting_for, 'worker');
  });
}

test('a replayed message that no command has scheduled yet waits for a worker', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.drain();
  queue.group().rewind(0);
  like(t, queue.status(id), { state: 'ready', waiting_for: 'worker' });
});

for (const level of [4, 5]) {
  const start = () => new WorkflowJobs({}, undefined, level === 4 ? level4Replica() : new Replica());

  test(`at level ${level}, a sleep is due at its end`, (t) => {
    const queue = start();
    const leased = queue.begin();
    queue.sleep(leased, 500);
    like(t, queue.status(leased.id), { state: 'delayed', waiting_for: 'sleep', due_ms: START_MS + 500 });
  });

  test(`at level ${level}, a wait without a timeout is never due`, (t) => {
    const queue = start();
    const leased = queue.begin();
    queue.step(leased, { kind: StepKind.signal });
    like(t, queue.status(leased.id), { state: 'delayed', waiting_for: 'signal', due_ms: undefined });
  });
}

test('without groups, a message is ready unless the last group had settled it', (t) => {
  const queue = new SingleJobs();
  const [settled, waiting] = queue.send(['settled', 'waiting']).ids;
  queue.ack(queue.receive({ max: 1 }));
  queue.update({}, []);
  like(t, queue.status(settled), { state: 'settled', outcome: 'unknown' });
  like(t, queue.status(waiting), { state: 'ready', waiting_for: 'worker' });
});

test('without groups, an abort shows in its own message and gives no other id a status', (t) => {
  const queue = new SingleJobs({}, []);
  const id = queue.add('a');
  queue.abort(id);
  t.deepEqual(queue.outcomes(id), ['aborted']);
  t.deepEqual(queue.outcomes(id + 1), []);
});

test('a purged message has the attempts that have failed', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  for (const _attempt of [1, 2]) queue.nack(queue.receive(), { delay_ms: 0 });
  queue.apply('purge', {});
  like(t, queue.status(id), { outcome: 'purged', ref: { attempts: 2 }, failures: [{ attempt: 1 }, { attempt: 2 }] });
});

test('a message that was purged in flight has that attempt too', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.nack(queue.receive(), { delay_ms: 0 });
  queue.receive();
  queue.apply('purge', {});
  like(t, queue.status(id), { outcome: 'purged', ref: { attempts: 2 } });
});

test('a message that is purged after its redrive is purged', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  queue.nack(queue.receive(), { dead: true });
  queue.redrive();
  queue.apply('purge', {});
  t.deepEqual(queue.outcomes(id), ['purged']);
});

test('at level 2, a dead letter has an outcome although other settled messages have none', (t) => {
  const queue = new SingleJobs({}, undefined, level2Replica());
  const [dead, acknowledged] = queue.send(['dead', 'acknowledged']).ids;
  queue.nack(queue.receive({ max: 1 }), { dead: true });
  queue.drain();
  t.deepEqual(queue.outcomes(dead), ['dead_lettered']);
  t.deepEqual(queue.outcomes(acknowledged), ['unknown']);
});

/** A dead letter whose replay has been acknowledged with a result. */
function withReplayedDeadLetter() {
  const queue = new SingleJobs({}, undefined, level8Replica());
  const id = queue.add('a');
  queue.nack(queue.receive(), { dead: true });
  queue.replay();
  queue.settle(queue.receive(), { action: SettleAction.ACK, notes: [ResultNote.STORED], results: [Buffer.from('42')] });
  return { queue, id };
}

test('a replayed dead letter has the outcome and the result of its replay', (t) => {
  const { queue, id } = withReplayedDeadLetter();
  like(t, queue.status(id), { state: 'dead', outcome: 'acknowledged', note: ResultNote.STORED });
});

test('the list of dead letters does not show the result of a replay', (t) => {
  const group = withReplayedDeadLetter().queue.group();
  const statuses = Array.from(group.dead.from(0), (dead) => statusOfDeadLetter(group, dead));
  like(t, statuses, [{ outcome: 'dead_lettered', result: null }]);
});

test('with keep_results, a dead letter has the times of its last attempt', (t) => {
  const queue = new SingleJobs({ keep_results: true });
  const id = queue.add('a');
  queue.advance(10);
  const leased = queue.receive();
  queue.advance(20);
  queue.nack(leased, { dead: true });
  like(t, queue.status(id), { started_ms: START_MS + 10, finished_ms: START_MS + 30 });
});

test('an abort is requested while its message is in flight, and its reason stays afterwards', (t) => {
  const queue = new SingleJobs();
  const id = queue.add('a');
  const leased = queue.receive();
  queue.abort(id, 0, 'refunded');
  like(t, queue.status(id), { state: 'in_flight', abort_requested: true });
  queue.nack(leased);
  like(t, queue.status(id), { outcome: 'aborted', abort_requested: false });
  t.is(reasonOf(queue, id), 'refunded');
});

test('an abort that a workflow catches stays visible if the workflow becomes a dead letter', (t) => {
  const queue = new WorkflowJobs();
  const leased = queue.begin();
  queue.step(leased, { catches_abort: true });
  queue.abort(leased.id, 0, 'refunded');
  like(t, queue.status(leased.id), { abort_requested: true });
  t.is(reasonOf(queue, leased.id), 'refunded');
  queue.nack([leased], { dead: true });
  like(t, queue.status(leased.id), { outcome: 'dead_lettered', abort_requested: true });
});
