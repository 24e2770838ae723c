/** The progress that a stopping consumer leaves for the next one. */
import test from 'ava';
import { PROGRESS_ITEMS_MAX } from '../../../../src/ts/protocol/limits.js';
import { SessionState } from '../../../../src/ts/protocol/messages.js';
import { GetFixture } from './get_fixture.js';

const PROCESS = { process_id: 1n, accepts_progress: true };

function progressOf(finished: readonly bigint[]) {
  return { finished: finished.map((cursor_id) => ({ cursor_id, outcome: 1 })) };
}

async function fetchProgress(master: GetFixture, limit = 100) {
  return (await master.got({ limit, ...PROCESS })).session?.progress;
}

function leave(master: GetFixture, next_cursor_id: bigint, progress = progressOf([5n])) {
  const cursors = { prev_cursor_id: 1n, next_cursor_id };
  return master.got({ limit: 0, session_state: SessionState.LEAVING, progress, ...cursors, ...PROCESS });
}

async function afterStop(progress = progressOf([5n])) {
  const master = new GetFixture();
  await master.add('1', '2', '3', '4', '5', '6');
  await fetchProgress(master, 5);
  await leave(master, 5n, progress);
  return master;
}

test('progress survives a repeated stop, a lost reply, and a consumer that fetches only a part', async (t) => {
  const master = await afterStop();
  await leave(master, 5n);
  await fetchProgress(master);
  t.deepEqual(await fetchProgress(master, 2), progressOf([]));
  await leave(master, 3n, progressOf([3n]));
  t.deepEqual(await fetchProgress(master), progressOf([3n, 5n]));
});

test('a replay discards progress, and a late stop does not bring it back', async (t) => {
  const master = await afterStop();
  master.machine.ensureQueue(0).cursors.replay(1, 0, 0);
  await leave(master, 5n);
  t.is(await fetchProgress(master), undefined);
});

test('progress is discarded once an older consumer has repeated items', async (t) => {
  const master = await afterStop();
  await master.got({ limit: 1 });
  t.is(await fetchProgress(master), undefined);
});

test('progress of an earlier term is ignored', async (t) => {
  const master = await afterStop();
  Object.assign(master.log, { term: () => 99 });
  t.is(await fetchProgress(master), undefined);
});

test('progress omits undelivered items, and is cut at its limit', async (t) => {
  t.deepEqual(await fetchProgress(await afterStop(progressOf([5n, 6n]))), progressOf([5n]));
  const long = progressOf(Array(PROGRESS_ITEMS_MAX + 1).fill(3n));
  t.is((await fetchProgress(await afterStop(long)))?.finished?.length, PROGRESS_ITEMS_MAX);
});
