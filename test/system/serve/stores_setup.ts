/** What stores.test.ts shares with its long cases. */
import test from 'ava';
import { ServeCluster, type ServeProcess } from '../../../harness/serve_cluster.js';
import { startFirstNode } from '../../../harness/serve_stores.js';
import type { ClusterJson } from '../../../src/ts/gateway/cluster/schemas.js';
import { request } from '../../serve/fixture.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** The route of the cluster's stores. */
export const STORES = '/v1/cluster/stores';
/** The cluster that the tests of a file share. */
export let cluster: ServeCluster;
/** The running node of store 1. */
export let first: ServeProcess;
/** The node for store 2, which each file adds and starts itself. */
export let second: ServeProcess;

/** The cluster's health as one node reports it. */
export const healthAt = async (node: ServeProcess): Promise<unknown> =>
  (await request<ClusterJson>([node], 'GET', '/v1/cluster')).health;
/** Reads a node's metrics page. */
export const metricsOf = async ({ url }: ServeProcess): Promise<string> => (await fetch(`${url}/metrics`)).text();

test.before(async () => {
  cluster = await ServeCluster.start({ nodes: 0 });
  first = await startFirstNode(cluster, '--site', 'east');
  second = await cluster.newNode();
});
test.beforeEach((t) => t.timeout(2 * TEST_TIMEOUT_MS));
test.after.always(() => cluster.close());
