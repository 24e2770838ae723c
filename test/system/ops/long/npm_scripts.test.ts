/** Servers that are started with `npm run` stop as cleanly as those that are started directly. */

import test from 'ava';
import { npmRun } from '../npm_scripts_setup.js';

test.serial('a Ctrl-C that npm forwards a second time does not abort the graceful shutdown', async (t) => {
  const { npm_pid, exited, log } = await npmRun(t, 'store', 'bash');
  process.kill(-npm_pid, 'SIGINT');
  t.deepEqual(await exited, [0, null]);
  t.true(log().includes('server stopped program=store_main'));
});
