// Runs every part of the benchmark of named queues at a tiny size. The parts check the counts of their queues.
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import type { Report } from '../../bench/common/report.js';
import { metricOf, type Row } from '../../bench/common/row.js';
import { GOALS, goalResults } from '../../bench/common/targets.js';
import { fullTest } from '../support/tiers.js';
import { temporaryFolder } from '../wal/fixture.js';

const TINY = ['--engine', 'portable', '--scale', '0.01', '--rounds', '2', '--groups', '2', '--seconds', '0.1'];

/** Returns the rows of some parts. `full_size` maps a row's name to the name that it has at `--scale 1`. */
function run(t: ExecutionContext, parts: string, full_size: Record<string, string>): readonly Row[] {
  const json = join(temporaryFolder(t), 'report.json');
  const command = ['dist/bench/queues.js', ...TINY, '--only', parts, '--json', json];
  const { status, stderr } = spawnSync(process.execPath, command, { encoding: 'utf8' });
  t.is(status, 0, stderr);
  const { rows, targets }: Report = JSON.parse(readFileSync(json, 'utf8'));
  t.deepEqual(targets, [], 'no goal applies to a run at a reduced size');
  for (const [tiny, full] of Object.entries(full_size)) {
    const goal = GOALS.find((each) => each.subject === 'queues' && each.case === full);
    const results = goalResults(rows.filter((row) => row.case === tiny).map((row) => ({ ...row, case: full })));
    t.truthy(goal, full);
    t.deepEqual(
      results.map(({ key }) => key),
      Object.keys({ ...goal?.at_least, ...goal?.at_most }),
      `row "${tiny}" has every figure that its goal needs`,
    );
  }
  return rows;
}

fullTest('the queues benchmark compares a blocked key, many tenants and a large backlog with their baselines', (t) => {
  const rows = run(t, 'cycle,blocked,tenants,due,backlog', {
    '20,000 behind a blocked key': '2,000,000 behind a blocked key',
    '1,000 tenants': '100,000 tenants',
    '10,000 fall due': '1,000,000 fall due',
    'backlog of 10,000': 'backlog of 1,000,000',
  });
  t.deepEqual(
    rows.map((row) => row.case),
    [
      'cycle, 1 per call',
      'cycle, 100 per call',
      'no blocked key',
      '20,000 behind a blocked key',
      '10 tenants',
      '1,000 tenants',
      '10,000 fall due',
      'backlog of 1,000',
      'backlog of 10,000',
    ],
  );
  for (const row of rows) t.true((row.items_per_s ?? 0) > 0, row.case);
});

fullTest('the queues benchmark measures idle queues with and without waiting workers', (t) => {
  const rows = run(t, 'idle', {
    '10 idle queues': '1,000 idle queues',
    '10 idle queues with workers': '1,000 idle queues with workers',
  });
  for (const row of rows) t.true((row.store_rss_mib ?? 0) > 0, row.case);
});

fullTest('the queues benchmark measures the memory of leases, delayed messages and dead letters', (t) => {
  const rows = run(t, 'leases,delayed,dead', {
    '1,000 leases': '100,000 leases',
    '10,000 delayed messages': '1,000,000 delayed messages',
    '10,000 dead letters': '1,000,000 dead letters',
  });
  for (const row of rows) {
    t.is(metricOf(row, 'replicas'), 1);
    for (const key of ['store_rss_mib', 'peak_rss_mib', 'restart_rss_mib']) t.true((metricOf(row, key) ?? 0) > 0, key);
  }
});

fullTest('the queues benchmark measures idle schedules and the delay of runs', (t) => {
  const rows = run(t, 'schedules', {
    '100 idle schedules': '10,000 idle schedules',
    '1 runs in each second': '100 runs in each second',
  });
  t.true((rows.at(-1)?.details?.['runs'] ?? 0) > 0);
});
