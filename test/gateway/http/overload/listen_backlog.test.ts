import { mock } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { ListenBacklog } from '../../../../src/ts/gateway/http/overload/listen_backlog.js';

/** Accepts a connection in each turn, and resolves to the time at which the listener counts as behind. */
async function behindAfterMs(turn_ms: number): Promise<number> {
  let now_ms = 0;
  const clock = mock.method(performance, 'now', () => now_ms);
  const backlog = new ListenBacklog();
  for (; !backlog.is_behind && now_ms < 5_000; now_ms += turn_ms) {
    backlog.noteAccepted();
    await nextTurn();
  }
  clock.mock.restore();
  return now_ms;
}

test.serial('a listener that accepts quickly has a second for a burst of connections', async (t) => {
  t.is(await behindAfterMs(1), 1_001);
});

test.serial('a listener without CPU time is behind much sooner', async (t) => {
  t.is(await behindAfterMs(10), 210);
});
