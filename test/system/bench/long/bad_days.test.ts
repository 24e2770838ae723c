import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import test from 'ava';
import { NO_VIOLATIONS } from '../../../../bench/bad_days/ledger.js';
import type { BadDaysReport } from '../../../../bench/bad_days.js';
import { findProgram } from '../../../../bench/peers/broker.js';
import { temporaryFolder } from '../../../wal/fixture.js';

const withCompiler = process.platform === 'linux' && findProgram('cc') !== undefined ? test.serial : test.serial.skip;

async function run(folder: string, args: readonly string[]): Promise<BadDaysReport> {
  const json = join(folder, 'report.json');
  const small = ['--scale', '0.005', '--time-scale', '0.01', '--json', json];
  await promisify(execFile)(process.execPath, ['dist/bench/bad_days.js', ...small, ...args]);
  return JSON.parse(readFileSync(json, 'utf8'));
}

withCompiler('the bad-days benchmark measures the capacity and draws its chart', async (t) => {
  const folder = temporaryFolder(t);
  const chart = join(folder, 'chart.svg');
  const { capacity_per_s } = await run(folder, ['--only', 'rising-load', '--chart', chart]);
  t.true(capacity_per_s > 0);
  t.is(readFileSync(chart, 'utf8').match(/<circle cx="\d+" cy="\d+"/g)?.length, 7);
});

for (const name of ['failover', 'worker-crashes', 'backlog']) {
  withCompiler(`the bad-days benchmark accounts for every message of the event ${name}`, async (t) => {
    const { events } = await run(temporaryFolder(t), ['--only', name, '--capacity', '100']);
    t.deepEqual(
      events.map((event) => [event.name, event.audit.violations]),
      [[name, NO_VIOLATIONS]],
    );
    t.true(events.every(({ audit, targets }) => audit.messages > 0 && targets.length > 0));
  });
}
