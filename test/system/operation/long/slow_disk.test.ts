/** One slow disk slows no client for long. */
import type { ExecutionContext } from 'ava';
import { type Deployment, deployFiles, deployServe, testWith } from '../deployment.js';
import { median } from '../numbers.js';
import { assertConfirmed, nodeSender, openQueue, producerSender, type Sender, Traffic } from '../senders.js';
import { assertHandledOnce, startWorker, workersWait } from '../workers.js';

// This file needs an idle machine, because it compares latencies.

const SLOW_SYNC_MS = 200;
const RATE_PER_S = 10;
/** The sends before the fault, those that it may slow, and those that must be fast again. */
const [USUAL, TOLERATED, RECOVERED] = [20, 150, 120];
const SLOW_SHARE_MAX = 0.1;

/** Slows the master's disk for good under steady traffic, and resolves to all sends. */
async function slowDownMaster(t: ExecutionContext, deployment: Deployment, sender: Sender) {
  const traffic = new Traffic(t, sender, RATE_PER_S);
  await traffic.completes(USUAL);
  const master = await deployment.master();
  const readAppends = () =>
    Promise.all([master.metric('phxqueue_log_append_seconds_sum'), master.metric('phxqueue_log_append_seconds_count')]);
  master.setDisk({ sync_ms: SLOW_SYNC_MS });
  await traffic.offers(TOLERATED);
  const before = await readAppends();
  await traffic.offers(RECOVERED);
  const sends = await traffic.stop();
  const after = await readAppends();
  const append_ms = (1_000 * (after[0] - before[0])) / (after[1] - before[1]);
  t.true(append_ms > 0.9 * SLOW_SYNC_MS, `the disk has stayed slow: an append takes ${append_ms} ms`);
  assertConfirmed(t, sends);
  return sends;
}

/** Asserts that the last latencies are closer to the usual one than to one that includes a slow sync. */
function assertRecovered(t: ExecutionContext, what: string, latencies_ms: readonly number[]): void {
  const usual_ms = median(latencies_ms.slice(0, USUAL));
  const isSlow = (latency_ms: number): boolean => latency_ms > usual_ms + SLOW_SYNC_MS / 2;
  const still_slow = latencies_ms.slice(-RECOVERED).filter(isSlow).length;
  t.log(what, { usual_ms, slow: latencies_ms.filter(isSlow).length, still_slow });
  t.true(still_slow <= SLOW_SHARE_MAX * RECOVERED, `${what} no longer wait for the slow disk`);
}

testWith('cc', 'python')(
  "a Node.js sender and a Python worker regain their speed after the master's disk slows down",
  async (t) => {
    const deployment = await deployServe(t, { adjustable_disks: true });
    const queue = await openQueue(t, deployment.urls);
    const worker = startWorker(t, 'python', deployment, { concurrency: 10, job_ms: 0 });
    await workersWait(queue, 1);
    const sends = await slowDownMaster(t, deployment, nodeSender(queue));
    assertRecovered(
      t,
      'sends',
      sends.map(({ took_ms }) => took_ms),
    );
    const jobs = await assertHandledOnce(t, [worker], sends);
    const starts_ms = new Map(jobs.map(({ body, started_ms }) => [body, started_ms]));
    assertRecovered(
      t,
      'deliveries',
      sends.map(({ body, ended_ms }) => (starts_ms.get(body) ?? Infinity) - ended_ms),
    );
  },
);

testWith('cc')("a Producer regains its speed after the master's disk slows down", async (t) => {
  const deployment = await deployFiles(t, { adjustable_disks: true });
  const sends = await slowDownMaster(t, deployment, await producerSender(t, deployment));
  assertRecovered(
    t,
    'enqueues',
    sends.map(({ took_ms }) => took_ms),
  );
});
