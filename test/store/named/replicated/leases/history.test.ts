/** The size of a history, and what a tick removes from it. */
import test from 'ava';
import { ResultNote, SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import {
  expireWithoutGroups,
  hasOldHistory,
  historyBytes,
  historySum,
  trimHistory,
} from '../../../../../src/ts/store/features/history/state/history.js';
import { END_PRECISION_MS, RECORD_OVERHEAD_BYTES } from '../../../../../src/ts/store/queue/limits.js';
import { StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { like } from '../../../../support/like.js';
import { level4Replica } from './fixture.js';
import { TWO_GROUPS } from './jobs.js';
import { SingleJobs } from './single_jobs.js';
import { WorkflowJobs } from './workflow_jobs.js';

const HISTORY_MS = 1_000;
const LONG_MS = 10 * HISTORY_MS;
const SETTINGS = { history_ms: HISTORY_MS };
const HUNDRED = new Array<string>(100).fill('a');

function ackWithResults(queue: SingleJobs, result = 'paid'): void {
  const leased = queue.receive();
  const [notes, results] = [leased.map(() => ResultNote.STORED), leased.map(() => Buffer.from(result))];
  queue.settle(leased, { action: SettleAction.ACK, notes, results });
}

/** Trims the whole history as far as some steps allow, and returns the number of messages that this removes. */
function trimWithin({ partition, wall_ms }: SingleJobs, steps: number): number {
  const before = partition.messages.count;
  trimHistory(partition, 0, wall_ms, new StepBudget(steps));
  return before - partition.messages.count;
}

test('a result counts as history once every group has settled its message', (t) => {
  const queue = new SingleJobs({}, TWO_GROUPS);
  queue.add('a');
  ackWithResults(queue, 'paid');
  t.is(historyBytes(queue.partition), 0);
  queue.drain(2);
  t.is(historyBytes(queue.partition), RECORD_OVERHEAD_BYTES + 'a'.length + 'paid'.length);
});

test('the backlog of the last group does not lower the history while ticks release it after its deletion', (t) => {
  const queue = new SingleJobs();
  queue.send(['settled', 'waiting']);
  queue.ack(queue.receive({ max: 1 }));
  queue.partition.configure({ ...queue.partition.queue, groups: [] });
  like(t, historySum(queue.partition), { count: 1, bytes: 'settled'.length });
});

test('a message is due to leave exactly history_ms after its recorded end', (t) => {
  const queue = new SingleJobs({ keep_results: true, ...SETTINGS });
  const id = queue.add('a');
  queue.advance(LONG_MS);
  queue.drain();
  queue.advance(HISTORY_MS - 1);
  t.false(hasOldHistory(queue.partition, queue.wall_ms));
  queue.advance(1);
  t.true(hasOldHistory(queue.partition, queue.wall_ms));
  queue.tick();
  t.is(queue.status(id), undefined);
});

test("a message stays for history_ms after a prompt end that follows another group's recorded one", (t) => {
  const queue = new SingleJobs(SETTINGS, TWO_GROUPS);
  const [, id] = queue.send(['a', 'b']).ids;
  queue.ack(queue.receive().toReversed());
  queue.advance(END_PRECISION_MS);
  queue.drain(2);
  queue.tick(HISTORY_MS - 1);
  t.deepEqual(queue.outcomes(id), ['acknowledged', 'acknowledged']);
});

test('one step removes several messages from the history, but not a hundred', (t) => {
  const queue = new SingleJobs();
  queue.send(HUNDRED);
  queue.drain();
  const removed = trimWithin(queue, 1);
  t.true(removed > 1 && removed < 100, `${removed} were removed`);
});

test('a message with a result takes a whole step to remove', (t) => {
  const queue = new SingleJobs();
  queue.send(['a', 'b', 'c']);
  ackWithResults(queue);
  t.is(trimWithin(queue, 1), 1);
});

test('one step releases only some of a hundred ends', (t) => {
  const queue = new SingleJobs(SETTINGS, TWO_GROUPS);
  queue.send(HUNDRED);
  queue.advance(LONG_MS);
  queue.drain(1);
  queue.advance(LONG_MS);
  trimWithin(queue, 1);
  const left = queue.partition.laneGroup(1).ends?.positions.count ?? 0;
  t.true(left > 0 && left < 100, `${left} are left`);
});

test('without groups, one step expires only some of a hundred messages', (t) => {
  const queue = new SingleJobs({}, []);
  queue.send(HUNDRED);
  const expired = expireWithoutGroups(queue.partition, queue.wall_ms, new StepBudget(1));
  t.true(expired > 0 && expired < 100, `${expired} have expired`);
});

/** At level 4: a workflow that has just finished, long after it became ready. `later` were sent after it, and wait. */
function withFinishedWorkflow(...later: string[]) {
  const queue = new WorkflowJobs(SETTINGS, undefined, level4Replica());
  const leased = queue.begin();
  queue.step(leased);
  for (const body of later) queue.add(body);
  queue.advance(LONG_MS);
  queue.ack([leased]);
  return { queue, id: leased.id };
}

test('at level 4, a workflow is due to leave exactly history_ms after its end', (t) => {
  const { queue, id } = withFinishedWorkflow();
  queue.advance(HISTORY_MS - 1);
  t.false(hasOldHistory(queue.partition, queue.wall_ms));
  queue.advance(1);
  t.true(hasOldHistory(queue.partition, queue.wall_ms));
  queue.tick();
  t.is(queue.status(id), undefined);
});

test('at level 4, a workflow leaves early only if the history exceeds its size', (t) => {
  const { queue, id } = withFinishedWorkflow();
  const bytes = historyBytes(queue.partition);
  queue.tick(0, bytes);
  t.deepEqual(queue.outcomes(id), ['acknowledged']);
  queue.tick(0, bytes - 1);
  t.deepEqual(queue.outcomes(id), []);
});

test('at level 4, a message that waits for a first group keeps no workflow in a history that is too large', (t) => {
  const { queue, id } = withFinishedWorkflow('waiting');
  queue.update({}, []);
  queue.tick(0, 0);
  t.is(queue.status(id), undefined);
  t.is(queue.partition.messages.count, 1);
});
