/** Clusters of PhxQueue under harder conditions than the plain one, with which the benchmark compares them. */

import { basename, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Engine } from '../common/options.js';
import { withSecurity } from '../common/secure.js';
import { OWN_CHECKOUT, withServeCluster } from '../common/serve.js';
import type { Broker, BrokerQueue } from './broker.js';
import { queueOf, sdkOf, withPhxQueue } from './phxqueue.js';

const PARTITIONS = 4;
const HEADERS = { 'content-type': 'text/plain', 'request-id': '4bf92f3577b34da6a3ce929d0e0e4736', source: 'checkout' };
/** The other nodes take over the Paxos groups of a failed node within this time. */
const FAILOVER_MS = 2_000;

/** Calls `use` with a cluster that is used as an application would: TLS, a key, headers, partitions, async handlers. */
export async function withApplication<T>(
  engine: Engine,
  use: (broker: Broker) => Promise<T>,
  checkout = OWN_CHECKOUT,
  partitions = PARTITIONS,
): Promise<T> {
  const { connect, textCodec } = await sdkOf(checkout);
  const kind = partitions === 1 ? 'application with one partition' : 'application';
  const label = checkout === OWN_CHECKOUT ? kind : `${kind} of ${basename(resolve(checkout))}`;
  return withSecurity(({ env, client: options }) =>
    withServeCluster({ checkout: resolve(checkout), engine, env }, async ({ urls, nodes }) => {
      const secure_urls = urls.map((url) => url.replace('http:', 'https:'));
      const client = await connect(secure_urls, options);
      const createQueue = async (name: string): Promise<BrokerQueue> => {
        const queue = await client.createQueue(name, { partitions, codec: textCodec });
        const plain = queueOf(queue);
        return {
          send: (body, key) => queue.send(body, { key, headers: HEADERS }),
          consume: (slots, handle, prefetch) => plain.consume(slots, async (body) => handle(body), prefetch),
          delete: plain.delete,
        };
      };
      const broker = { name: label, pids: nodes.flatMap(({ pid }) => pid ?? []), createQueue };
      return use(broker).finally(() => client.close());
    }),
  );
}

/** Calls `use` with a cluster whose last node has been killed or frozen. The client still has that node's URL. */
export function withFailedNode<T>(
  engine: Engine,
  signal: 'SIGKILL' | 'SIGSTOP',
  use: (broker: Broker) => Promise<T>,
): Promise<T> {
  return withPhxQueue(engine, async (broker, { nodes }) => {
    nodes.at(-1)?.signal(signal);
    await delay(FAILOVER_MS);
    const name = signal === 'SIGKILL' ? 'one node down' : 'one node frozen';
    return use({ ...broker, name, pids: broker.pids.slice(0, -1) });
  });
}
