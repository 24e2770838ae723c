/** Deletes and replaces the files of a log, while it is open and between two starts. */
import { cpSync, existsSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { mock } from 'node:test';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { readNodeRecords } from '../../../src/ts/paxos/bootstrap/node_records.js';
import { INITIALIZED_FILE, LogDirectory } from '../../../src/ts/replica/wal/log_directory.js';
import { LogPresence } from '../../../src/ts/replica/wal/log_presence.js';
import { RESERVE_FILE } from '../../../src/ts/replica/wal/reserve_file.js';
import { type LogEngine, RecordKind } from '../../../src/ts/wal/engine.js';
import { isLockName } from '../../../src/ts/wal/folder_lock.js';
import { segmentName } from '../../../src/ts/wal/format/format.js';
import { nativeAvailable, openLog } from '../../../src/ts/wal/open.js';
import { openFastLog } from '../../support/fast_log.js';
import { like } from '../../support/like.js';
import { append, folderInMemory } from '../../wal/fixture.js';

const OPTIONS = { identity: new Uint8Array(16), segment_bytes: 16 * 1024 };

function addEntry(log: LogEngine, instance: number) {
  return append(log, { kind: RecordKind.entry, group: 0, instance, body: [Buffer.alloc(8_000)] });
}

function directoryIn(data_dir: string, has_peers: boolean): LogDirectory {
  const open = (folder: string) => openFastLog({ engine: 'portable', folder, ...OPTIONS });
  return new LogDirectory({ data_dir, open, may_quarantine: has_peers, has_peers, logger: SILENT_LOGGER });
}

/** Opens a log with three segments, which the marks list. */
async function openFilled(t: ExecutionContext) {
  const data = folderInMemory(t);
  const directory = directoryIn(data, false);
  const first = await directory.open();
  for (const instance of [1, 2, 3]) await addEntry(first, instance);
  await directory.markInitialized();
  await directory.close();
  await (await directory.open()).settled();
  return { data, directory, folder: join(data, 'log') };
}

function replaceWithCopy(path: string): void {
  renameSync(path, `${path}.moved`);
  cpSync(`${path}.moved`, path, { recursive: true, filter: (each) => !each.includes('/lock-') });
}

const LOSSES: Record<string, [lose: (folder: string) => void, named: string]> = {
  'its folder is deleted': [(folder) => rmSync(folder, { recursive: true }), 'marks'],
  'its folder is replaced by a copy': [replaceWithCopy, 'marks'],
  'an old segment is deleted': [(folder) => rmSync(join(folder, segmentName(1))), segmentName(1)],
  'the newest segment is deleted': [(folder) => rmSync(join(folder, segmentName(3))), segmentName(3)],
  'the newest segment is replaced': [(folder) => replaceWithCopy(join(folder, segmentName(3))), segmentName(3)],
  'its lock is deleted': [(folder) => rmSync(join(folder, String(readdirSync(folder).find(isLockName)))), 'the lock'],
};

for (const [what, [lose, named]] of Object.entries(LOSSES)) {
  test(`an open log is reported as lost if ${what}`, async (t) => {
    const { directory, folder } = await openFilled(t);
    t.teardown(() => directory.close());
    const presence = new LogPresence(folder);
    await presence.check();
    lose(folder);
    await t.throwsAsync(presence.check(), { code: 'LOG_IO', message: new RegExp(`${named} is gone`) });
  });
}

for (const engine of nativeAvailable().available ? (['portable', 'native'] as const) : (['portable'] as const)) {
  test(`the segments that the ${engine} engine removes itself are no loss`, async (t) => {
    const folder = join(folderInMemory(t), 'log');
    const log = await openLog({ engine, folder, ...OPTIONS });
    t.teardown(() => log.close());
    const presence = new LogPresence(folder);
    for (let instance = 1; instance <= 40; instance += 1) {
      log.truncate(0, instance - 1);
      await Promise.all([presence.check(), addEntry(log, instance)]);
    }
    await log.settled();
    await presence.check();
    t.false(existsSync(join(folder, segmentName(1))));
  });
}

/** Runs a check whose listing of the folder comes from `list`. */
async function checkWith(presence: LogPresence, list: () => Promise<string[]>): Promise<void> {
  const readdir = mock.method(fs, 'readdir', list);
  syncBuiltinESMExports();
  try {
    await presence.check();
  } finally {
    readdir.mock.restore();
    syncBuiltinESMExports();
  }
}

test.serial('a segment that the engine removes in the middle of a check is no loss', async (t) => {
  const folder = join(folderInMemory(t), 'log');
  const log = await openFastLog({ engine: 'portable', folder, ...OPTIONS });
  t.teardown(() => log.close());
  for (const instance of [1, 2, 3]) await addEntry(log, instance);
  // This removal writes marks that list the second segment.
  log.truncate(0, 2);
  await log.settled();
  t.true(existsSync(join(folder, segmentName(2))));
  await checkWith(new LogPresence(folder), async () => {
    log.truncate(0, 3);
    await log.settled();
    return readdirSync(folder);
  });
  t.false(existsSync(join(folder, segmentName(2))));
});

test.serial('neither a listing that omits files nor a lack of file descriptors is a loss', async (t) => {
  const { directory, folder } = await openFilled(t);
  t.teardown(() => directory.close());
  const presence = new LogPresence(folder);
  const noDescriptor = () => Promise.reject(Object.assign(new Error('too many open files'), { code: 'EMFILE' }));
  await t.notThrowsAsync(checkWith(presence, noDescriptor));
  await t.notThrowsAsync(checkWith(presence, async () => []));
  const knows_lock = new LogPresence(folder);
  await knows_lock.check();
  await t.notThrowsAsync(checkWith(knows_lock, async () => []));
});

test('a log folder that cannot be listed is an error of the log, and not a loss', async (t) => {
  const data = await withoutLog(t, INITIALIZED_FILE);
  writeFileSync(join(data, 'log'), '');
  const error = await t.throwsAsync(directoryIn(data, false).open(), { code: 'LOG_IO' });
  t.notRegex(error.message, /is missing or empty/);
});

/** Returns a data folder whose log was deleted, and in which only the file `trace` shows that it had one. */
async function withoutLog(t: ExecutionContext, trace: string): Promise<string> {
  const { data, directory, folder } = await openFilled(t);
  await directory.close();
  rmSync(folder, { recursive: true });
  renameSync(join(data, INITIALIZED_FILE), join(data, trace));
  return data;
}

for (const trace of [INITIALIZED_FILE, RESERVE_FILE]) {
  test(`a single replica without a log refuses to start beside the file "${trace}", and writes nothing`, async (t) => {
    const data = await withoutLog(t, trace);
    await t.throwsAsync(directoryIn(data, false).open(), { message: /is missing or empty.*backup restore/ });
    t.deepEqual(readdirSync(data), [trace]);
  });

  test(`a replica with peers and without a log may only rejoin beside the file "${trace}"`, async (t) => {
    const directory = directoryIn(await withoutLog(t, trace), true);
    like(t, readNodeRecords(await directory.open()).own, { origin: 'damage' });
    await directory.close();
  });
}

test('a log without records is that of a crashed first start, unless the folder was initialized', async (t) => {
  const data = folderInMemory(t);
  const directory = directoryIn(data, false);
  t.teardown(() => directory.close());
  await directory.open();
  await directory.close();
  writeFileSync(join(data, RESERVE_FILE), '');
  t.is(readNodeRecords(await directory.open()).own, null);
  await directory.markInitialized();
  await directory.close();
  await t.throwsAsync(directory.open(), { message: /is missing or empty/ });
});
