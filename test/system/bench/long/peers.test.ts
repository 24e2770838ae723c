// Tests the `peers` benchmark. Its run includes the peers that are on the PATH.
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import type { Report } from '../../../../bench/common/report.js';
import { findProgram } from '../../../../bench/peers/broker.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { temporaryFolder } from '../../../wal/fixture.js';

const DURATIONS = IS_SOAK ? ['--warm-up', '1'] : ['--warm-up', '0.2', '--seconds', '0.5'];

test.serial('measures each installed system, and says how to install the others', (t) => {
  const json = join(temporaryFolder(t), 'report.json');
  const args = ['--engine', 'portable', '--only', 'keyed,single,direct', '--rounds', '1', ...DURATIONS, '--json', json];
  const { status, stderr } = spawnSync(process.execPath, ['dist/bench/peers.js', ...args], {
    encoding: 'utf8',
  });
  t.is(status, 0, stderr);
  const missing = ['rabbitmq-server', 'nats-server'].filter((program) => findProgram(program) === undefined);
  for (const program of missing) t.regex(stderr, new RegExp(`${program} skipped: .* To install it: `));
  const { rows }: Report = JSON.parse(readFileSync(json, 'utf8'));
  const compared = rows.filter(({ system }) => system !== undefined);
  t.is(compared.length, 2 * (3 - missing.length));
  t.is(rows.filter(({ details }) => Number(details?.['of_queue_client']) > 0).length, 2);
  for (const { items_per_s, failed } of compared) t.true(Number(items_per_s) > 0 && failed === 0);
});
