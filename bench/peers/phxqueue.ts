/** Three `phxqueue serve` nodes with their default settings, used through `connect`. */
import { ServeCluster } from '../../harness/serve_cluster.js';
import { type Client, connect, textCodec, type Worker } from '../../src/ts/index.js';
import { withCleanup } from '../common/cleanup.js';
import type { Engine } from '../common/options.js';
import { type Broker, type BrokerQueue, REPLICAS } from './broker.js';

/** The name of this project in the results. */
export const OWN_NAME = 'PhxQueue';

/** Calls `use` with a running cluster. */
export function withPhxQueue<T>(engine: Engine, use: (broker: Broker) => Promise<T>): Promise<T> {
  const starting = ServeCluster.start({ nodes: REPLICAS, args: ['--engine', engine] });
  return withCleanup(
    () => starting.then((cluster) => cluster.close()),
    async () => {
      const cluster = await starting;
      const client = await connect(cluster.urls);
      const pids = cluster.nodes.flatMap(({ pid }) => pid ?? []);
      const broker: Broker = { name: OWN_NAME, pids, createQueue: (name) => createQueue(client, name) };
      return use(broker).finally(() => client.close());
    },
  );
}

async function createQueue(client: Client, name: string): Promise<BrokerQueue> {
  const queue = await client.createQueue(name, { codec: textCodec });
  const workers: Worker[] = [];
  return {
    send: (body, key) => queue.send(body, { key }),
    async consume(concurrency, handle) {
      workers.push(queue.work(({ body }) => handle(body), { concurrency }));
    },
    async delete() {
      await Promise.all(workers.map((worker) => worker.close()));
      await queue.delete();
    },
  };
}
