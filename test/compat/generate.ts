/**
 * Writes test/fixtures/release_0_1_0 with a built checkout of that release:
 *
 *   node dist/test/compat/generate.js RELEASE_FOLDER [data] [contents] [peers] [names]
 *
 * Each optional argument selects one part of the fixtures; the default is all parts. `data` writes the archived data
 * folders, which the other three parts need.
 *
 * With a later release it writes `names` alone, into that release's folder of test/fixtures.
 */
import { existsSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { Deployment, FIXTURES, startAll } from './deployment.js';
import { generateLocks, generateStore } from './generate_data.js';
import { generatePeerBytes } from './generate_peer_bytes.js';
import { extractConfigKeys, schemaKeys } from './names/config_keys.js';
import { commandNames, extractFlags } from './names/flags.js';
import { goNames } from './names/go.js';
import { jsonOutput } from './names/json_output.js';
import { nodeNames } from './names/node.js';
import { pythonNames } from './names/python.js';
import { levelOfRelease, namesFolder, versionOf, WITH_SERVER_NAMES } from './names/releases.js';
import { entriesOf, protoNames, runtimeNames, withDeclarations } from './names/sdk.js';
import { deploymentMetrics, NAMES_LAYOUT, serverNames } from './names/servers.js';
import { sqlNames } from './names/sql.js';
import { LAYOUT, readLocks, readStore, restore } from './released_data.js';
import { loadProto } from './wire.js';

/**
 * How many times the `/status` pages are read. Some keys appear only after the consumer has fetched items and reported
 * to the scheduler, and this many reads leave time for both.
 */
const STATUS_SAMPLES = 40;
const FIRST_VERSION = '0.1.0';

function save(name: string, value: unknown, folder = FIXTURES): Promise<void> {
  return writeFile(join(folder, name), `${JSON.stringify(value, null, 1)}\n`);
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
  const version = versionOf(release);
  const folder = namesFolder(version);
  const saveList = (category: string, list: readonly string[]): Promise<void> =>
    save(`${category}.json`, [...new Set(list)].sort(), folder);
  await mkdir(folder, { recursive: true });
  await saveList('exports', await runtimeNames(release));
  await saveList('types', await withDeclarations(release, (list) => list()));
  await saveList('proto', protoNames(release));
  await save('flags.json', await extractFlags(release), folder);
  if (version === FIRST_VERSION) {
    await save('config_keys.json', await extractConfigKeys(release), folder);
  } else {
    await saveList('schema_keys', await schemaKeys(release));
    await saveList('commands', await commandNames(release));
    for (const [category, list] of Object.entries(await nodeNames(release))) await saveList(category, list);
  }
  if (levelOfRelease(version) >= 5) await saveList('json_output', await jsonOutput(release));
  if (entriesOf(release).includes('phxqueue/postgres')) await saveList('sql', await sqlNames(release));
  if (existsSync(join(release, 'clients', 'python'))) await saveList('python', await pythonNames(release));
  if (existsSync(join(release, 'clients', 'go'))) await saveList('go', await goNames(release));
  const deployment = await Deployment.prepare(NAMES_LAYOUT);
  try {
    if (!WITH_SERVER_NAMES.some((each) => each === version))
      return await saveList('metrics', await deploymentMetrics(deployment, release));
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
const available = versionOf(folder) === FIRST_VERSION ? PARTS : { names };
if (wanted.some((part) => !(part in available))) {
  console.error(`the parts other than "names" need release ${FIRST_VERSION}`);
  process.exit(2);
}
for (const [part, generate] of Object.entries(available)) {
  if (wanted.length === 0 || wanted.includes(part)) await generate(resolve(folder));
}
