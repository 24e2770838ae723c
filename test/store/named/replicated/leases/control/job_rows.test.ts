/** What the rows of a single job mean, what they count, and when they go. */
import test from 'ava';
import { returningOf } from '../../../../../../src/ts/store/features/returns/state/returning.js';
import { workflowsOf } from '../../../../../../src/ts/store/features/workflows/state/slot.js';
import { rowBytesOf } from '../../../../../../src/ts/store/host/memory/usage.js';
import { StepBudget } from '../../../../../../src/ts/store/queue/step_budget.js';
import { like } from '../../../../../support/like.js';
import { level4Replica } from '../fixture.js';
import { DAY_MS, Jobs, TWO_GROUPS } from '../jobs.js';
import { beginWorkflow, withoutSteps } from './fixture.js';

const GROUP_RETRIES = { max_attempts: 7, backoff_min_ms: 20, backoff_max_ms: 50 };

for (const own of [{ max_attempts: 2 }, { backoff_min_ms: 0 }, { backoff_max_ms: 0 }]) {
  test(`a message with ${JSON.stringify(own)} takes its other retry settings from its group`, (t) => {
    const queue = new Jobs();
    const id = queue.add('a', { retry: own });
    t.deepEqual(queue.partition.sparse?.retries.applyTo(id, GROUP_RETRIES), { ...GROUP_RETRIES, ...own });
  });
}

test('an attempt that begins without keep_results does not show the times of an earlier one', (t) => {
  const queue = new Jobs({ keep_results: true });
  const id = queue.add('a');
  queue.nack(queue.receive(), { delay_ms: 0 });
  queue.update({ keep_results: false });
  queue.receive();
  like(t, queue.status(id), { state: 'in_flight', started_ms: undefined });
});

test('the times of an attempt count as state until their message leaves the history', (t) => {
  const queue = new Jobs({ keep_results: true });
  queue.add('a');
  queue.drain();
  t.not(rowBytesOf(queue.partition), 0);
  queue.tick(2 * DAY_MS);
  t.is(rowBytesOf(queue.partition), 0);
});

test('the step from which a returning message is redriven counts as state', (t) => {
  const queue = new Jobs();
  const { state_bytes } = queue.partition;
  const { steps } = returningOf(queue.partition);
  steps.put({ key: 1, name_hash: 5, renewal: 0 });
  t.is(queue.partition.state_bytes, state_bytes + steps.state_bytes);
  t.not(steps.state_bytes, 0);
});

test('a replaced message that is cancelled leaves no state', (t) => {
  const queue = new Jobs();
  const ids = ['old', 'new'].map((body) => queue.add(body, { dedup_id: 'd', dedup_mode: 'replace' }));
  for (const id of ids.toReversed()) queue.apply('cancel', id);
  t.is(rowBytesOf(queue.partition), 0);
});

test('a workflow that is cancelled while its replay is starting leaves no state', (t) => {
  const queue = new Jobs();
  const id = queue.add('a');
  queue.ack(beginWorkflow(queue));
  withoutSteps(queue, () => [queue.replay(), queue.apply('cancel', id)]);
  queue.tick();
  t.is(rowBytesOf(queue.partition), 0);
});

test('at level 4, a finished workflow that is cancelled keeps no position in the history', (t) => {
  const queue = new Jobs({}, undefined, level4Replica());
  const id = queue.add('a');
  queue.ack(beginWorkflow(queue));
  t.is(workflowsOf(queue.partition)?.history.positions.count, 1);
  queue.apply('cancel', id);
  t.is(workflowsOf(queue.partition)?.history.positions.count, 0);
});

test('the journal of a dead letter that has outlasted the history goes when the dead letter is dropped', (t) => {
  const queue = new Jobs();
  const id = queue.add('a');
  queue.nack(beginWorkflow(queue), { dead: true });
  queue.tick(2 * DAY_MS);
  t.not(workflowsOf(queue.group())?.journals.get(queue.group(), id), undefined);
  queue.apply('dead_letters', { ids: [id] });
  t.is(workflowsOf(queue.group())?.journals.get(queue.group(), id), undefined);
});

test('a tick frees the abort of a delayed message that a purge has removed', (t) => {
  const queue = new Jobs({ history_ms: 0 }, TWO_GROUPS);
  queue.abort(queue.add('a', { delay_ms: DAY_MS }), 1);
  queue.update({}, [{ group_id: 1 }]);
  queue.apply('purge', {});
  queue.tick();
  t.is(rowBytesOf(queue.partition), 0);
});

test('a sweep examines one message for each step', (t) => {
  const queue = new Jobs({ history_ms: 0 });
  const { ids } = queue.send(Array(3).fill({ body: 'a', delay_ms: DAY_MS, retry: { max_attempts: 1 } }));
  queue.apply('purge', {});
  const sparse = queue.partition.useSparse();
  sparse.sweep(new StepBudget(2));
  t.deepEqual(
    ids.filter((id) => sparse.retries.get(id) !== undefined),
    ids.slice(2),
  );
});
