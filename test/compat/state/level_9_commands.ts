/** Produces a log for each effect that feature level 9 has within one partition, and one for its two new commands. */
import assert from 'node:assert/strict';
import { SettleAction } from '../../../src/ts/protocol/queues/methods.js';
import { newQueueSettings } from '../../../src/ts/protocol/queues/new_defaults.js';
import { WriteResult } from '../../../src/ts/protocol/queues/output.js';
import { encodeLastMark } from '../../../src/ts/store/features/restores/state/last_mark.js';
import { encodeProgress } from '../../../src/ts/store/numbered/progress/command.js';
import type * as Fixture from '../../store/named/replicated/leases/fixture.js';
import { valueOfCommands } from './recorded_logs.js';

const HISTORY_MS = 60_000;
const DEFAULTS = newQueueSettings({ history_ms: HISTORY_MS });
const TWO_GROUPS = [{ group_id: 1 }, { group_id: 2 }];

function redrive(queue: Fixture.TestQueue): void {
  queue.apply('dead_letters', { redrive: true, before: queue.partition.end_position });
}

/** One group begins a message in time, and the other does not. A reschedule moves a duration, but not a time. */
function deadlines({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(DEFAULTS, TWO_GROUPS);
  const { ids } = queue.send([
    { body: 'begun', start_within_ms: 100 },
    { body: 'released', start_within_ms: 100 },
    { body: 'duration', delay_ms: 50, start_within_ms: 100 },
    { body: 'time', delay_ms: 50, start_by_ms: queue.wall_ms + 150 },
  ]);
  const leased = queue.receive();
  queue.nack(leased.slice(0, 1), { delay_ms: 0 });
  queue.release(leased.slice(1));
  for (const id of ids.slice(2)) queue.apply('reschedule', { id, due_ms: queue.wall_ms + 1_000 });
  queue.tick(1_000);
  assert.deepEqual([queue.drain(), queue.drain(2)], [['begun', 'duration'], ['duration']]);
  queue.tick(2 * HISTORY_MS);
  return queue;
}

/** Writes, merges, restarts, cuts and carries an output, which then enters the history and leaves it. */
function outputs({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(DEFAULTS, TWO_GROUPS);
  queue.send(['job']);
  for (const group_id of [1, 1, 2]) {
    const [job] = queue.receive({ group_id });
    assert.ok(job);
    const chunks = (first: number, text: string, cut = false) => [
      { id: job.id, lease: job.lease, first, chunks: Buffer.from(text), cut },
    ];
    for (const first of [0, 1]) queue.apply('output', { writes: chunks(first, `${first}\n`) }, { group_id });
    queue.apply('output', { merges: chunks(0, '0\n1\n') }, { group_id });
    queue.apply('output', { writes: chunks(2, '2\n', true) }, { group_id });
    assert.deepEqual(queue.apply('output', { writes: chunks(3, '3\n') }, { group_id }), [WriteResult.CUT]);
    if (group_id === 1 && job.attempt === 1) queue.nack([job], { delay_ms: 0 });
    else queue.ack([job]);
  }
  queue.carry();
  queue.tick(2 * HISTORY_MS);
  return queue;
}

/** The fifth crash or timeout in a row makes a dead letter. Another failure starts the count again. */
function overruns({ TestQueue, LEASE_MS }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(DEFAULTS);
  queue.send(['slow']);
  for (const ending of 'crash timeout error timeout crash timeout crash timeout'.split(' ')) {
    const leased = queue.receive();
    assert.equal(leased.length, 1);
    if (ending === 'crash') queue.tick(LEASE_MS);
    else queue.settle(leased, { action: SettleAction.NACK, duration_ms: 0, timed_out: ending === 'timeout' });
  }
  assert.equal(queue.deadLetters().length, 1);
  return queue;
}

/** A refusal frees its key, and another dead letter blocks it. The reversal of the last purge blocks it again. */
function defaultOrder({ TestQueue, keyed }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(DEFAULTS);
  for (const [index, key] of ['a', 'b', 'c'].entries()) {
    const refused = key === 'a';
    queue.send(keyed(`${key}1`, `${key}2`));
    queue.nack(queue.receive(), { dead: true, refused });
    assert.deepEqual(queue.drain(), refused ? ['a2'] : []);
    queue.apply('purge', { purge_id: index + 1 });
  }
  queue.send(keyed('c3'));
  queue.nack(queue.receive(), { delay_ms: 0 });
  queue.apply('replay', { only_purged: true, purge_id: 3 });
  assert.deepEqual(queue.drain(), []);
  redrive(queue);
  assert.deepEqual(queue.drain().sort(), ['a1', 'b1', 'c1', 'c2', 'c3']);
  return queue;
}

/** Takes back the purge of a redriven copy that has left the history, while the second group needs the original. */
function purgedCopy({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(DEFAULTS, TWO_GROUPS);
  queue.send(['redriven']);
  queue.nack(queue.receive(), { dead: true });
  redrive(queue);
  queue.apply('purge', { purge_id: 1 });
  for (const _ of [1, 2, 3]) queue.tick(2 * HISTORY_MS);
  queue.apply('replay', { only_purged: true });
  assert.deepEqual(queue.drain(), ['redriven']);
  return queue;
}

/** Cuts the history behind a message that has waited before its ack, and whose value is not kept. */
function historyCut({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(DEFAULTS);
  queue.send(['finished']);
  queue.tick(1_000);
  queue.settle(queue.receive(), { action: SettleAction.ACK, not_kept: true });
  queue.apply('tick', { history_bytes_max: 0, history_limit: 'size' });
  assert.throws(() => queue.apply('replay', {}), { reason: 'history_cut' });
  queue.tick(2 * HISTORY_MS);
  return queue;
}

/** The commands PROGRESS and LAST_MARK, each of which also clears its state. */
function progressAndMarks({ TestQueue, START_MS }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue();
  const finished = [1, 2, 3].map((outcome) => ({ cursor_id: BigInt(10 + outcome), outcome }));
  for (const consumer_group of [2, 1]) queue.replica.apply(encodeProgress({ queue_id: 3, consumer_group, finished }));
  queue.replica.apply(encodeProgress({ queue_id: 3, consumer_group: 1, finished: [] }));
  for (const mark_ms of [START_MS, 0, START_MS + 1_000]) queue.replica.apply(encodeLastMark(mark_ms));
  return queue;
}

/** The name and the hexadecimal values of each log. `fixture` is the module of the release. */
export function level9Logs(fixture: typeof Fixture): { name: string; values: string[] }[] {
  return [deadlines, outputs, overruns, defaultOrder, purgedCopy, historyCut, progressAndMarks].map((write) => ({
    name: `level 9, ${write.name}`,
    values: write(fixture).replica.log.map((command) => valueOfCommands([[command]])),
  }));
}
