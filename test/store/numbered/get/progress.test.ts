/** The progress that a stopping consumer leaves for the next one. */
import test from 'ava';
import { PROGRESS_EXCEPTIONS_MAX } from '../../../../src/ts/protocol/limits.js';
import { SessionState } from '../../../../src/ts/protocol/messages.js';
import { GetFixture } from './get_fixture.js';

const PROCESS = { process_id: 1n, accepts_progress: true };

function progressOf(through_cursor_id: bigint, unfinished: readonly bigint[]) {
  return { through_cursor_id, exceptions: unfinished.map((cursor_id) => ({ cursor_id, outcome: 0 })) };
}

async function fetchProgress(master: GetFixture, limit = 100) {
  return (await master.got({ limit, ...PROCESS })).session?.progress;
}

function leave(master: GetFixture, next_cursor_id: bigint, progress = progressOf(5n, [2n, 3n, 4n])) {
  const cursors = { prev_cursor_id: 1n, next_cursor_id };
  return master.got({ limit: 0, session_state: SessionState.LEAVING, progress, ...cursors, ...PROCESS });
}

async function afterStop(progress = progressOf(5n, [2n, 3n, 4n])) {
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
  t.deepEqual(await fetchProgress(master, 2), progressOf(5n, [2n, 3n]));
  await leave(master, 3n, progressOf(3n, [2n]));
  t.deepEqual(await fetchProgress(master), progressOf(5n, [2n, 4n]));
});

test('a replay discards progress, and a late stop does not bring it back', async (t) => {
  const master = await afterStop();
  master.machine.ensureQueue(0).cursors.replay(1, 0);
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

test('progress is ignored if it covers undelivered items, or is too long', async (t) => {
  for (const progress of [progressOf(6n, [2n]), progressOf(5n, Array(PROGRESS_EXCEPTIONS_MAX + 1).fill(2n))])
    t.is(await fetchProgress(await afterStop(progress)), undefined);
});
