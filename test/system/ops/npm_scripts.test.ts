/** Servers that are started with `npm run` stop as cleanly as those that are started directly. */
import test from 'ava';
import { npmRun } from './npm_scripts_setup.js';

for (const server of ['store', 'lock', 'consumer', 'scheduler']) {
  test.serial(`SIGTERM to npm stops the ${server} server`, async (t) => {
    const { npm_pid, exited, log } = await npmRun(t, server, '/bin/sh');
    process.kill(npm_pid, 'SIGTERM');
    t.deepEqual(await exited, [0, null]);
    t.true(log().includes(`server stopped program=${server}_main`));
  });
}
