/** Workloads of many tiny messages, whose state outweighs their bodies. */

import { Registry } from 'prom-client';
import { hasReason } from '../../../../src/ts/protocol/queues/errors.js';
import { ReplicaMetrics } from '../../../../src/ts/replica/metrics.js';
import { observeNamedQueues } from '../../../../src/ts/store/host/metrics/metrics.js';
import type { QueueClient } from '../../../../src/ts/store_client/queues/queue_client.js';
import type { VirtualStore } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';

export const BATCH = 500;
const BATCHES_MAX = 1_000;

type Fields = Parameters<typeof message>[1];

/** Sends `count` messages, which must be a multiple of `BATCH`. */
export async function sendMany(client: QueueClient, queue: string, count: number, fieldsOf?: (at: number) => Fields) {
  for (let sent = 0; sent < count; sent += BATCH) {
    await sendAll(client, queue, ...Array.from({ length: BATCH }, (_, at) => message('m', fieldsOf?.(sent + at))));
  }
}

/** Sends batches until the queue refuses one with `queue_full`. Resolves to the stored number and the error's text. */
export async function sendUntilFull(client: QueueClient, queue: string, fieldsOf?: (at: number) => Fields) {
  for (let count = 0; count < BATCH * BATCHES_MAX; count += BATCH) {
    try {
      await sendMany(client, queue, BATCH, (at) => fieldsOf?.(count + at));
    } catch (error) {
      if (!hasReason(error, 'queue_full')) throw error;
      return { count, text: error.message };
    }
  }
  throw new Error(`queue "${queue}" never became full`);
}

/** Receives until nothing comes, and settles every message. Resolves to their number. */
export async function settleAll(
  client: QueueClient,
  queue: string,
  { group = 'default', nack }: { group?: string; nack?: { delay_ms?: number; dead?: boolean } } = {},
) {
  let count = 0;
  for (let left = BATCHES_MAX; left > 0; left -= 1) {
    const receipts = receiptsOf(await client.receive(queue, { group, max: BATCH }));
    if (receipts.length === 0) break;
    await (nack === undefined ? client.leases.ack(queue, receipts) : client.leases.nack(queue, receipts, nack));
    count += receipts.length;
  }
  return count;
}

/** Resolves to the values of a metric of queues that has the label `limit`, by "queue limit". */
export async function scrapeByLimit(store: VirtualStore, name: string): Promise<Record<string, number>> {
  const metrics = new ReplicaMetrics(new Registry(), 'store');
  observeNamedQueues(metrics, store.queues);
  const pattern = new RegExp(`^phxqueue_queue_${name}\\{queue="(.+)",limit="(.+)"\\} (.+)$`, 'gm');
  const samples = (await metrics.registry.metrics()).matchAll(pattern);
  return Object.fromEntries(Array.from(samples, ([, queue, limit, value]) => [`${queue} ${limit}`, Number(value)]));
}
