/** What a master does when its log or its disk refuses a write. */
import test from 'ava';
import { like } from '../../../support/like.js';
import { startMoves } from '../moves/fixture.js';
import { assertRefused } from '../shared_store.js';

test('a refused release of an unconfirmed lease lets the lease expire', async (t) => {
  const { client, clock, source, run, send, receive } = await startMoves(t, { lease_ms: 1_000 });
  const receiving = client.receive('jobs', { wait_ms: 60_000, has_waited: true, onLeases: () => undefined });
  await clock.advance(5_000);
  await send('a');
  await run(receiving);
  source.log.refuse('settle');
  await clock.advance(3_000);
  like(t, await receive({ wait_ms: 60_000 }), [{ attempt: 2 }]);
});

test('a send to a full disk is refused with the remedy', async (t) => {
  const { source, send } = await startMoves(t);
  source.reserve_bytes = 0;
  await assertRefused(t, send('a'), 'store_full', /are full: free some space/);
});

test("a move finishes after other changes have used up the allowance of the catalog's full disk", async (t) => {
  const { client, first, run, send, stopAt, unblock, ended, copies } = await startMoves(t);
  await run(client.catalog.createQueue('other', { stores: [2] }));
  await send('a');
  await stopAt('records');
  first.reserve_bytes = 2 ** 30;
  let round = 0;
  for (const length of [8_000, 1]) {
    const exhaust = async () => {
      for (; round < 1_000; round += 1) {
        await client.catalog.updateQueue('other', { tags: [{ name: 'note', value: `${round}`.padEnd(length) }] });
      }
    };
    await assertRefused(t, run(exhaust()), 'store_full');
  }
  unblock();
  await ended();
  t.deepEqual(copies(), [0, 1, 1]);
});
