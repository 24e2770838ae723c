// test/system/package/long/platforms.test.ts repeats these tests for Windows and macOS.
import { mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { findHolder, lockFolder } from '../../src/ts/wal/folder_lock.js';
import { scratchFolder } from '../support/folders.js';

for (const length of [1, 110]) {
  test(`a folder with a name of length ${length} has one holder at a time, who leaves no file`, async (t) => {
    const folder = join(scratchFolder(t), 'f'.repeat(length));
    mkdirSync(folder);
    for (let round = 0; round < 2; round += 1) {
      const lock = await lockFolder(folder);
      await t.throwsAsync(lockFolder(folder), { code: 'LOG_LOCKED' });
      t.deepEqual([await findHolder(folder)], readdirSync(folder));
      await lock.release();
      t.is(await findHolder(folder), null);
      t.deepEqual(readdirSync(folder), []);
    }
  });
}
