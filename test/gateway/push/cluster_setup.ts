/** What cluster.test.ts shares with its long cases. */
import type { ExecutionContext } from 'ava';
import type { ServeProcess } from '../../../harness/serve_cluster.js';
import { connect, type Queue } from '../../../src/ts/client.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** Matches the log line of the gateway that pushes. */
export const BEGAN = /began to push/;

/** Connects, and creates the queue `orders` unless it exists. */
export async function openOrders(
  t: ExecutionContext,
  nodes: readonly Pick<ServeProcess, 'url'>[],
  apiKey?: string,
): Promise<Queue> {
  const urls = nodes.map(({ url }) => url);
  const client = await connect(urls, { apiKey, timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close());
  return client.createQueue('orders', { partitions: 4, leaseMs: 100 });
}
