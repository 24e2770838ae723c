/**
 * Writes test/fixtures/release_0_1_0 with a built checkout of that release:
 *
 *   node dist/test/compat/generate.js RELEASE_FOLDER [data] [contents]
 *
 * Each optional argument selects one part of the fixtures; the default is both. `data` writes the archived data
 * folders, which `contents` needs.
 */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { Deployment, FIXTURES, startAll } from './deployment.js';
import { generateLocks, generateStore } from './generate_data.js';
import { versionOf } from './names/releases.js';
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

/** Records the expected contents by reading the archived folders with the release's own servers. */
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
};

const [folder, ...wanted] = process.argv.slice(2);
if (folder === undefined || wanted.some((part) => !(part in PARTS))) {
  console.error(`usage: generate.js RELEASE_FOLDER [${Object.keys(PARTS).join('] [')}]`);
  process.exit(2);
}
assert.equal(
  versionOf(folder),
  '0.1.0',
  'this generator replaces the fixtures of release 0.1.0, so it needs that release',
);
for (const [part, generate] of Object.entries(PARTS)) {
  if (wanted.length === 0 || wanted.includes(part)) await generate(resolve(folder));
}
