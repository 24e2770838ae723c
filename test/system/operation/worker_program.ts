/**
 * Runs a worker of the Node.js client, or a `Consumer`, until SIGTERM. Its argument is a `WorkerPlan` in JSON.
 * It prints `[event, body, attempt]` at the start and at the end of each job.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { Consumer, connect, type Handler } from '../../../src/ts/index.js';
import type { WorkerPlan } from './workers.js';

const plan: WorkerPlan = JSON.parse(process.argv[2] ?? '');
const { concurrency, job_ms, prefetch = 0 } = plan;

async function runJob(body: string, attempt: number): Promise<void> {
  console.log(JSON.stringify(['start', body, attempt]));
  await delay(job_ms);
  console.log(JSON.stringify(['end', body, attempt]));
}

if ('urls' in plan) {
  const client = await connect(plan.urls);
  process.once('SIGTERM', () => void client.close({ timeoutMs: 20_000 }));
  client.queue<string>(plan.queue).work(({ body, attempt }) => runJob(body, attempt), { concurrency, prefetch });
} else {
  const handle: Handler = async (item, { attempt }) => {
    await runJob(Buffer.from(item.buffer).toString(), attempt);
    return 'OK';
  };
  const { global_config_path, port } = plan;
  await new Consumer({
    global_config_path,
    ip: '127.0.0.1',
    port,
    handlers: { 1: handle },
    handlers_concurrent_max: concurrency,
  }).run();
}
