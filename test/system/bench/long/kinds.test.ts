import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import type { Report } from '../../../../bench/common/report.js';
import { temporaryFolder } from '../../../wal/fixture.js';

test.serial('the kinds benchmark gives a figure for each of its cases', (t) => {
  const json = join(temporaryFolder(t), 'report.json');
  const sizes = [
    '--messages',
    '5000',
    '--backlog',
    '10000',
    '--concurrency',
    '20',
    '--seconds',
    '0.2',
    '--rounds',
    '1',
  ];
  const args = ['dist/bench/kinds.js', '--engine', 'portable', '--json', json, ...sizes];
  const { status, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  t.is(status, 0, stderr);
  const { rows }: Report = JSON.parse(readFileSync(json, 'utf8'));
  t.is(rows.length, 15);
  t.true(rows.every(({ details = {} }) => Object.values(details).every(Number.isFinite)));
});
