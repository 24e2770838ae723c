/** This checkout opens the data folders that `phxqueue serve` of release 0.2.0 wrote, and finds all their data. */
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/queue_api/feature_levels.js';
import { like } from '../../support/like.js';
import { unpack } from '../archive.js';
import { assertDelivers, assertLevel, consume } from './check_states.js';
import { FILES, PLACES } from './released_cluster.js';
import { assertWhole, contents, prepare } from './stored_data_setup.js';

test.serial('three nodes find all data of release 0.2.0, before and after the feature level is raised', async (t) => {
  const fixture = await prepare(t, 3);
  const { api, cluster } = fixture;
  await unpack(FILES.folders, cluster.folder);
  await fixture.start();
  await assertLevel(t, api, 2);
  await assertWhole(t, fixture, contents.folders);

  await fixture.run('cluster', 'upgrade');
  await assertLevel(t, api, FEATURE_LEVEL_MAX);
  await assertWhole(t, fixture, contents.folders);
  for (const queue of PLACES) {
    t.deepEqual(await consume(api, queue, 'billing'), ['ready', 'redriven']);
    const receipts = [contents.receipts[queue]];
    like(t, await api.call('POST', `queues/${queue}/ack`, { receipts }), { results: [{ ok: true }] });
    await assertDelivers(t, api, queue);
  }
});
