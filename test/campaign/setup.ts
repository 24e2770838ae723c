/** Starts everything that a campaign needs. All of it ends with the test. */

import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { POSTGRES, PostgresServer } from '../../harness/postgres.js';
import { type Client, connect } from '../../src/ts/client.js';
import { SILENT_LOGGER } from '../../src/ts/common/logger.js';
import type { Random } from '../sim/random.js';
import { Deliveries } from './deliveries.js';
import type { Targets } from './faults.js';
import type { Findings } from './findings.js';
import { Load } from './load.js';
import { Nodes } from './nodes.js';
import { startProxy } from './proxy.js';
import { stretched } from './slowdown.js';
import { startWorkers } from './workers/process.js';
import { type Context, PATIENT } from './workload.js';
import { WORKLOADS } from './workloads/all.js';

/** Shorter than a pause, so that a paused node wakes up to requests that were repeated elsewhere. */
const FAILOVER_MS = 2_500;

/** A cluster under load. */
export interface Campaign extends Targets {
  readonly client: Client;
}

/** Starts the nodes, the workers and the workloads. */
export async function startCampaign(t: ExecutionContext, random: Random, findings: Findings): Promise<Campaign> {
  const { folder } = findings;
  const postgres = POSTGRES === undefined ? undefined : await PostgresServer.start();
  t.teardown(() => postgres?.close());
  const deliveries = new Deliveries(join(folder, 'deliveries.log'));
  t.teardown(() => deliveries.close());
  const nodes = await Nodes.start(t, findings);
  const proxies = await Promise.all(nodes.all.map(({ url }) => startProxy(t, url)));
  const urls = proxies.map(({ url }) => url);
  const options = { failoverMs: stretched(FAILOVER_MS), logger: SILENT_LOGGER, ...PATIENT };
  const client = await connect(urls, { transport: 'stream', ...options });
  const clients = [client, await connect([...urls].reverse(), { transport: 'http', ...options })];
  for (const each of clients) t.teardown(() => each.close({ timeoutMs: 0 }));

  const context: Context = { t, urls, clients, deliveries, random, folder, postgres_url: postgres?.url() ?? '' };
  const loads: Load[] = [];
  for (const [name, create] of Object.entries(WORKLOADS)) loads.push(new Load(name, await create(context), findings));
  const workers = await startWorkers(context, findings);
  for (const load of loads) void load.run(random);
  return { nodes, proxies, workers, loads, client };
}
