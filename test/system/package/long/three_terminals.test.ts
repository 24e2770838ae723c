// Starts the replicas of a store at once in a clone of the last commit.
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { LocalCluster } from '../../../../harness/local_cluster.js';
import { Run } from '../../../support/processes.js';
import { BUILD_ENV, newFolder } from '../project.js';

const cloneTest = existsSync('.git') ? test : test.skip;

cloneTest('three terminals run npm run store in a new clone, which is installed and built once', async (t) => {
  const cwd = newFolder(t, 'terminals');
  await new Run('git', ['clone', '--quiet', '.', cwd]).succeeded();
  // This replaces the ports in etc/ with free ones.
  await LocalCluster.prepare({ folder: cwd, engine: 'portable', stores: 3 });
  // Cargo fails at once without its compiler. installs.test.ts covers the native engine.
  const env = { ...BUILD_ENV, RUSTC: join(cwd, 'no-rustc') };
  const terminals = [0, 1, 2].map((index) => {
    const run = new Run('npm', ['run', 'store', '--', '-c', `etc/store_server.${index}.conf`], { cwd, env });
    t.teardown(() => void run.child.kill('SIGTERM'));
    return run;
  });
  await Promise.all(terminals.map((run) => run.prints('store_main serves')));
  const count = (text: string): number => terminals.filter(({ stderr }) => stderr.includes(text)).length;
  t.deepEqual(['Installing packages', 'Built in', 'Waiting for another process'].map(count), [1, 1, 2]);
  for (const { child } of terminals) child.kill('SIGTERM');
  await Promise.all(terminals.map((run) => run.succeeded()));
});
