/** What stores.test.ts shares with its long cases. */
import test from 'ava';
import { ServeCluster, type ServeProcess } from '../../../harness/serve_cluster.js';
import { startFirstNode } from '../../../harness/serve_stores.js';
import type { ClusterJson } from '../../../src/ts/gateway/cluster/schemas.js';
import { request } from '../../serve/fixture.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

export const STORES = '/v1/cluster/stores';
export let cluster: ServeCluster;
export let first: ServeProcess;
export let second: ServeProcess;

export const healthAt = async (node: ServeProcess): Promise<unknown> =>
  (await request<ClusterJson>([node], 'GET', '/v1/cluster')).health;
export const metricsOf = async ({ url }: ServeProcess): Promise<string> => (await fetch(`${url}/metrics`)).text();

test.before(async () => {
  cluster = await ServeCluster.start({ nodes: 0 });
  first = await startFirstNode(cluster, '--site', 'east');
  second = await cluster.newNode();
});
test.beforeEach((t) => t.timeout(2 * TEST_TIMEOUT_MS));
test.after.always(() => cluster.close());
