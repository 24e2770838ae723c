/**
 * Release 0.1.0 skipped indented lines and names in another letter case, and ended a value at the first space. These
 * tests start real servers with such files, and check that an upgrade neither loses their data nor keeps them from
 * joining their cluster.
 */
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import test from 'ava';
import { CURRENT, Deployment, type Server, startAll } from '../../../compat/deployment.js';
import { LAYOUT } from '../../../compat/released_data.js';
import { until } from '../../../support/waiting.js';

async function edit({ folder }: Deployment, server: Server, from: string | RegExp, to: string): Promise<void> {
  const path = join(folder, server.conf);
  await writeFile(path, (await readFile(path, 'utf8')).replace(from, to));
}

function logged(server: Server, text: string): Promise<void> {
  return until(`${server.name} logs ${text}`, async () => (await server.log()).includes(text));
}

for (const [service, key] of [
  ['stores', 'NGroup'],
  ['locks', 'NrGroup'],
] as const) {
  test.serial(`an indented ${key} is ignored in a cluster of 100 Paxos groups, even on an empty folder`, async (t) => {
    const deployment = await Deployment.forTest(t, { ...LAYOUT, store_groups: 100, lock_groups: 100 });
    const [, kept, replaced] = deployment[service];
    if (kept === undefined || replaced === undefined) throw new Error('a deployment has three replicas');
    await startAll(deployment[service], CURRENT);
    for (const server of [kept, replaced]) {
      await server.stop();
      await edit(deployment, server, `${key} = 100`, `  ${key} = 1`);
      if (server === replaced) await rm(server.data_folder, { recursive: true });
      await startAll([server], CURRENT);
      t.is((await server.status()).groups.length, 100);
    }
    await logged(kept, 'the data folder has 100 Paxos groups');
    await logged(replaced, 'the other replicas have 100 Paxos groups');
  });
}
