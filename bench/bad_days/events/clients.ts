/** Events in which clients crash, or arrive in crowds. */
import { setTimeout as delay } from 'node:timers/promises';
import type { Application, WorkerPlan } from '../application.js';
import { type Day, SMALL, STEADY_WORKERS } from '../day.js';
import type { Flow } from '../flow.js';
import { watchMasters } from '../masters.js';
import { awaitRecovery, type SteadyLoad, strike } from '../steady_load.js';
import { NORMAL_RATE_SHARE } from '../timeline.js';
import { noFailedSend, target, type Verdict } from '../verdict.js';
import { holdsWithin, waitFor } from '../waiting.js';

const JOBS = 1_000;
const WITHOUT_KEYS = { ...SMALL, keys: 0 };

/** Starts the one process that has all workers. */
function deploy(day: Day, defect: Pick<WorkerPlan, 'hangs' | 'poison'>): Application {
  return day.launch({ workers: [...STEADY_WORKERS, { queue: 'jobs', concurrency: JOBS, job_ms: 100, ...defect }] });
}

/** Kills all workers twice while they hold the jobs. Resolves to the numbers that they held. */
async function crashTwice({ day, workers }: SteadyLoad, jobs: Flow): Promise<Record<string, number>> {
  await jobs.fill(day.scaleCount(JOBS), JOBS);
  await workers.kill('SIGTERM');
  const crash = async (): Promise<number> => {
    const application = await deploy(day, { hangs: true }).ready();
    await waitFor('a job to start', () => application.counts.holding > 0);
    // After a crash, the cluster may hand out fewer jobs at once.
    await holdsWithin(3, () => application.counts.holding >= jobs.confirmed);
    await application.kill();
    return application.counts.holding;
  };
  return { jobs_at_first_kill: await crash(), jobs_at_second_kill: await crash() };
}

/** Two crashes for which no job is to blame. The event ends when the last leases have expired. */
export async function workerCrashes(load: SteadyLoad): Promise<Verdict> {
  const { day, first } = load;
  const jobs = await day.addFlow('jobs', WITHOUT_KEYS);
  let details: Record<string, number> = {};
  const impact = await strike(load, async () => {
    details = await crashTwice(load, jobs);
    deploy(day, {});
    await delay(1_000 * day.lease_s);
  });
  const recovery_s = await awaitRecovery(
    load,
    impact.to_s,
    ({ handled }) => handled >= NORMAL_RATE_SHARE * first.rate_per_s,
  );
  await jobs.drained();
  return {
    impact,
    details,
    targets: () => [
      target("seconds until the workers' rate is normal", recovery_s, '<=', 15),
      target('seconds until the jobs are done', Math.max(0, jobs.last_handled_s - impact.to_s), '<=', 15),
      target('dead letters', day.audit.dead_letters, '=', 0),
    ],
  };
}

/** Two crashes, after which one job keeps killing its process. The event ends when no job is left. */
export async function poisonJob(load: SteadyLoad): Promise<Verdict> {
  const { day } = load;
  const jobs = await day.addFlow('jobs', WITHOUT_KEYS);
  const poison = Math.floor(day.scaleCount(JOBS) / 2);
  let details: Record<string, number> = {};
  let restarts = 0;
  const impact = await strike(load, async () => {
    details = await crashTwice(load, jobs);
    let application = deploy(day, { poison });
    const supervisor = setInterval(() => {
      if (application.running) return;
      restarts += 1;
      application = deploy(day, { poison });
    }, 100);
    await jobs.drained().finally(() => clearInterval(supervisor));
  });
  const guilty = (await jobs.deadLetters()).filter((number) => number === poison).length;
  return {
    impact,
    details: { restarts, ...details },
    targets: () => [
      target('dead letters of the crashing job', guilty, '=', 1),
      target('other dead letters', day.audit.dead_letters - guilty, '=', 0),
    ],
  };
}

/** Kills 1,000 clients with a worker each, and connects them again at once. */
export async function reconnects(load: SteadyLoad): Promise<Verdict> {
  const { day } = load;
  const flow = await day.addFlow('fleet', SMALL);
  const task = { clients: day.scaleCount(1_000), workers: [{ queue: 'fleet', concurrency: 1 }] };
  let fleet = await day.launch(task).ready();
  flow.offer(10);
  await day.pass(30);
  const countMasters = watchMasters(day.cluster.nodes);
  let connected_s = 0;
  const impact = await strike(load, async () => {
    await fleet.kill();
    fleet = await day.launch(task).ready();
    connected_s = day.now();
    // The workers open their streams after `connect` has resolved.
    await day.pass(15);
  });
  const { changes, lapses } = countMasters();
  return {
    impact,
    details: { lapses, connected_after_s: connected_s - impact.from_s, failed_connects: fleet.counts.failed_connects },
    targets: () => [target('changes of master', changes, '=', 0), noFailedSend(day)],
  };
}

/** Lets 50,000 clients connect, send one message and close. */
export async function oneTimeSenders(load: SteadyLoad): Promise<Verdict> {
  const { day } = load;
  const flow = await day.addFlow('once', WITHOUT_KEYS);
  const senders = day.scaleCount(50_000);
  while (flow.ledger.count < senders) flow.ledger.add();
  await day.launch({ workers: [{ queue: 'once', concurrency: 100 }] }).ready();
  const countMasters = watchMasters(day.cluster.nodes);
  const impact = await strike(load, async () => {
    const application = day.launch({ queue: 'once', senders });
    // On a slow machine, all handshakes together take longer than one wait may.
    for (let goal = 1_000; goal < senders; goal += 1_000) {
      await waitFor(`${goal} senders`, () => flow.confirmed + flow.failed >= goal || !application.running);
    }
    await application.ready();
  });
  const { changes, lapses } = countMasters();
  return {
    impact,
    details: { lapses, senders_per_s: senders / (impact.to_s - impact.from_s) },
    targets: () => [target('changes of master', changes, '=', 0), noFailedSend(day)],
  };
}
