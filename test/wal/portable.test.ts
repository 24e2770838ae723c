// Tests that need injected files, which only the portable engine accepts: failing operations, and their order. A
// poisoned log refuses all appends. The spare is the prepared next segment, and "the marks" are the marks file, which
// lists the segments and records how far the log is durable.
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import type { LogEngine } from '../../src/ts/wal/engine.js';
import { openPortable } from '../../src/ts/wal/portable.js';
import { like } from '../support/like.js';
import { type Call, FailingFiles } from './failing_files.js';
import { append, entriesOf, entry, identity, state, temporaryFolder, text } from './fixture.js';
import { VolatileFiles } from './volatile_files.js';

function openOn(files: FailingFiles, folder: string): Promise<LogEngine> {
  return openPortable({ folder, identity, segment_bytes: 8192 }, { files });
}

/** Fills several segments and truncates, which causes every kind of call. Adds acknowledged instances to `durable`. */
async function work(log: LogEngine, durable: Set<number>, onFailure: (error: unknown) => void): Promise<void> {
  for (let instance = 1; instance <= 8; instance++) {
    const records = [entry(1, instance, `${instance}`.repeat(1800)), state(2, 0, String(instance))];
    await append(log, ...records).then(() => durable.add(instance), onFailure);
    if (instance === 5) log.truncate(1, 3);
  }
}

const kinds: readonly [Call, number][] = [
  ['write', 30],
  ['sync', 30],
  ['create', 6],
  ['rename', 8],
  ['syncFolder', 8],
];
for (const [call, count] of kinds) {
  test(`a failed ${call} poisons the log permanently and loses no acknowledged append`, async (t) => {
    for (let after = 0; after < count; after++) {
      const folder = join(temporaryFolder(t), 'log');
      const files = new FailingFiles();
      const log = await openOn(files, folder);
      files.failOn(call, after);
      const durable = new Set<number>();
      const failures: unknown[] = [];
      await work(log, durable, (error) => failures.push(error));
      if (failures.length > 0) {
        t.is(new Set(failures).size, 1, 'all appends get the same error');
        // Let the current maintenance step finish.
        await log.settled();
        const calls = files.calls.length;
        await t.throwsAsync(append(log, entry(1, 100, 'late')), { code: 'LOG_POISONED', message: /EIO/ });
        for (const instance of durable) if (instance >= 3) t.is((await log.read(1, instance))?.length, 1800);
        await log.close();
        t.is(files.calls.length, calls, 'nothing is written after a failure');
      } else {
        // The failure may hit the close itself.
        await log.close().catch((error: unknown) => like(t, error, { code: 'LOG_IO' }));
      }
      t.is(files.open_files, 0);
      await checkSurvivors(t, folder, durable);
    }
  });
}

for (const [step, after] of [
  ['fill', 0],
  ['header', 1],
] as const) {
  test(`a failed sync of a spare's ${step} poisons the log before the spare is deleted`, async (t) => {
    const files = new FailingFiles();
    const log = await openOn(files, join(temporaryFolder(t), 'log'));
    await log.settled();
    const unlink = files.unlink.bind(files);
    const late = new Promise<unknown>((resolve) => {
      files.unlink = async (path) => {
        resolve(await append(log, entry(1, 100, 'late')).catch((error) => error));
        await unlink(path);
      };
    });
    // The second entry starts a new segment, so the log prepares another spare. Appends must not use up the failure.
    const create = files.create.bind(files);
    let appended = Promise.resolve();
    files.create = async (path, bytes) => {
      await appended;
      files.failOn('sync', after);
      return create(path, bytes);
    };
    await append(log, entry(1, 1, 'a'.repeat(3000)));
    appended = append(log, entry(1, 2, 'b'.repeat(3000)));
    like(t, await late, { code: 'LOG_POISONED' });
    await log.close();
  });
}

async function checkSurvivors(t: ExecutionContext, folder: string, durable: Set<number>): Promise<void> {
  const log = await openOn(new FailingFiles(), folder);
  t.deepEqual(log.recovery.corrupt, []);
  for (const instance of durable)
    if (instance >= 3) t.is(text(await log.read(1, instance)), `${instance}`.repeat(1800));
  t.true(Number(text(log.state(2, 0)) ?? 0) >= Math.max(0, ...durable));
  await log.close();
}

test('a failure while opening is LOG_IO and leaves no file open or locked', async (t) => {
  const folder = join(temporaryFolder(t), 'log');
  const calls: readonly [Call, number][] = [
    ['create', 0],
    ['write', 0],
    ['rename', 0],
    ['syncFolder', 0],
    ['sync', 0],
  ];
  for (const [call, after] of calls) {
    const files = new FailingFiles();
    files.failOn(call, after);
    await t.throwsAsync(openOn(files, join(temporaryFolder(t), 'log')), { code: 'LOG_IO', message: /EIO/ });
    t.is(files.open_files, 0, call);
  }
  const log = await openOn(new FailingFiles(), folder);
  await append(log, entry(1, 1, 'fine'));
  await log.close();
  for (const call of ['sync', 'syncFolder'] as const) {
    const files = new FailingFiles();
    files.failOn(call);
    await t.throwsAsync(openOn(files, folder), { code: 'LOG_IO' });
    t.is(files.open_files, 0, call);
  }
  const again = await openOn(new FailingFiles(), folder);
  t.deepEqual(await entriesOf(again, 1), [[1, 'fine']]);
  await again.close();
});

test('syncs a segment before renaming it, and syncs the rename before writing to it', async (t) => {
  const files = new FailingFiles();
  const log = await openOn(files, join(temporaryFolder(t), 'log'));
  const make = ['create', 'write', 'sync', 'write', 'sync'];
  const marks = ['create', 'write', 'write', 'sync', 'rename', 'syncFolder'];
  t.deepEqual(files.calls.slice(0, 15), [...marks, ...make, 'rename', 'syncFolder', 'write', 'sync']);
  await log.settled();
  t.deepEqual(files.calls.slice(15), make, 'the spare');
  files.calls.length = 0;
  await append(log, entry(1, 1, 'one'));
  t.deepEqual(files.calls, ['write', 'sync']);
  await append(log, entry(1, 2, 'x'.repeat(3980)));
  await log.settled();
  const next = files.calls.slice(2);
  t.deepEqual(next.slice(0, 5), ['write', 'sync', 'rename', 'syncFolder', 'write'], 'the seal, the name, the record');
  t.true(next.slice(5).includes('create'), 'and another spare');
  await log.close();
});

test('recovery syncs the data that it found before returning it', async (t) => {
  const folder = join(temporaryFolder(t), 'log');
  const log = await openOn(new FailingFiles(), folder);
  await append(log, entry(1, 1, 'one'));
  await log.settled();
  await log.close();
  const files = new FailingFiles();
  const again = await openOn(files, folder);
  const marks = ['write', 'sync'];
  const spare = ['write', 'sync'];
  // The extra write to the marks is the "opened" stamp, which records that the log was reopened after a clean close.
  const expected = [...marks, 'syncFolder', 'sync', ...spare, ...marks, ...marks];
  t.deepEqual(files.calls, expected, 'the marks and the spare are rewritten');
  await again.close();
});

test('syncs each of a series of sequential appends', async (t) => {
  const log = await openOn(new FailingFiles(), join(temporaryFolder(t), 'log'));
  for (let instance = 1; instance <= 50; instance++) await append(log, entry(1, instance, 'one at a time'));
  t.is(log.stats().syncs, 50);
  await log.close();
});

test('rotates segments on a disk whose operations complete immediately', async (t) => {
  const files = new VolatileFiles();
  const log = await openPortable({ folder: 'log', identity, segment_bytes: 16 * 1024 }, { files });
  for (let instance = 1; instance <= 100; instance++) {
    await append(log, entry(1, instance, Buffer.alloc(5_000)));
    log.truncate(1, instance);
  }
  await log.settled();
  t.is((await log.read(1, 100))?.length, 5_000);
  await log.close();
});
