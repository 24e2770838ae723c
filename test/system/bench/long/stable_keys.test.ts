import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Report } from '../../../../bench/common/report.js';
import { serialPostgresTest } from '../../../postgres/fixture.js';
import { Run } from '../../../support/processes.js';
import { temporaryFolder } from '../../../wal/fixture.js';

serialPostgresTest('the stable-keys benchmark gives a ratio for each of its six cases', async (t) => {
  const json = join(temporaryFolder(t), 'report.json');
  const options = ['--engine', 'portable', '--checkout', '.', '--messages', '1000', '--rounds', '1', '--json', json];
  await new Run(process.execPath, ['dist/bench/stable_keys.js', ...options]).succeeded();
  const { rows }: Report = JSON.parse(readFileSync(json, 'utf8'));
  t.deepEqual(
    rows.map(({ details = {} }) => Number(details['of_checkout'] ?? details['of_plain'] ?? details['of_lenient']) > 0),
    Array(6).fill(true),
  );
});
