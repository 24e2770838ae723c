/** Enforces a hot-path rule of CONTRIBUTING.md: write `{ added, ...rest }`, not `{ ...rest, added }`. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { fullTest } from '../support/tiers.js';
import { temporaryFolder } from '../wal/fixture.js';

const PROGRAM = fileURLToPath(new URL('hidden_classes_program.js', import.meta.url));

fullTest('stores, producer and consumer create less than one V8 hidden class per item', async (t) => {
  const cwd = temporaryFolder(t);
  const logged = ['--log-maps', '--no-log-maps-details', `--logfile=${join(cwd, 'v8.log')}`];
  const { stdout } = await promisify(execFile)(process.execPath, [...logged, PROGRAM], { cwd });
  const per_item = stdout.split(' ').map(Number);
  t.log(per_item);
  t.is(per_item.length, 4, 'three stores and the clients');
  t.true(Math.max(...per_item) < 1);
});
