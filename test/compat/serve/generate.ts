/**
 * Writes test/fixtures/release_0_2_0 with a built checkout of that release:
 * `node dist/test/compat/serve/generate.js RELEASE_FOLDER`.
 */
import assert from 'node:assert/strict';
import { rm, writeFile } from 'node:fs/promises';
import { basename, resolve } from 'node:path';
import { until } from '../../support/waiting.js';
import { pack } from '../archive.js';
import { ADMIN_SECRET, type Contents, FILES, FixtureCluster, OPENED_AT_MS, WRITTEN_AT_MS } from './released_cluster.js';
import { receipts, send, sends, writeAll } from './write_states.js';

async function writeFolders(program: string): Promise<unknown> {
  const fixture = await FixtureCluster.create(program, 3, WRITTEN_AT_MS, ['checkpoint_signal.js']);
  const { api, cluster } = fixture;
  try {
    await fixture.start(ADMIN_SECRET);
    await writeAll(api, 'checkpoint');
    for (const node of cluster.nodes) node.signal('SIGUSR2');
    for (const node of cluster.nodes) assert.equal(await node.logged(/^checkpoints:/), 'checkpoints: all');
    await writeAll(api, 'log');
    await send(api, 'checkpoint-partitions', { messages: [{ key: 'account-0', body: 'after the checkpoint' }] });
    await rm(FILES.backup, { force: true });
    await fixture.run('backup', 'create', FILES.backup);
    const everything = await api.everything();
    await Promise.all(cluster.nodes.map((node) => node.stop()));
    const folders = cluster.nodes.map(({ data }) => basename(data));
    await pack(cluster.folder, folders, FILES.folders);
    return everything;
  } finally {
    await cluster.close();
  }
}

async function readRestored(program: string): Promise<unknown> {
  const fixture = await FixtureCluster.create(program, 1, OPENED_AT_MS);
  try {
    await fixture.restore();
    await fixture.start();
    const haveEnded = async (): Promise<boolean> =>
      !/"in_flight":[1-9]/.test(JSON.stringify(await fixture.api.everything()));
    await until('the leases have ended', haveEnded);
    return await fixture.api.everything();
  } finally {
    await fixture.cluster.close();
  }
}

const [release] = process.argv.slice(2);
assert.ok(release, 'usage: generate.js RELEASE_FOLDER');
const program = resolve(release, 'bin', 'phxqueue');
const contents: Contents = {
  folders: await writeFolders(program),
  restored: await readRestored(program),
  sends,
  receipts,
};
await writeFile(FILES.contents, `${JSON.stringify(contents)}\n`);
