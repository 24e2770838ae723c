import { chmodSync, mkdirSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { request } from '../../../serve/fixture.js';
import { startCluster } from '../../../support/processes.js';
import { shell } from '../../deploy/fixture.js';

test.serial('restore and recover write private files into a volume that other users can read', async (t) => {
  const cluster = await startCluster(t);
  const options = { cwd: cluster.folder, env: { PHXQUEUE_URL: cluster.url } };
  await request(cluster.nodes, 'PUT', '/v1/queues/orders', { partitions: 1 });
  await shell('phxqueue backup create monday.backup', options);
  await cluster.node(0).stop();
  const commands = { restored: 'backup restore monday.backup', recovered: `recover ${cluster.node(0).data}` };
  const shared: string[] = [];
  for (const [name, command] of Object.entries(commands)) {
    const volume = join(cluster.folder, name);
    mkdirSync(join(volume, 'lost+found'), { recursive: true, mode: 0o700 });
    chmodSync(volume, 0o755);
    await shell(`umask 022; phxqueue ${command} --data ${name}`, options);
    const files = readdirSync(volume);
    t.true(files.includes('identity.json'));
    shared.push(...files.filter((file) => statSync(join(volume, file)).mode & 0o077).map((file) => `${name}/${file}`));
  }
  t.deepEqual(shared, []);
});
