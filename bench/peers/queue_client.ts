/** A `serve` cluster used through the internal `QueueClient`, which calls the masters directly. It is the SDK's limit. */
import type { ServeCluster } from '../../harness/serve_cluster.js';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { watchPeerTopology } from '../../src/ts/gateway/process/peer_topology.js';
import { BATCH_MESSAGES_MAX, RECEIVE_WAIT_MS_MAX } from '../../src/ts/protocol/queues/limits.js';
import { rpcAddressOf } from '../../src/ts/store_client/operator/member_list.js';
import { QueueClient } from '../../src/ts/store_client/queues/queue_client.js';
import type { OutgoingMessage, SendResult } from '../../src/ts/store_client/queues/sending/sender.js';
import type { Broker, BrokerQueue } from './broker.js';

/** Calls `use` with a client of a running cluster. */
export async function withQueueClient<T>(cluster: ServeCluster, use: (broker: Broker) => Promise<T>): Promise<T> {
  const { ip: host, port } = rpcAddressOf(cluster.node(0).address);
  const peers = await watchPeerTopology([{ host, port }], SILENT_LOGGER);
  const client = new QueueClient({ topology: peers.topology });
  const pids = cluster.nodes.flatMap(({ pid }) => pid ?? []);
  const broker: Broker = { name: 'QueueClient', pids, createQueue: (name) => createQueue(client, name) };
  return use(broker).finally(() => Promise.all([client.close(), peers.close()]));
}

async function createQueue(client: QueueClient, name: string): Promise<BrokerQueue> {
  await client.catalog.createQueue(name, {});
  const deleting = new AbortController();
  const { signal } = deleting;
  let consuming: Promise<unknown> | undefined;
  let batch: { messages: OutgoingMessage[]; results: Promise<SendResult[]> } | undefined;
  /** Like the SDK, this client puts concurrent sends into one call. */
  const startBatch = (): NonNullable<typeof batch> => {
    const messages: OutgoingMessage[] = [];
    const results = new Promise(process.nextTick).then(() => {
      if (batch?.messages === messages) batch = undefined;
      return client.send(name, messages);
    });
    return { messages, results };
  };
  const consume = async (max: number, handle: (body: string) => void): Promise<void> => {
    let acking: Promise<unknown> | undefined;
    while (!signal.aborted) {
      const messages = await client.receive(name, { max, wait_ms: RECEIVE_WAIT_MS_MAX, signal }).catch((error) => {
        if (signal.aborted) return [];
        throw error;
      });
      for (const { body } of messages) handle(Buffer.from(body.buffer, body.byteOffset, body.length).toString());
      await acking;
      const receipts = messages.map(({ receipt }) => receipt);
      if (receipts.length > 0) acking = client.leases.ack(name, receipts);
    }
    await acking;
  };
  return {
    async send(body, key) {
      if (batch === undefined || batch.messages.length === BATCH_MESSAGES_MAX) batch = startBatch();
      const index = batch.messages.push({ body: Buffer.from(body), key }) - 1;
      const error = (await batch.results)[index]?.error;
      if (error !== undefined) throw error;
    },
    async consume(slots, handle, prefetch = 0) {
      consuming = consume(slots + prefetch, handle);
    },
    async delete() {
      deleting.abort();
      await consuming;
      await client.catalog.deleteQueue(name);
    },
  };
}
