/**
 * Tests quarantine: a damaged write-ahead log is renamed and replaced by a new log, which records that it replaces a
 * damaged one.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { readdir, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import { logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';
import { readNodeRecords } from '../../../src/ts/paxos/bootstrap/node_records.js';
import { LogDirectory, NEW_LOG_FOLDER } from '../../../src/ts/replica/wal/log_directory.js';
import { type LogEngine, RecordKind } from '../../../src/ts/wal/engine.js';
import { segmentName } from '../../../src/ts/wal/format/format.js';
import { NodeFiles } from '../../../src/ts/wal/node_files.js';
import { openPortable } from '../../../src/ts/wal/portable.js';
import { like } from '../../support/like.js';
import { append } from '../../wal/fixture.js';

const IDENTITY = logIdentity({ cluster: 'test', replica: 1, groups: 1 });
const DAMAGE = new PhxError('LOG_CORRUPT', 'damaged');

/** Simulates a crash: every rename, unlink or folder sync after the first `calls` throws. */
class CrashingFiles extends NodeFiles {
  calls: number;

  constructor(calls: number) {
    super();
    this.calls = calls;
  }

  override rename(from: string, to: string): Promise<void> {
    this.#count();
    return super.rename(from, to);
  }

  override unlink(path: string): Promise<void> {
    this.#count();
    return super.unlink(path);
  }

  override syncFolder(folder: string): Promise<void> {
    this.#count();
    return super.syncFolder(folder);
  }

  #count(): void {
    this.calls -= 1;
    if (this.calls < 0) throw new Error('killed');
  }
}

function directoryIn(
  data_dir: string,
  files: NodeFiles,
  budget = { openings: Number.POSITIVE_INFINITY },
): LogDirectory {
  const open = async (folder: string): Promise<LogEngine> => {
    budget.openings -= 1;
    if (budget.openings < 0) throw new Error('killed');
    return openPortable({ folder, identity: IDENTITY, segment_bytes: 8192 });
  };
  const logger = SILENT_LOGGER;
  return new LogDirectory({ data_dir, open, may_quarantine: true, has_peers: true, logger, files });
}

/** Creates a data folder whose log holds one entry. */
async function folderOf(t: ExecutionContext): Promise<string> {
  const data_dir = mkdtempSync(join(tmpdir(), 'phxqueue-log-directory-'));
  t.teardown(() => rmSync(data_dir, { recursive: true }));
  const directory = directoryIn(data_dir, new NodeFiles());
  const log = await directory.open();
  t.is(readNodeRecords(log).own, null);
  await append(log, { kind: RecordKind.entry, group: 0, instance: 1, body: [Buffer.from('an item')] });
  await directory.close();
  return data_dir;
}

function holdsItem(folder: string): boolean {
  return readFileSync(join(folder, segmentName(1))).includes('an item');
}

async function quarantinedIn(data_dir: string): Promise<string[]> {
  return (await readdir(data_dir)).filter((name) => name.startsWith('log.damaged-'));
}

/** Asserts that exactly one folder holds the damaged log's entry, and returns that folder's name. */
async function damagedLogIn(t: ExecutionContext, data_dir: string): Promise<string> {
  const names = (await readdir(data_dir)).filter((name) => name !== NEW_LOG_FOLDER);
  const [found = '', ...more] = names.filter((name) => holdsItem(join(data_dir, name)));
  t.deepEqual(more, []);
  t.not(found, '');
  return found;
}

for (const where of ['in a folder operation', 'while opening a log'] as const) {
  test(`after a crash ${where} during quarantine, the damaged log or its replacement can be opened`, async (t) => {
    const seen = new Set<string>();
    for (let calls = 0; ; calls += 1) {
      const data_dir = await folderOf(t);
      const in_folder_operation = where === 'in a folder operation';
      const budget = { openings: in_folder_operation ? Number.POSITIVE_INFINITY : calls + 1 };
      const crashing = directoryIn(
        data_dir,
        new CrashingFiles(in_folder_operation ? calls : Number.POSITIVE_INFINITY),
        budget,
      );
      await crashing.open();
      const killed = await crashing.quarantine(DAMAGE).then(
        () => false,
        () => true,
      );
      await crashing.close();
      const name = await damagedLogIn(t, data_dir);
      const directory = directoryIn(data_dir, new NodeFiles());
      const log = await directory.open();
      const { own } = readNodeRecords(log);
      seen.add(name === 'log' ? 'the damaged log' : 'the new log');
      if (name === 'log') {
        t.is(own, null);
        t.is(directory.quarantined, null);
        // The second quarantine must succeed despite any leftovers of the first.
        const other = await directory.quarantine(DAMAGE);
        like(t, readNodeRecords(other).own, {
          origin: 'damage',
          boot_count: 0,
          initial_members: null,
          member_id: null,
        });
      } else {
        like(t, own, { origin: 'damage', boot_count: 0, agreed_members: null, initial_members: null, member_id: null });
      }
      await directory.close();
      const [quarantined = ''] = await quarantinedIn(data_dir);
      t.deepEqual((await readdir(data_dir)).sort(), ['log', quarantined]);
      t.true(holdsItem(join(data_dir, quarantined)));
      t.is(directory.quarantined, join(data_dir, quarantined));
      if (!killed) break;
    }
    t.deepEqual([...seen].sort(), ['the damaged log', 'the new log']);
  });
}

test('discards a leftover replacement log', async (t) => {
  const data_dir = await folderOf(t);
  const directory = directoryIn(data_dir, new NodeFiles());
  await directory.open();
  const leftover = await openPortable({
    folder: join(data_dir, NEW_LOG_FOLDER),
    identity: IDENTITY,
    segment_bytes: 8192,
  });
  await append(leftover, { kind: RecordKind.entry, group: 0, instance: 1, body: [Buffer.from('left over')] });
  await leftover.close();
  const log = await directory.quarantine(DAMAGE);
  t.false(log.has(0, 1));
  await directory.close();
});

test('records the damage again if the replacement log was deleted', async (t) => {
  const data_dir = await folderOf(t);
  const directory = directoryIn(data_dir, new NodeFiles());
  await directory.open();
  await directory.quarantine(DAMAGE);
  await directory.close();
  rmSync(join(data_dir, 'log'), { recursive: true });
  like(t, readNodeRecords(await directory.open()).own, { origin: 'damage' });
  await directory.close();
});

test('does not quarantine a log that another process has locked', async (t) => {
  const data_dir = await folderOf(t);
  const holder = await openPortable({ folder: join(data_dir, 'log'), identity: IDENTITY, segment_bytes: 8192 });
  await t.throwsAsync(directoryIn(data_dir, new NodeFiles()).quarantine(DAMAGE), { code: 'LOG_LOCKED' });
  await holder.close();
  t.deepEqual(await readdir(data_dir), ['log']);
});

test('leaves the log in place if quarantine fails, and reports both errors', async (t) => {
  const data_dir = await folderOf(t);
  await writeFile(join(data_dir, NEW_LOG_FOLDER), 'in the way');
  await t.throwsAsync(directoryIn(data_dir, new NodeFiles()).quarantine(DAMAGE), {
    code: 'LOG_IO',
    message: /^the log is damaged \(damaged\), and cannot be quarantined: ENOTDIR/,
  });
  t.true(holdsItem(join(data_dir, 'log')));
});
