/** Tests which folders a node accepts as its data folder. */
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { mock } from 'node:test';
import test, { type ExecutionContext } from 'ava';
import { initialList } from '../../src/ts/serve/changes.js';
import { DataFolder, RECORD_FILES } from '../../src/ts/serve/data_folder.js';
import { startNode } from '../../src/ts/serve/node.js';
import { scratchFolder } from '../cli/phxqueue/fixture.js';

const RECORD = { id: 1, list: initialList(['']) };

test.serial('a node refuses a folder with other files, and leaves it unchanged', async (t) => {
  const data = scratchFolder(t);
  writeFileSync(join(data, 'notes.txt'), '');
  const start = async () => (await startNode({ data, listen: '127.0.0.1:0' })).close();
  await t.throwsAsync(start, { code: 'CONFIG', message: /neither empty nor a data folder: it has notes\.txt/ });
  t.deepEqual(readdirSync(data), ['notes.txt']);
});

test.serial(
  'accepts a new volume, the remains of a crashed first start, and other files beside its data',
  async (t) => {
    const data = scratchFolder(t);
    for (const name of ['lost+found', '.snapshot']) mkdirSync(join(data, name));
    for (const name of ['cluster.json.new', 'lock-0123456789abcdef']) writeFileSync(join(data, name), '');
    const folder = await DataFolder.open(data);
    t.teardown(() => folder.close());
    t.is(await folder.read(), null);
    await folder.write(RECORD);
    writeFileSync(join(data, 'notes.txt'), '');
    t.deepEqual(await folder.read(), RECORD);
  },
);

test.serial('creates private files under any umask', async (t) => {
  const data = scratchFolder(t);
  process.umask(0o022);
  const folder = await DataFolder.open(data);
  await folder.write(RECORD).finally(() => folder.close());
  t.is(statSync(join(data, 'cluster.json')).mode & 0o777, 0o600);
});

/** Lets the contents of every new file fail to be written, as on a full disk. */
async function fillDisk(t: ExecutionContext, folder: string): Promise<void> {
  const handle = await open(folder);
  await handle.close();
  const error = Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  mock.method(Object.getPrototypeOf(handle), 'writeFile', () => Promise.reject(error));
  t.teardown(() => mock.restoreAll());
}

test.serial('saves a longer and a shorter member list on a full disk', async (t) => {
  const data = scratchFolder(t);
  const folder = await DataFolder.open(data);
  t.teardown(() => folder.close());
  await folder.write(RECORD);
  await fillDisk(t, data);
  for (const addresses of [['db1:7401', 'db2:7401', 'db3:7401'], ['db1:7401']]) {
    const list = initialList(addresses);
    await folder.write({ id: 1, list });
    for (const name of RECORD_FILES) t.deepEqual(JSON.parse(readFileSync(join(data, name), 'utf8')).list, list);
  }
});

test.serial('names the full disk if it has no record to overwrite', async (t) => {
  const data = scratchFolder(t);
  const folder = await DataFolder.open(data);
  t.teardown(() => folder.close());
  await fillDisk(t, data);
  await t.throwsAsync(folder.write(RECORD), { code: 'LOG_IO', message: /cannot be written: no space left/ });
});
