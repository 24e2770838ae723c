/**
 * Writes test/fixtures/release_0_1_0 with a built checkout of that release:
 *
 *   node dist/test/compat/generate.js RELEASE_FOLDER [data] [contents] [peers] [names]
 *
 * Without a part it writes all. The other parts run on the folders that `data` wrote.
 */
import { writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { Deployment, FIXTURES, startAll } from './deployment.js';
import { generateLocks, generateStore } from './generate_data.js';
import { generatePeerBytes } from './generate_peer_bytes.js';
import { LAYOUT, readLocks, readStore, restore } from './released_data.js';
import { loadProto } from './wire.js';

function save(name: string, value: unknown): Promise<void> {
  return writeFile(join(FIXTURES, name), `${JSON.stringify(value, null, 1)}\n`);
}

async function data(release: string): Promise<void> {
  const rpc = loadProto(release, ['rpc/store.proto', 'rpc/lock.proto', 'rpc/scheduler.proto']);
  await writeFile(join(FIXTURES, 'rpc.json'), `${JSON.stringify(rpc.toJSON())}\n`);
  await generateStore(release);
  await generateLocks(release);
}

/** The expected contents are those that the release itself finds in the archived folders. */
async function contents(release: string): Promise<void> {
  const deployment = await Deployment.prepare(LAYOUT);
  try {
    const { stores, locks } = deployment;
    await Promise.all([restore(deployment, 'store'), restore(deployment, 'lock')]);
    await startAll([...stores, ...locks], release);
    for (const master of stores.slice(0, 1)) await save('store_contents.json', await readStore(stores, master));
    await save('lock_contents.json', await readLocks(locks));
  } finally {
    await deployment.remove();
  }
}

const PARTS: Readonly<Record<string, (release: string) => Promise<void>>> = {
  data,
  contents,
  peers: async (release) => save('peer_bytes.json', await generatePeerBytes(release)),
};

const [folder, ...wanted] = process.argv.slice(2);
if (folder === undefined || wanted.some((part) => !(part in PARTS))) {
  console.error(`usage: generate.js RELEASE_FOLDER [${Object.keys(PARTS).join('] [')}]`);
  process.exit(2);
}
for (const [part, generate] of Object.entries(PARTS)) {
  if (wanted.length === 0 || wanted.includes(part)) await generate(resolve(folder));
}
