/**
 * Tests consumer sessions and `delay_ms` through Get, with an in-memory log and fake clocks. A session gives one
 * process, its holder, the exclusive right to read a queue for a consumer group. Other processes stand by. If the
 * holder dies with unacknowledged items, the store reports a crash to the next holder.
 */
import test from 'ava';
import { type GetRequest, type Init, SessionState } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import {
  CRASHES_MAX,
  FAILOVER_GRACE_MS,
  RECONNECT_GRACE_MS,
  SESSION_TIMEOUT_MS,
} from '../../../../src/ts/store/numbered/coordination/sessions.js';
import type { GetResult } from '../../../../src/ts/store/numbered/get/get.js';
import { cursorToWire } from '../../../../src/ts/store/shared/cursor.js';
import { like } from '../../../support/like.js';
import { testItem } from '../../requests.js';
import { GetFixture, TestCaller, texts } from '../get/get_fixture.js';

/** A store whose queue holds the items a, b and c. */
async function setUp() {
  const store = new GetFixture();
  await store.add('a', 'b', 'c');
  let now_ms = 0;
  store.now_ms = () => now_ms;
  const advance = (ms: number): void => {
    now_ms += ms;
  };
  let last_id = 0n;
  const spawn = () => {
    last_id += 1n;
    const process_id = last_id;
    const connection = new TestCaller();
    const get = async (changes: Init<GetRequest> = {}): Promise<GetResult> => {
      const answer = await store.serve(store.body({ process_id, ...changes }), connection);
      if (!('items' in answer)) throw new Error(`refused with ${answer.code}`);
      return answer;
    };
    /** Takes the session from a process that is gone. */
    const takeSession = async (): Promise<GetResult> => {
      await get();
      advance(RECONNECT_GRACE_MS);
      return get();
    };
    return { get, takeSession, die: () => connection.leave() };
  };
  return { store, advance, spawn };
}

/** Formats each crash as "only N" if item N alone was running, or as "through N" if items up to N were in flight. */
function crashesOf({ session }: GetResult): string[] {
  return (session?.crashes ?? []).map(({ cursor_id, isolated }) => `${isolated ? 'only' : 'through'} ${cursor_id}`);
}

function acknowledging(prev: number, { cursors }: GetResult): Init<GetRequest> {
  return { prev_cursor_id: cursorToWire(prev), next_cursor_id: cursorToWire(cursors.next) };
}

test('a second process stands by and moves no cursor while the first one polls', async (t) => {
  const { advance, spawn } = await setUp();
  const [first, second] = [spawn(), spawn()];
  const got = await first.get();
  for (let round = 0; round < 3; round += 1) {
    advance(SESSION_TIMEOUT_MS - 1);
    like(t, await second.get(acknowledging(3, got)), { items: 0, session: { standby: true } });
    like(t, await first.get(acknowledging(1, got)), { items: 0, cursors: { prev: 1, next: 3 } });
  }
});

test('a graceful shutdown frees the session at once and counts no crash', async (t) => {
  const { spawn } = await setUp();
  const [first, second] = [spawn(), spawn()];
  const got = await first.get();
  await second.get({ limit: 0, session_state: SessionState.LEAVING });
  t.true((await second.get()).session?.standby, 'a standby that leaves does not end the session');
  await first.get({ limit: 0, session_state: SessionState.LEAVING, ...acknowledging(1, got) });
  first.die();
  const next = await second.get({ session_state: SessionState.STANDBY });
  t.deepEqual([texts(next), crashesOf(next)], [['b', 'c'], []]);
});

test('a closed connection ends the session, and the crash is reported until its items are acknowledged', async (t) => {
  const { spawn } = await setUp();
  const [first, second, third] = [spawn(), spawn(), spawn()];
  await first.get({ limit: 2 });
  first.die();
  const again = await second.takeSession();
  t.deepEqual([texts(again), crashesOf(again)], [['a', 'b', 'c'], ['through 2']]);
  await second.get({ limit: 0, isolated_cursor_id: 3n, ...acknowledging(1, again) });
  second.die();
  const last = await third.takeSession();
  t.deepEqual(crashesOf(last), ['through 2', 'only 3']);
  await third.get(acknowledging(3, last));
  t.deepEqual(crashesOf(await third.get(acknowledging(3, last))), []);
});

test('a silent process loses its session, and its crash is withdrawn when it returns', async (t) => {
  const { advance, spawn } = await setUp();
  const [first, second] = [spawn(), spawn()];
  await first.get();
  advance(SESSION_TIMEOUT_MS);
  t.deepEqual(crashesOf(await second.takeSession()), ['through 3']);
  t.true((await first.get({ session_state: SessionState.SERVING })).session?.standby);
  t.deepEqual(crashesOf(await second.get()), []);
});

test('a crash loop records at most CRASHES_MAX crashes', async (t) => {
  const { spawn } = await setUp();
  for (let round = 0; round < CRASHES_MAX + 3; round += 1) {
    const process = spawn();
    t.is(crashesOf(await process.takeSession()).length, Math.min(round, CRASHES_MAX));
    process.die();
  }
});

test('a new master keeps a standby waiting for the process that served before', async (t) => {
  const { spawn } = await setUp();
  const [serving, standby] = [spawn(), spawn()];
  t.true((await standby.get({ session_state: SessionState.STANDBY })).session?.standby);
  t.is((await serving.get({ session_state: SessionState.SERVING })).items, 3);
});

test('a new master grants the session to a standby if no other process returns', async (t) => {
  const { advance, spawn } = await setUp();
  const standby = spawn();
  await standby.get({ session_state: SessionState.STANDBY });
  advance(FAILOVER_GRACE_MS);
  t.is((await standby.get({ session_state: SessionState.STANDBY })).items, 3);
});

test('a replica that leads again does not count its former holder as crashed', async (t) => {
  const { store, spawn } = await setUp();
  const [first, second] = [spawn(), spawn()];
  await first.get();
  const { mastership } = store.log;
  store.log.mastership = () => ({ role: 'unknown' });
  await t.throwsAsync(first.get(), { message: `refused with ${RetCode.NO_MASTER}` });
  first.die();
  store.log.mastership = mastership;
  const got = await second.get({ session_state: SessionState.SERVING });
  t.deepEqual([got.items, crashesOf(got)], [3, []]);
});

test('a crash is counted although the lease of the master lapsed meanwhile', async (t) => {
  const { store, spawn } = await setUp();
  const [first, second] = [spawn(), spawn()];
  await first.get();
  first.die();
  const { mastership } = store.log;
  store.log.mastership = () => ({ role: 'unknown' });
  await t.throwsAsync(second.get(), { message: `refused with ${RetCode.NO_MASTER}` });
  store.log.mastership = mastership;
  t.deepEqual(crashesOf(await second.get()), ['through 3']);
});

test('a newer lock holder and a client without a process id are served at once', async (t) => {
  const { store, spawn } = await setUp();
  await spawn().get({ fence_token: 1n });
  const got = await spawn().get({ fence_token: 2n });
  t.deepEqual([got.items, crashesOf(got)], [3, []]);
  like(t, await store.got(), { items: 3, session: undefined });
});

test("delay_ms and the lag count from the append time, and ignore the clients' clocks", async (t) => {
  const store = new GetFixture();
  await store.add({ ...testItem('clock behind'), atime: 1n }, { ...testItem('clock ahead'), atime: 2n ** 40n });
  const request = { process_id: 1n, delay_ms: 3_000n };
  store.wall_ms += 2_999;
  t.is((await store.got({ atime: 2n ** 41n, ...request })).items, 0);
  store.wall_ms += 1;
  like(t, await store.got({ atime: 1n, ...request }), { items: 2, session: { lag_ms: 3_000n } });
});
