/** The faults. The seed fixes their order, targets and durations, but not what the load is doing when they strike. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ServeProcess } from '../../harness/serve_cluster.js';
import { Random } from '../sim/random.js';
import type { Findings } from './findings.js';
import type { Load } from './load.js';
import type { Nodes } from './nodes.js';
import type { CuttingProxy } from './proxy.js';
import type { WorkerProcess } from './workers/process.js';

/** A pause outlasts a master's longest lease, which is 3 s, and on an idle machine also a message's lease. */
const PAUSE_MS = [3_200, 4_500] as const;
const DOWN_MS = [0, 800] as const;
const SILENCE_MS = [200, 800] as const;
/** The mean length of a round, unless its faults take longer to heal. */
const ROUND_MS = 75_000;
/** The next fault waits for a cycle of this age. On a slow machine, constant faults would use up any time limit. */
const CYCLE_AGE_MS_MAX = 150_000;

/** What the faults act on. */
export interface Targets {
  readonly nodes: Nodes;
  readonly loads: readonly Load[];
  readonly proxies: readonly CuttingProxy[];
  readonly workers: readonly WorkerProcess[];
}

type Fault = readonly [name: string, per_round: number, inject: () => Promise<unknown>];

/**
 * Injects and heals one round of faults, and resolves to their number. Each store and the clients have a sequence of
 * their own, so faults overlap.
 */
export async function injectRound(targets: Targets, seeds: Random, findings: Findings): Promise<number> {
  const run = async (subject: string, faultsOf: (random: Random) => Fault[]): Promise<number> => {
    const random = new Random(seeds.integer(0, 2 ** 31));
    const sequence = faultsOf(random)
      .flatMap(([name, length, inject]) => Array.from({ length }, () => ({ name, inject, rank: random.next() })))
      .sort((one, other) => one.rank - other.rank);
    for (const { name, inject } of sequence) {
      await Promise.all(targets.loads.map((load) => load.caughtUp(CYCLE_AGE_MS_MAX)));
      findings.note(`${subject}: ${name}`);
      await Promise.all([delay((random.between(0.5, 1.5) * ROUND_MS) / sequence.length), inject()]);
    }
    return sequence.length;
  };
  const { nodes } = targets;
  const runs = [
    ...nodes.stores.map((store, at) => run(`store ${at + 1}`, (random) => storeFaults(nodes, store, random))),
    run('clients', (random) => clientFaults(targets, random)),
  ];
  // If one sequence fails, the others must not start processes after the test has ended.
  await Promise.allSettled(runs);
  return (await Promise.all(runs)).reduce((sum, count) => sum + count);
}

function storeFaults(nodes: Nodes, store: readonly ServeProcess[], random: Random): Fault[] {
  const restart = async (victims: readonly ServeProcess[], signal: 'SIGKILL' | 'SIGTERM'): Promise<void> => {
    await nodes.end(victims, signal);
    await delay(random.between(...DOWN_MS));
    await nodes.restart(victims);
  };
  return [
    ['kill a node', 1, () => restart([random.pick(store)], 'SIGKILL')],
    ['kill the master', 2, async () => restart(await nodes.master(store), 'SIGKILL')],
    ['kill all nodes', 1, () => restart(store, 'SIGKILL')],
    ['restart a node', 2, () => restart([random.pick(store)], 'SIGTERM')],
    ['pause a node', 2, () => pause([random.pick(store)], random)],
    ['pause the master', 2, async () => pause(await nodes.master(store), random)],
  ];
}

function clientFaults({ proxies, workers }: Targets, random: Random): Fault[] {
  return [
    ['pause a worker', 4, () => pause([random.pick(workers)], random)],
    ['kill a worker', 6, () => random.pick(workers).restart()],
    ['cut the connections', 10, () => Promise.all(proxies.map((proxy) => proxy.cut(random.between(...SILENCE_MS))))],
  ];
}

async function pause(victims: readonly (ServeProcess | WorkerProcess)[], random: Random): Promise<void> {
  for (const victim of victims) victim.signal('SIGSTOP');
  await delay(random.between(...PAUSE_MS));
  for (const victim of victims) victim.signal('SIGCONT');
}
