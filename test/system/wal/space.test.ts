// A full disk must fail only the preparation of new segments, never a write of records. The portable engine runs on
// files that refuse creation, and both engines run on a small tmpfs if one can be mounted. A "sealed log" is one whose
// newest segment is full and has no successor.
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, unlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { isLackOfSpace } from '../../../src/ts/wal/files.js';
import { NodeFiles } from '../../../src/ts/wal/node_files.js';
import { openPortable } from '../../../src/ts/wal/portable.js';
import { VirtualClock } from '../../support/virtual_clock.js';
import { FailingFiles } from '../../wal/failing_files.js';
import { append, engines, entry, identity, open, state, temporaryFolder, text } from '../../wal/fixture.js';

interface FullLog {
  readonly log: LogEngine;
  readonly files: FailingFiles;
  readonly timers: VirtualClock;
  /** Number of entries in group 1, starting at instance 1. */
  readonly entries: number;
}

/** Fills a log until it reports `low_on_space`. Its newest segment still has some capacity. */
async function fullLog(t: ExecutionContext): Promise<FullLog> {
  const files = new FailingFiles();
  const timers = new VirtualClock();
  const folder = join(temporaryFolder(t), 'log');
  const log = await openPortable(
    { folder, identity, segment_bytes: 8192 },
    { files, later: timers.after.bind(timers) },
  );
  t.teardown(() => log.close());
  // `settled` waits for the log's pending writes and background maintenance.
  await log.settled();
  t.false(log.low_on_space);
  files.setFull(true);
  let entries = 0;
  while (!log.low_on_space) {
    await append(log, entry(1, ++entries, Buffer.alloc(1000, entries)));
    await log.settled();
  }
  return { log, files, timers, entries };
}

/** Appends an entry. Returns false on LOG_FULL. */
async function appended(log: LogEngine, instance: number): Promise<boolean> {
  try {
    await append(log, entry(1, instance, Buffer.alloc(1000, instance)));
    return true;
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'LOG_FULL') return false;
    throw error;
  }
}

test('does not create a file that would not fit on the disk', async (t) => {
  const files = new NodeFiles();
  const folder = temporaryFolder(t);
  const path = join(folder, 'large');
  const error = await t.throwsAsync(files.create(path, Number.MAX_SAFE_INTEGER));
  t.true(isLackOfSpace(error));
  t.deepEqual(readdirSync(folder), []);
  await (await files.create(path, 1)).close();
});

test('accepts appends that fit into the newest segment, and refuses others with LOG_FULL', async (t) => {
  const { log, entries } = await fullLog(t);
  let last = entries;
  while (await appended(log, last + 1)) last++;
  t.true(last - entries >= 2, 'the newest segment serves as a reserve');
  t.throws(() => log.append([entry(1, last + 1, Buffer.alloc(1000))], () => t.fail()), {
    code: 'LOG_FULL',
    message: /no space for another/,
  });
  await append(log, state(1, 0, 'a promise still fits'));
  t.is(text(log.state(1, 0)), 'a promise still fits');
  t.is((await log.readRange(1, 1, 1e6, 1e9)).length, last);
});

test('accepts appends again when space returns', async (t) => {
  const { log, files, timers, entries } = await fullLog(t);
  timers.fireAll();
  await log.settled();
  t.true(log.low_on_space, 'the retry fails too');
  files.setFull(false);
  timers.fireAll();
  await log.settled();
  t.false(log.low_on_space);
  for (let instance = entries + 1; instance <= entries + 20; instance++) {
    await append(log, entry(1, instance, Buffer.alloc(1000)));
    await log.settled();
  }
});

test('keeps reporting low space while it retries', async (t) => {
  const { log, files, timers } = await fullLog(t);
  const seen: boolean[] = [];
  files.onCreate = () => seen.push(log.low_on_space);
  timers.fireAll();
  await log.settled();
  t.deepEqual(seen, [true]);
});

test('truncation frees space on a full disk by recycling dead segments', async (t) => {
  const { log, entries } = await fullLog(t);
  log.truncate(1, entries);
  await log.settled();
  t.false(log.low_on_space);
  // A queue that drains as fast as it fills needs no new file.
  for (let instance = entries + 1; instance <= entries + 50; instance++) {
    await append(log, entry(1, instance, Buffer.alloc(1000, instance)));
    log.truncate(1, instance - 2);
    await log.settled();
  }
  t.deepEqual(await log.read(1, entries + 50), new Uint8Array(1000).fill(entries + 50));
});

test('close fails the appends that are waiting for disk space', async (t) => {
  const files = new FailingFiles();
  const folder = join(temporaryFolder(t), 'log');
  const log = await openPortable({ folder, identity, segment_bytes: 8192 }, { files, later: () => () => undefined });
  files.setFull(true);
  // Append in one turn, before the log can find out that there is no space for a third segment.
  const outcomes: string[] = [];
  for (let instance = 1; instance <= 12; instance++) {
    log.append([entry(1, instance, Buffer.alloc(1000, instance))], (error) =>
      outcomes.push(error?.message ?? 'durable'),
    );
  }
  await log.settled();
  await log.close();
  t.is(outcomes.length, 12);
  const durable = outcomes.filter((outcome) => outcome === 'durable').length;
  t.true(durable >= 3 && durable < 12);
  t.regex(outcomes.at(-1) ?? '', /before there was space/);
  const again = await openPortable({ folder, identity, segment_bytes: 8192 });
  t.teardown(() => again.close());
  t.deepEqual(again.recovery.corrupt, []);
  t.is((await again.readRange(1, 1, 100, 1e9)).length, durable);
});

/** Overfills the log in one turn and closes it, which leaves its newest segment sealed. Returns the durable count. */
async function fillAndClose(log: LogEngine, appends: number): Promise<number> {
  let durable = 0;
  for (let instance = 1; instance <= appends; instance++) {
    log.append([entry(1, instance, Buffer.alloc(1000, instance))], (error) => {
      if (error === null) durable++;
    });
  }
  await log.settled();
  await log.close();
  return durable;
}

test('opens a sealed log on a full disk, and resumes when there is space', async (t) => {
  const files = new FailingFiles();
  const timers = new VirtualClock();
  const folder = join(temporaryFolder(t), 'log');
  const options = { folder, identity, segment_bytes: 8192 };
  const first = await openPortable(options, { files, later: timers.after.bind(timers) });
  await first.settled();
  files.setFull(true);
  const durable = await fillAndClose(first, 12);
  t.true(durable >= 6 && durable < 12);
  // Open twice, to check that the marks file (the list of segments) written by the first open is valid for the second.
  for (let opening = 1; opening <= 2; opening++) {
    const log = await openPortable(options, { files, later: timers.after.bind(timers) });
    t.true(log.low_on_space);
    t.deepEqual(log.recovery.corrupt, []);
    t.is((await log.readRange(1, 1, 100, 1e9)).length, durable);
    t.throws(() => log.append([state(1, 0, 'a promise')], () => t.fail()), { code: 'LOG_FULL' });
    await log.close();
  }
  const log = await openPortable(options, { files, later: timers.after.bind(timers) });
  t.teardown(() => log.close());
  files.setFull(false);
  timers.fireAll();
  await log.settled();
  t.false(log.low_on_space);
  await append(log, entry(1, durable + 1, Buffer.alloc(1000, durable + 1)));
  await log.settled();
  await log.close();
  const again = await openPortable(options);
  t.teardown(() => again.close());
  t.deepEqual(again.recovery.corrupt, []);
  t.is((await again.readRange(1, 1, 100, 1e9)).length, durable + 1);
});

test('needs space to open a sealed log whose newest segment is missing', async (t) => {
  const files = new FailingFiles();
  const folder = join(temporaryFolder(t), 'log');
  const options = { folder, identity, segment_bytes: 8192 };
  const first = await openPortable(options, { files, later: () => () => undefined });
  await first.settled();
  files.setFull(true);
  await fillAndClose(first, 12);
  await (await openPortable(options, { files })).close();
  // The marks file still lists the deleted segment, so its id must not be reused and the log has to create a new
  // segment.
  const newest = readdirSync(folder)
    .filter((name) => name.endsWith('.seg'))
    .sort();
  unlinkSync(join(folder, newest.at(-1) ?? ''));
  await t.throwsAsync(openPortable(options, { files }), { code: 'LOG_IO', message: /ENOSPC/ });
});

function canMount(): boolean {
  const probe = 'mount -t tmpfs tmpfs "$0" && umount "$0"';
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-mount-'));
  const { status } = spawnSync('sh', ['-c', probe, folder]);
  rmSync(folder, { recursive: true });
  return status === 0;
}

const mountTest = canMount() ? test : test.skip;

/** Mounts a tmpfs of this size. */
function mountSmall(t: ExecutionContext, bytes: number): string {
  const folder = temporaryFolder(t);
  const { status } = spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${bytes}`, 'tmpfs', folder]);
  t.is(status, 0);
  t.teardown(() => {
    spawnSync('umount', ['--lazy', folder]);
  });
  return folder;
}

/** Fills the remaining space of the file system. */
function fillUp(path: string): void {
  try {
    writeFileSync(path, Buffer.alloc(1024 * 1024));
  } catch {
    // The write is expected to fail once the file system is full.
  }
}

for (const engine of engines) {
  mountTest(`${engine}: opens a sealed log on a full file system, and recovers by truncation`, async (t) => {
    const mount = mountSmall(t, 1024 * 1024);
    const folder = join(mount, 'log');
    const ballast = join(mount, 'ballast');
    const first = await open(t, engine, folder, { segment_bytes: 64 * 1024 });
    await first.settled();
    fillUp(ballast);
    const durable = await fillAndClose(first, 300);
    t.true(durable > 100 && durable < 300);
    const log = await open(t, engine, folder, { segment_bytes: 64 * 1024 });
    t.true(log.low_on_space);
    t.deepEqual(log.recovery.corrupt, []);
    t.is((await log.readRange(1, 1, 1000, 1e9)).length, durable);
    t.throws(() => log.append([state(1, 0, 'a promise')], () => t.fail()), { code: 'LOG_FULL' });
    // Truncation frees the older segments for reuse.
    log.truncate(1, durable);
    await log.settled();
    t.false(log.low_on_space);
    for (let instance = durable + 1; instance <= durable + 300; instance++) {
      await append(log, entry(1, instance, Buffer.alloc(1000, instance)));
      log.truncate(1, instance - 2);
      await log.settled();
    }
    await log.close();
    const again = await open(t, engine, folder, { segment_bytes: 64 * 1024 });
    t.deepEqual(again.recovery.corrupt, []);
    t.deepEqual(await again.read(1, durable + 300), new Uint8Array(1000).fill((durable + 300) % 256));
  });

  mountTest(`${engine}: loses nothing on a full file system, and recovers by truncation`, async (t) => {
    const mount = mountSmall(t, 1024 * 1024);
    const log = await open(t, engine, join(mount, 'log'), { segment_bytes: 64 * 1024 });
    await log.settled();
    const ballast = join(mount, 'ballast');
    let last = 0;
    while (await appended(log, last + 1)) {
      last++;
      await log.settled();
    }
    t.true(log.low_on_space);
    t.true(last > 100);
    // Another program takes the remaining space.
    fillUp(ballast);
    log.truncate(1, last);
    await log.settled();
    t.false(log.low_on_space);
    for (let instance = last + 1; instance <= last + 300; instance++) {
      await append(log, entry(1, instance, Buffer.alloc(1000, instance)));
      log.truncate(1, instance - 2);
      await log.settled();
    }
    rmSync(ballast);
    await log.close();
    const again = await open(t, engine, join(mount, 'log'), { segment_bytes: 64 * 1024 });
    t.deepEqual(again.recovery.corrupt, []);
    t.deepEqual(await again.read(1, last + 300), new Uint8Array(1000).fill((last + 300) % 256));
  });
}
