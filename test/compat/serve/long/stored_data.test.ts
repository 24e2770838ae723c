/** This checkout restores the backup that `phxqueue serve` of release 0.2.0 wrote, and finds all its data. */
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../../src/ts/common/queue_api/feature_levels.js';
import { like } from '../../../support/like.js';
import { assertDelivers, assertLevel, consume } from '../check_states.js';
import { PLACES } from '../released_cluster.js';
import { assertWhole, contents, prepare } from '../stored_data_setup.js';

test.serial('a node that is restored from a backup of release 0.2.0 has all its data', async (t) => {
  const fixture = await prepare(t, 1);
  const { api } = fixture;
  await fixture.restore();
  await fixture.start();
  await assertWhole(t, fixture, contents.restored);

  await fixture.run('cluster', 'upgrade');
  await assertLevel(t, api, FEATURE_LEVEL_MAX);
  await assertWhole(t, fixture, contents.restored);
  for (const queue of PLACES) {
    const receipts = [contents.receipts[queue]];
    like(t, await api.call('POST', `queues/${queue}/ack`, { receipts }), {
      results: [{ error: { code: 'lease_lost' } }],
    });
    t.deepEqual(await consume(api, queue, 'billing'), ['in flight', 'ready', 'redriven']);
    await assertDelivers(t, api, queue);
  }
});
