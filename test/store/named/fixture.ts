/** An in-process store with a client of named queues. */
import type { ExecutionContext } from 'ava';
import { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import type { ReceiveOptions } from '../../../src/ts/store_client/queues/receiving/receive_options.js';
import type { ReceivedMessage } from '../../../src/ts/store_client/queues/receiving/received_messages.js';
import type { OutgoingMessage } from '../../../src/ts/store_client/queues/sending/sender.js';
import { STORE_ID, TOPIC_ID } from '../requests.js';
import { StoreCluster, type StoreClusterOptions } from '../store_fixture.js';

/**
 * Starts a store, by default with one replica and two Paxos groups. The test fails if a replica stops with an error.
 */
export async function startQueues(t: ExecutionContext, options: Partial<StoreClusterOptions> = {}) {
  const cluster = await StoreCluster.start(t, { replicas: 1, groups: 2, ...options });
  t.teardown(() => {
    if (cluster.fatal.length > 0) throw cluster.fatal[0];
  });
  return { cluster, client: connect(t, cluster) };
}

/** Creates a client that is closed when the test ends. */
export function connect(t: ExecutionContext, { addresses }: StoreCluster): QueueClient {
  const topology = { topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs: addresses, scale: 100 }] };
  const client = new QueueClient({ topology: () => topology });
  t.teardown(() => client.close());
  return client;
}

/** A message with a textual body. */
export function message(body: string, fields: OutgoingMessage = {}): OutgoingMessage {
  return { body: Buffer.from(body), ...fields };
}

/** Sends messages and returns their ids. Throws the error of the first one that fails. */
export async function sendAll(client: QueueClient, queue: string, ...messages: OutgoingMessage[]): Promise<string[]> {
  return (await client.send(queue, messages)).map((result) => {
    if (result.error !== undefined) throw result.error;
    return result.id;
  });
}

/** Receives until it holds `count` messages. */
export async function receiveAll(client: QueueClient, queue: string, count: number, options: ReceiveOptions = {}) {
  const received: ReceivedMessage[] = [];
  while (received.length < count) {
    const max = Math.min(1_000, count - received.length);
    const batch = await client.receive(queue, { wait_ms: 60_000, max, ...options });
    if (batch.length === 0) throw new Error(`received only ${received.length} of ${count} messages`);
    received.push(...batch);
  }
  return received;
}

export const bodiesOf = (messages: readonly { body: Uint8Array }[]) =>
  messages.map(({ body }) => Buffer.from(body).toString());
export const receiptsOf = (messages: readonly ReceivedMessage[]) => messages.map(({ receipt }) => receipt);
