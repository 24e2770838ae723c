/** What the parts of the benchmark `kinds` share. */
import { type Client, connect } from '../../src/ts/client.js';
import type { Engine } from '../common/options.js';
import { WITHIN_MS } from '../common/queues.js';
import { NO_COST, NO_LATENCIES, type Row } from '../common/row.js';
import { OWN_CHECKOUT, withServeCluster } from '../common/serve.js';
import { usageOf } from '../common/usage.js';

/** The body of every message. */
export const BODY = '.'.repeat(100);

/** Three nodes and a client. */
export interface Setup {
  readonly client: Client;
  readonly urls: string[];
  /** The CPU time that all nodes together have used so far. */
  readonly cpuSeconds: () => Promise<number>;
}

/** Calls `use` with a new cluster. */
export function withSetup<T>(engine: Engine, use: (setup: Setup) => Promise<T>): Promise<T> {
  return withServeCluster({ checkout: OWN_CHECKOUT, engine }, async ({ nodes, urls }) => {
    const client = await connect(urls, { timeoutMs: WITHIN_MS });
    const cpuSeconds = async (): Promise<number> => {
      const usages = await Promise.all(nodes.map(({ pid }) => usageOf(pid)));
      return usages.reduce((sum, usage) => sum + (usage?.cpu_s ?? 0), 0);
    };
    return use({ client, urls, cpuSeconds }).finally(() => client.close());
  });
}

/** A row whose results are all in its details. */
export function rowOf(engine: Engine, name: string, details: Record<string, number>): Row {
  const about = { subject: 'kinds', engine, case: name, payload_bytes: BODY.length, concurrency: 0 };
  return { ...about, items_per_s: null, failed: 0, ...NO_LATENCIES, ...NO_COST, details };
}
