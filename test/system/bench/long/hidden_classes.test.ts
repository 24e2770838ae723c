/** Enforces a hot-path rule of CONTRIBUTING.md: write `{ added, ...rest }`, not `{ ...rest, added }`. */
// This file needs the shipped programs, because it observes how V8 runs them, and reports lines of their modules.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import test from 'ava';
import { temporaryFolder } from '../../../wal/fixture.js';

const PROGRAM = fileURLToPath(new URL('../hidden_classes_program.js', import.meta.url));

for (const kind of ['numbered', 'named']) {
  test.serial(`with ${kind} queues, no place in the code creates a V8 hidden class for each item`, async (t) => {
    const cwd = temporaryFolder(t);
    const logged = ['--log-maps', '--no-log-maps-details', `--logfile=${join(cwd, 'v8.log')}`];
    const { stdout } = await promisify(execFile)(process.execPath, [...logged, PROGRAM, kind], { cwd });
    // Three servers and the clients each have a log, and so does the SDK's lease thread.
    t.deepEqual(JSON.parse(stdout), Array(kind === 'named' ? 5 : 4).fill([]));
  });
}
