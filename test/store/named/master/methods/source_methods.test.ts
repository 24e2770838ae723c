/** The methods of durable sources at the feature levels of older releases. */
import test from 'ava';
import { like } from '../../../../support/like.js';
import { assertRefused } from '../../shared_store.js';
import { startMaster } from '../fixture.js';

test('sources cannot be listed at feature level 2', async (t) => {
  const { call } = await startMaster(t, {}, 2);
  await assertRefused(t, call('ListSources', {}), 'upgrade_required');
});

test('at feature level 3, a repeated deletion gets the first count and spares a new source of that id', async (t) => {
  const { call, stamp } = await startMaster(t, {}, 3);
  const create = () => call('Send', { durable_source: { id: 's', last_sequence: 1 } });
  const deletion = { id: 's', change: stamp() };
  await create();
  await call('DeleteSource', deletion);
  await create();
  like(t, await call('DeleteSource', deletion), { count: 1 });
  like(t, (await call('ListSources', {})).sources, [{ id: 's' }]);
});
