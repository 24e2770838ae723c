/** Measures what idle workers cost the nodes of a cluster. */
import { setTimeout as delay } from 'node:timers/promises';
import { usageOf } from '../common/usage.js';
import type { Broker } from './broker.js';

const QUEUES = 100;
const WORKERS_PER_QUEUE = 2;
/** Lets the nodes finish the work of creating the queues. */
const SETTLE_MS = 3_000;

/** The name of the workload. */
export const IDLE_CASE = `${QUEUES * WORKERS_PER_QUEUE} idle workers on ${QUEUES} queues`;

/** Returns the CPU use of the busiest node and the memory of the largest. */
export async function measureIdle(broker: Broker, seconds: number): Promise<{ cpu_percent: number; rss_mib: number }> {
  const queues = await Promise.all(Array.from({ length: QUEUES }, (_, queue) => broker.createQueue(`idle-${queue}`)));
  for (const queue of queues) {
    for (let worker = 0; worker < WORKERS_PER_QUEUE; worker += 1) await queue.consume(1, () => undefined);
  }
  await delay(SETTLE_MS);
  const before = await Promise.all(broker.pids.map(usageOf));
  await delay(seconds * 1_000);
  const after = await Promise.all(broker.pids.map(usageOf));
  await Promise.all(queues.map((queue) => queue.delete()));
  const cpu_s = Math.max(...after.map((usage, node) => Number(usage?.cpu_s) - Number(before[node]?.cpu_s)));
  const rss_bytes = Math.max(...after.map((usage) => Number(usage?.rss_bytes)));
  return { cpu_percent: (100 * cpu_s) / seconds, rss_mib: rss_bytes / 2 ** 20 };
}
