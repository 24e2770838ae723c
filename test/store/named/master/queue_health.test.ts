/** The copies that one replica reports as stopped, and what the catalog's master concludes from them. */

import test from 'ava';
import { like } from '../../../support/like.js';
import { startMoves } from '../moves/fixture.js';
import { depose } from './background/fixture.js';
import { startMaster } from './fixture.js';

test('a deposed master reports neither the catalog nor its stopped copies', async (t) => {
  const { store, target, run } = await startMaster(t);
  const { context, health } = store.queues;
  await run(context.apply({ queue_uid: 9, queue_id: target.queue_id ?? 0 }, 'move', { step: 'create', epoch: 1 }));
  like(t, health.status(), { leads_catalog: true, stopped_copies: [{ cause: 'missing' }] });
  depose(store);
  t.deepEqual(health.status(), { leads_catalog: false, restore_hold: false, stopped_copies: [] });
});

test('a damaged partition is listed before the marks of missing ones, and the oldest mark comes last', async (t) => {
  const { store, run, send, call } = await startMaster(t);
  const { context, health } = store.queues;
  await send('a');
  store.log.corrupt.add(store.log.appliedThrough(0));
  await t.throwsAsync(call('Lease', { max: 1 }), { message: /cannot read/ });
  for (const epoch of [1, 2])
    await run(context.apply({ queue_uid: 10 + epoch, queue_id: epoch }, 'move', { step: 'create', epoch }));
  like(t, health.status().stopped_copies, [
    { cause: 'damaged', queue_id: store.partition('jobs').queue_id },
    { cause: 'missing', queue_uid: 12 },
    { cause: 'missing', queue_uid: 11 },
  ]);
});

test('a move that makes progress excuses an inactive copy, but no damaged one', async (t) => {
  const { first, source, stopAt } = await startMoves(t);
  await stopAt('open');
  const { queue, queue_id } = source.partition('jobs');
  const unusableWith = (cause: string) => {
    const copies = [{ store_id: 2, queue_uid: queue.queue_uid, queue_id, cause }];
    return first.queues.health.check({ target: undefined, copies, failed_stores: [] }).unusable_count;
  };
  t.is(unusableWith('inactive'), 0);
  t.is(unusableWith('damaged'), 1);
});
