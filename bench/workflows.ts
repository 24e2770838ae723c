/**
 * `npm run bench -- workflows`: workflows of five steps beside DBOS, and a fan-in beside BullMQ. The systems take turns,
 * and each figure is the median of the rounds after a first one that warms up.
 */
import { findProgram, POSTGRES } from '../harness/postgres.js';
import { assert } from '../src/ts/errors.js';
import { withFolder } from './common/cleanup.js';
import type { Options } from './common/options.js';
import { atLeast, endProgress, fixed, printTable, printTarget, progress, whole } from './common/output.js';
import { readOptions } from './common/report.js';
import { median } from './storage/medians.js';
import { bullmq, dbos, installPeers, phxqueue, STEPS, type Starter, type System } from './workflows/systems.js';

/** Measures one workload. The peer is the last of the systems that offer it. */
async function compare(all: readonly System[], workload: 'steps' | 'fan-in', options: Options): Promise<void> {
  const systems = all.filter((each) => each[workload] !== undefined);
  const [value, unit] = workload === 'steps' ? [STEPS.length, 'workflows/s'] : [1, 'children/s'];
  const count = Math.ceil(options.number('items') / value);
  const rates = systems.map((): number[] => []);
  for (let round = 0; round <= options.number('rounds'); round += 1) {
    for (const [at, system] of systems.entries()) {
      progress(`workflows: ${workload}, round ${round}, ${system.name}`);
      const start_ms = performance.now();
      const sum = await system[workload]?.(count, options.number('window'));
      if (round > 0) rates[at]?.push((1_000 * count) / (performance.now() - start_ms));
      assert(sum === count * value, `${system.name} gives the right sum`);
    }
  }
  const medians = rates.map(median);
  const ratios = medians.map((rate) => rate / (medians.at(-1) ?? Number.NaN));
  endProgress();
  printTable(
    [workload, unit, 'ratio'],
    systems.map(({ name }, at) => [name, whole(medians[at] ?? 0), fixed(ratios[at], 2)]),
  );
  printTarget(atLeast('one node has twice the rate of the peer', 2, [{ where: workload, value: ratios[0] ?? 0 }]));
}

async function startAndCompare([start, ...others]: Starter[], started: System[], options: Options): Promise<void> {
  if (start !== undefined) return start((system) => startAndCompare(others, [...started, system], options));
  for (const workload of ['steps', 'fan-in'] as const) await compare(started, workload, options);
}

const options = readOptions({
  subject: 'workflows',
  about: 'Runs --items steps and then --items children in each round, with --window handlers at once.',
  options: { items: '10000', window: '100', rounds: '3' },
});
if (options !== null) {
  if (POSTGRES === undefined || findProgram('redis-server') === undefined) {
    throw new Error('this benchmark needs two servers: apt-get install postgresql redis-server');
  }
  await withFolder(async (folder) => {
    installPeers(folder);
    await startAndCompare([phxqueue(1), phxqueue(3), dbos(folder), bullmq(folder)], [], options);
  });
}
