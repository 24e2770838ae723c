/** What clocks.test.ts shares with its long cases. */
import { renameSync, writeFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import type { ServeProcess } from '../../../harness/serve_cluster.js';
import { withPreloads } from '../../../harness/server_process.js';
import { connect } from '../../../src/ts/client.js';
import type { Identity } from '../../../src/ts/gateway/auth/key_routes.js';
import type { ClusterJson } from '../../../src/ts/gateway/cluster/schemas.js';
import { request } from '../../serve/fixture.js';
import { startCluster } from '../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

/** One day. */
export const DAY_MS = 86_400_000;
/** The pause between two checks of a condition. */
export const POLL_MS = 200;

/** Starts a client, and nodes whose clocks `setClock` can change. */
export async function start(t: ExecutionContext, nodes: number) {
  t.timeout(3 * TEST_TIMEOUT_MS);
  const env = withPreloads(`--import ${new URL('wrong_clock.js', import.meta.url)}`);
  const cluster = await startCluster(t, { nodes, env });
  const client = await connect(cluster.urls, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  const status = () => request<ClusterJson>(cluster.nodes, 'GET', '/v1/cluster');
  const untilStatus = (what: string, holds: (reply: ClusterJson) => boolean) =>
    until(what, async () => holds(await status()), POLL_MS);
  return { cluster, client, untilStatus };
}

/** Sets the lead of a node's wall clock over the real time. */
export function setClock({ data }: ServeProcess, offset_ms: number): void {
  writeFileSync(`${data}.next`, String(offset_ms));
  renameSync(`${data}.next`, `${data}.clock`);
}

/** The lead of the time that a gateway reports over the real time, in milliseconds. */
export async function errorOfGateway(node: ServeProcess): Promise<number> {
  return Date.parse((await request<Identity>([node], 'GET', '/v1/whoami')).time) - Date.now();
}
