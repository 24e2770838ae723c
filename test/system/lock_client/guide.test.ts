/** Runs the example of docs/from-files/locks-and-schedulers.md against a real lock server. */
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import test from 'ava';
import { LockCluster } from '../../lock/lock_fixture.js';

test('the lock example prints the expected token and compare-and-swap results', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 1, topic: { lock_paxos_master_lease: 5_000 } });
  const guide = readFileSync('docs/from-files/locks-and-schedulers.md', 'utf8');
  const [, example] = /^```ts\n(.*?)```/ms.exec(guide) ?? [];
  const library = pathToFileURL(resolve('dist/src/ts/index.js')).href;
  const program = (example ?? '')
    .replace("'phxqueue'", `'${library}'`)
    .replace("'etc/globalconfig.conf'", JSON.stringify(cluster.global_config_path));
  const path = join(cluster.folder, 'example.mjs');
  writeFileSync(path, program);
  const { stdout } = await promisify(execFile)(process.execPath, [path]);
  t.is(stdout, 'held: true, token 1\nswapped: true, too late: true, now green\n');
});
