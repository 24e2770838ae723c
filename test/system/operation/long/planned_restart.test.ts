/** A planned restart repeats nothing. An upgrade restarts first the servers and then the application. */
// This file needs an idle machine, because it uses the default timeouts.
import test, { type ExecutionContext } from 'ava';
import { like } from '../../../support/like.js';
import { assertEventually, until } from '../../../support/waiting.js';
import { type Deployment, deployFiles, deployServe, rollingRestart, testWith } from '../deployment.js';
import { assertConfirmed, nodeSender, openQueue, producerSender, type Sender, Traffic } from '../senders.js';
import { assertHandledOnce, startConsumer, startWorker, type WorkerProcess } from '../workers.js';

/** Seven or eight jobs run at a time, which is more than one worker of a named queue can take. */
const RATE_PER_S = 15;
const JOBS = { concurrency: 5, job_ms: 500 };

function startJobs(workers: readonly WorkerProcess[]): Promise<unknown> {
  return Promise.all(
    workers.map(({ jobs }) => {
      const before = jobs.length;
      return until('the worker starts another job', () => jobs.length > before);
    }),
  );
}

/** Restarts every node and then every worker under traffic. Resolves to the number of messages. */
async function assertNothingRepeats(
  t: ExecutionContext,
  deployment: Deployment,
  sender: Sender,
  starts: readonly (() => WorkerProcess)[],
): Promise<number> {
  const services = starts.map((start) => ({ start, worker: start() }));
  const workers = services.map(({ worker }) => worker);
  const traffic = new Traffic(t, sender, RATE_PER_S);
  await startJobs(workers);
  await traffic.completes(RATE_PER_S);
  await rollingRestart(t, deployment, async () => {
    await traffic.completes(RATE_PER_S);
    await startJobs(workers);
  });
  for (const { start, worker } of services) {
    await startJobs([worker]);
    await until('the worker is in the middle of a job', () => worker.running > 0);
    t.is(await worker.stop(), 0, 'the worker stops gracefully');
    t.is(worker.running, 0, 'the worker has finished its jobs');
    const successor = start();
    workers.push(successor);
    await startJobs([successor]);
  }
  await traffic.completes(RATE_PER_S);
  const sends = await traffic.stop();
  assertConfirmed(t, sends);
  const jobs = await assertHandledOnce(t, workers, sends);
  t.deepEqual(
    jobs.filter(({ attempt }) => attempt > 1),
    [],
    'no message loses an attempt',
  );
  return sends.length;
}

testWith('python')('no job runs twice when all nodes and then busy Node.js and Python workers restart', async (t) => {
  const deployment = await deployServe(t);
  const queue = await openQueue(t, deployment.urls);
  const starts = [() => startWorker(t, 'node', deployment, JOBS), () => startWorker(t, 'python', deployment, JOBS)];
  const sent = await assertNothingRepeats(t, deployment, nodeSender(queue), starts);
  // A lost ack would repeat its job only when the lease expires.
  await assertEventually(t, async () => (await queue.group().info()).acknowledged, sent);
  like(t, await queue.info(), { sent, groups: [{ failed: 0 }] });
});

test.serial('no item runs twice when all stores and then a busy Consumer restart', async (t) => {
  const deployment = await deployFiles(t);
  await assertNothingRepeats(t, deployment, await producerSender(t, deployment), [
    () => startConsumer(t, deployment, JOBS),
  ]);
});
