/** The journal of a workflow whose queue has a dead-letter queue. */
import test from 'ava';
import { HOUR_MS, startWorkflows } from '../fixture.js';

test.serial('a journal stays although one reply of the catalog lacks the dead-letter queue', async (t) => {
  const world = await startWorkflows(t, { history_ms: 0, dead_letter_queue: 'parts' });
  const { begin, next, clock, client, run } = world;
  const order = await begin();
  await order.record('charge');
  await order.nack({ dead: true });
  await clock.advance(5_000);
  clock.wall_offset_ms += 2 * HOUR_MS;
  const misses = world.missLookups(1);
  await clock.advance(HOUR_MS / 5);
  t.is(misses.left, 0);
  await run(client.status.returnDeadLetters(await run(client.catalog.getQueue('orders')), ['default'], {}));
  t.deepEqual((await next()).journal, { charge: '1' });
});
