/** At feature level 2, the history is the front of a partition's table. */
import test from 'ava';
import {
  hasOldHistory,
  historyBytes,
  trimHistory,
} from '../../../../../../src/ts/store/features/history/state/history.js';
import { STEP_MESSAGES_MAX } from '../../../../../../src/ts/store/queue/limits.js';
import { StepBudget } from '../../../../../../src/ts/store/queue/step_budget.js';
import { NO_RECORD } from '../../../../../../src/ts/store/queue/tables/row_table.js';
import { level2Replica, START_MS } from '../fixture.js';
import { SingleJobs } from '../single_jobs.js';

const HISTORY_MS = 1_000;

const storedIn = ({ partition, replica }: SingleJobs): string[] =>
  Array.from(partition.messages.from(0), (ref) => replica.read(ref));

/** "a", "b" and "c" are history and "d" waits. They have become ready a millisecond apart, and "a" at the start. */
function withHistory(): SingleJobs {
  const queue = new SingleJobs({ history_ms: HISTORY_MS }, undefined, level2Replica());
  for (const body of 'abcd') {
    queue.add(body);
    queue.advance(1);
  }
  queue.ack(queue.receive({ max: 3 }));
  return queue;
}

test('a tick is due exactly history_ms after the oldest message became ready', (t) => {
  const { partition } = withHistory();
  t.false(hasOldHistory(partition, START_MS + HISTORY_MS - 1));
  t.true(hasOldHistory(partition, START_MS + HISTORY_MS));
});

test('a tick removes the messages that became ready history_ms ago', (t) => {
  const queue = withHistory();
  queue.tick(START_MS + 1 + HISTORY_MS - queue.wall_ms);
  t.deepEqual(storedIn(queue), ['c', 'd']);
});

test('a message of the backlog is no history, however old it is', (t) => {
  const queue = withHistory();
  queue.tick(10 * HISTORY_MS);
  t.deepEqual(storedIn(queue), ['d']);
  t.false(hasOldHistory(queue.partition, queue.wall_ms));
});

for (const [thirds, expected] of [
  [3, 'abcd'],
  [2, 'bcd'],
  [1, 'cd'],
  [0, 'd'],
] as const) {
  test(`a history with space for ${thirds} of its 3 messages keeps the newest`, (t) => {
    const queue = withHistory();
    queue.tick(0, (thirds * historyBytes(queue.partition)) / 3);
    t.deepEqual(storedIn(queue), [...expected]);
  });
}

test('a tick trims ten times STEP_MESSAGES_MAX messages for their size', (t) => {
  const { partition } = new SingleJobs({}, undefined, level2Replica());
  const { instance, offset, length, checksum } = NO_RECORD;
  for (let left = 10 * STEP_MESSAGES_MAX + 1; left > 0; left -= 1) {
    const id = partition.newPosition();
    // biome-ignore format: the fields share a line.
    partition.makeReady({ position: id, id, time_ms: START_MS, key_hash: 0, attempts: 0, lane: 0, instance, offset, length, checksum });
  }
  partition.group(1).purge();
  trimHistory(partition, 0, START_MS, new StepBudget(0));
  t.is(partition.messages.count, 1);
});

test('without groups, messages expire after retention_ms', (t) => {
  const queue = new SingleJobs({ retention_ms: 100 }, [], level2Replica());
  queue.add('old');
  queue.advance(1);
  queue.add('new');
  t.is(queue.tick(99).get(''), 1);
  t.deepEqual(storedIn(queue), ['new']);
});
