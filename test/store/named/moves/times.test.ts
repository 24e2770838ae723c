import test from 'ava';
import { HOUR_MS, startMoves } from './fixture.js';

for (const [ahead, behind] of [
  [2, 3],
  [3, 2],
] as const) {
  test(`a move from store 2 waits while the time of store ${ahead} is ahead, and says so`, async (t) => {
    const { cluster, clock, first, start, ended, send, drain, copies } = await startMoves(t);
    await send('kept');
    for (const { store_id, state } of cluster.stores) if (store_id === ahead) state.wall_ms = clock.wall_ms() + HOUR_MS;
    await start();
    await clock.advance(3_000);
    const [report] = first.queues.moves.driver.reports();
    t.regex(
      report?.problem ?? '',
      new RegExp(`^the move waits, because the time of store ${ahead} is .* store ${behind}:`),
    );
    t.deepEqual(copies(), [0, 1, 0]);
    clock.wall_offset_ms += HOUR_MS;
    await ended();
    t.deepEqual(await drain(), ['kept']);
  });
}
