/** Suspicion ends quickly. Messages whose workers have crashed twice are suspects, although these are harmless. */
// This file needs an idle machine, because it compares durations.
import test, { type ExecutionContext } from 'ava';
import { assertEventually, TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { deployFiles, deployServe, testWith } from '../deployment.js';
import { median, range } from '../numbers.js';
import { nodeSender, openQueue, producerSender, type Send, sendAll } from '../senders.js';
import { assertHandledOnce, startConsumer, startWorker, type WorkerProcess } from '../workers.js';

const CONCURRENCY = 10;
const CRASHES = 2;
const BACKLOG_PER_WORKER = 120;
const HANGING = { concurrency: CONCURRENCY, job_ms: TEST_TIMEOUT_MS };
const HEALTHY = { concurrency: CONCURRENCY, job_ms: 200 };

/** Kills workers in turn while all their slots are busy, as a memory limit that is too low does. */
async function crashWorkers(start: () => WorkerProcess): Promise<void> {
  for (const _ of range(CRASHES)) {
    const worker = start();
    await until('all slots of the worker are busy', () => worker.running === CONCURRENCY);
    await worker.kill();
  }
}

async function assertSuspicionEnds(
  t: ExecutionContext,
  workers: readonly WorkerProcess[],
  suspects: readonly Send[],
  backlog: readonly Send[],
): Promise<void> {
  const jobs = await assertHandledOnce(t, workers, [...suspects, ...backlog]);
  const suspected = jobs.filter(({ attempt }) => attempt > 1);
  t.is(suspected.length, suspects.length, 'the crashes count against the messages that were running, and no others');

  const job_ms = median(jobs.map(({ started_ms, ended_ms }) => ended_ms - started_ms));
  const needed_ms = job_ms * (suspects.length + backlog.length / (workers.length * CONCURRENCY));
  const took_ms =
    Math.max(...jobs.map(({ ended_ms }) => ended_ms)) - Math.min(...jobs.map(({ started_ms }) => started_ms));
  t.log({ needed_ms, took_ms });
  t.true(took_ms < 2 * needed_ms, 'the suspects cost little more than one solitary run each');
  for (const worker of workers) {
    const since_last_suspect = worker.jobs.slice(worker.jobs.findLastIndex(({ attempt }) => attempt > 1) + 1);
    if (since_last_suspect.length < 2 * CONCURRENCY) continue;
    t.is(Math.max(...since_last_suspect.map(({ running }) => running)), CONCURRENCY, 'the worker uses all slots again');
  }
}

testWith('python')(
  'Node.js and Python workers are soon back at full speed after two workers were killed',
  async (t) => {
    const deployment = await deployServe(t, { nodes: 1 });
    const queue = await openQueue(t, deployment.urls, { leaseMs: 3_000 });
    const suspects = await sendAll(t, nodeSender(queue), CONCURRENCY, 'suspect');
    await crashWorkers(() => startWorker(t, 'python', deployment, HANGING));
    await assertEventually(t, async () => (await queue.group().info()).failed, CRASHES * suspects.length);
    const backlog = await sendAll(t, nodeSender(queue), 2 * BACKLOG_PER_WORKER);
    const workers = [startWorker(t, 'node', deployment, HEALTHY), startWorker(t, 'python', deployment, HEALTHY)];
    await assertSuspicionEnds(t, workers, suspects, backlog);
    t.true(
      workers.every(({ jobs }) => jobs.length > 0),
      'both workers have taken part',
    );
  },
);

test.serial('a Consumer is soon back at full speed after it was killed twice', async (t) => {
  const deployment = await deployFiles(t, { nodes: 1, queues: 1 });
  const sender = await producerSender(t, deployment);
  const suspects = await sendAll(t, sender, CONCURRENCY, 'suspect');
  await crashWorkers(() => startConsumer(t, deployment, HANGING));
  const consumer = startConsumer(t, deployment, HEALTHY);
  // Until the new process serves the queue, a waiting Get of the old one could take the backlog.
  await until('the consumer has a job', () => consumer.jobs.length > 0);
  await assertSuspicionEnds(t, [consumer], suspects, await sendAll(t, sender, BACKLOG_PER_WORKER));
  // Unlike a worker, a Consumer runs its suspects alone. Its first job starts alone in any case.
  const solitary = consumer.jobs.filter(({ attempt, running }) => attempt > 1 && running === 1);
  t.true(solitary.length > 1, 'suspects have run alone');
});
