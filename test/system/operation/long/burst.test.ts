/** Idle workers share a burst. */
// This file needs an idle machine, because a stalled worker would lose its share.
import test, { type ExecutionContext } from 'ava';
import type { Queue } from '../../../../src/ts/index.js';
import { deployFiles, deployServe, testWith } from '../deployment.js';
import { range } from '../numbers.js';
import { openQueue } from '../senders.js';
import { assertHandledOnce, type Job, startWorker, type WorkerProcess, workersWait } from '../workers.js';

const WORKERS = 3;

/** Sends one batch once all workers wait, and resolves to its finished jobs. */
async function handleBurst(
  t: ExecutionContext,
  queue: Queue<string>,
  workers: readonly WorkerProcess[],
  count: number,
): Promise<Job[]> {
  await workersWait(queue, workers.length);
  const burst = range(count).map((number) => ({ body: `job-${number}`, key: `customer-${number}` }));
  await queue.sendBatch(burst);
  const handled = await assertHandledOnce(t, workers, burst);
  t.log({ shares: workers.map(({ jobs }) => jobs.length) });
  return handled;
}

test.serial('idle Node.js workers share a burst that would fit into the prefetch of one', async (t) => {
  const deployment = await deployServe(t);
  const queue = await openQueue(t, deployment.urls);
  const workers = range(WORKERS).map(() =>
    startWorker(t, 'node', deployment, { concurrency: 1, prefetch: 32, job_ms: 100 }),
  );
  const fair_share = 10;
  await handleBurst(t, queue, workers, WORKERS * fair_share);
  for (const { jobs } of workers) t.true(jobs.length >= fair_share / 2, 'each worker gets at least half of its share');
});

testWith('python')(
  'idle Python workers start all long jobs of a burst over four partitions before one ends',
  async (t) => {
    const deployment = await deployFiles(t, { api: true });
    const queue = await openQueue(t, deployment.urls, { partitions: 4 });
    const concurrency = 4;
    // Each worker calls another node, as behind a load balancer.
    const workers = deployment.urls.map((url) =>
      startWorker(t, 'python', { ...deployment, urls: [url] }, { concurrency, job_ms: 3_000 }),
    );
    const handled = await handleBurst(t, queue, workers, workers.length * concurrency);
    const first_end_ms = Math.min(...handled.map(({ ended_ms }) => ended_ms));
    t.is(handled.filter(({ started_ms }) => started_ms > first_end_ms).length, 0, 'no job waits while a slot is free');
    for (const { jobs } of workers) t.is(jobs.length, concurrency);
  },
);
