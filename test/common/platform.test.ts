// test/system/package/long/platforms.test.ts repeats these tests for Windows and macOS.
import { open, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { readPrivateFile, writePrivateFile } from '../../src/ts/common/files/private_file.js';
import { renamePath } from '../../src/ts/common/platform.js';
import { scratchFolder } from '../support/folders.js';

test('a rename replaces a file that a reader has open for a moment', async (t) => {
  const path = join(scratchFolder(t), 'file');
  await Promise.all([writeFile(path, 'old'), writeFile(`${path}.new`, 'new')]);
  const reader = await open(path);
  await Promise.all([renamePath(`${path}.new`, path), delay(100).then(() => reader.close())]);
  t.is(await readFile(path, 'utf8'), 'new');
  await t.throwsAsync(renamePath(`${path}.new`, path), { code: 'ENOENT' });
});

test('a private file can be read by its writer', async (t) => {
  const path = join(scratchFolder(t), 'file');
  await writePrivateFile(path, 'secret');
  t.is(await readPrivateFile(path), 'secret');
});
