import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import type { Report } from '../../../../bench/common/report.js';
import { like } from '../../../support/like.js';
import { temporaryFolder } from '../../../wal/fixture.js';

test.serial('the results benchmark measures both kinds of ack, and every waiting caller gets its result', (t) => {
  const json = join(temporaryFolder(t), 'report.json');
  const args = ['--engine', 'portable', '--items', '2000', '--concurrency', '30', '--seconds', '0.1', '--json', json];
  const { status, stderr } = spawnSync(process.execPath, ['dist/bench/results.js', ...args], { encoding: 'utf8' });
  t.is(status, 0, stderr);
  const { rows }: Report = JSON.parse(readFileSync(json, 'utf8'));
  like(t, rows, [
    { case: '2,000 acks without a result' },
    { case: '2,000 acks with results of 1 KiB' },
    { case: 'waits', failed: 0, details: { waiting: 30 } },
    { case: 'a page of a history of 2,000' },
  ]);
  t.true(rows.every(({ details = {} }) => Object.values(details).every(Number.isFinite)));
});
