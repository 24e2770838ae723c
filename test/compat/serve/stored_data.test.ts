/** This checkout opens the data folders and the backup that `phxqueue serve` of release 0.2.0 wrote, and finds all. */

import { readFileSync } from 'node:fs';
import test, { type ExecutionContext } from 'ava';
import { PHXQUEUE } from '../../../harness/serve_cluster.js';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/feature_levels.js';
import { fullTest } from '../../support/tiers.js';
import { assertEventually } from '../../support/waiting.js';
import { unpack } from '../archive.js';
import { withoutAdditions } from '../shape.js';
import { assertDelivers, assertLevel, assertRemembers, consume } from './check_states.js';
import { type Contents, FILES, FixtureCluster, OPENED_AT_MS, PLACES } from './released_cluster.js';

const contents: Contents = JSON.parse(readFileSync(FILES.contents, 'utf8'));

async function prepare(t: ExecutionContext, nodes: number): Promise<FixtureCluster> {
  const fixture = await FixtureCluster.create(PHXQUEUE, nodes, OPENED_AT_MS);
  t.teardown(() => fixture.cluster.close());
  return fixture;
}

/** Checks the listings, the dedup ids and the API keys, and changes nothing. */
async function assertWhole(t: ExecutionContext, fixture: FixtureCluster, expected: unknown): Promise<void> {
  await assertEventually(t, async () => withoutAdditions(await fixture.api.everything(), expected), expected);
  await assertRemembers(t, fixture, contents.sends);
}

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
    t.like(await api.call('POST', `queues/${queue}/ack`, { receipts }), { results: [{ ok: true }] });
    await assertDelivers(t, api, queue);
  }
});

fullTest('a node that is restored from a backup of release 0.2.0 has all its data', async (t) => {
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
    t.like(await api.call('POST', `queues/${queue}/ack`, { receipts }), {
      results: [{ error: { code: 'lease_lost' } }],
    });
    t.deepEqual(await consume(api, queue, 'billing'), ['in flight', 'ready', 'redriven']);
    await assertDelivers(t, api, queue);
  }
});
