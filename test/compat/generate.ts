/**
 * Writes test/fixtures/release_0_1_0 with a built checkout of that release:
 *
 *   node dist/test/compat/generate.js RELEASE_FOLDER [data] [contents] [peers] [names]
 *
 * Each optional argument selects one part of the fixtures; the default is all parts. `data` writes the archived data
 * folders, which the other three parts need.
 */
import { mkdir, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { Deployment, FIXTURES, startAll } from './deployment.js';
import { generateLocks, generateStore } from './generate_data.js';
import { generatePeerBytes } from './generate_peer_bytes.js';
import { extractConfigKeys } from './names/config_keys.js';
import { extractFlags } from './names/flags.js';
import { declaredNames, protoNames, runtimeNames } from './names/sdk.js';
import { NAMES_LAYOUT, serverNames } from './names/servers.js';
import { LAYOUT, readLocks, readStore, restore } from './released_data.js';
import { loadProto } from './wire.js';

/**
 * How many times the `/status` pages are read. Some keys appear only after the consumer has fetched items and reported
 * to the scheduler, and this many reads leave time for both.
 */
const STATUS_SAMPLES = 40;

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

async function names(release: string): Promise<void> {
  const saveList = (category: string, list: readonly string[]): Promise<void> =>
    save(`names/${category}.json`, [...new Set(list)].sort());
  await mkdir(join(FIXTURES, 'names'), { recursive: true });
  await saveList('exports', await runtimeNames(release));
  await saveList('types', await declaredNames(release));
  await saveList('proto', protoNames(release));
  await save('names/config_keys.json', await extractConfigKeys(release));
  await save('names/flags.json', await extractFlags(release));
  const deployment = await Deployment.prepare(NAMES_LAYOUT);
  try {
    let samples = 0;
    const found = await serverNames(deployment, release, () => ++samples === STATUS_SAMPLES);
    for (const [category, list] of Object.entries(found)) await saveList(category, list);
  } finally {
    await deployment.remove();
  }
}

const PARTS: Readonly<Record<string, (release: string) => Promise<void>>> = {
  data,
  contents,
  peers: async (release) => save('peer_bytes.json', await generatePeerBytes(release)),
  names,
};

const [folder, ...wanted] = process.argv.slice(2);
if (folder === undefined || wanted.some((part) => !(part in PARTS))) {
  console.error(`usage: generate.js RELEASE_FOLDER [${Object.keys(PARTS).join('] [')}]`);
  process.exit(2);
}
for (const [part, generate] of Object.entries(PARTS)) {
  if (wanted.length === 0 || wanted.includes(part)) await generate(resolve(folder));
}
