// A range read must merge nearby entries into one file read, without fetching too much of the data between them. The
// tests interleave the entries of several groups and count the file reads.
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { recordBytes } from '../../../src/ts/wal/format/format.js';
import { openPortable } from '../../../src/ts/wal/portable.js';
import { FailingFiles } from '../failing_files.js';
import { append, engines, entry, folderInMemory, identity, open, temporaryFolder } from '../fixture.js';

const ROUNDS = 40;
/** Mirrors the constant in entry_reader.ts. */
const READ_RATIO_MAX = 4;

interface Counted {
  readonly log: LogEngine;
  readonly files: FailingFiles;
}

/** Builds a log in which `groups` groups take turns appending entries of the same size. */
async function interleaved(t: ExecutionContext, groups: number, body_bytes: number): Promise<Counted> {
  const files = new FailingFiles();
  const folder = join(temporaryFolder(t), 'log');
  const log = await openPortable({ folder, identity, segment_bytes: 256 * 1024 }, { files });
  t.teardown(() => log.close());
  for (let instance = 1; instance <= ROUNDS; instance++) {
    const records = Array.from({ length: groups }, (_, group) => {
      return entry(group, instance, Buffer.alloc(body_bytes, `${group}/${instance};`));
    });
    await append(log, ...records);
  }
  files.reads = 0;
  files.read_bytes = 0;
  return { log, files };
}

for (const { groups, body_bytes } of [
  { groups: 100, body_bytes: 100 },
  { groups: 10, body_bytes: 1000 },
  { groups: 5, body_bytes: 300 },
]) {
  test(`bounds read amplification with ${groups} interleaved groups of ${body_bytes}-byte entries`, async (t) => {
    const { log, files } = await interleaved(t, groups, body_bytes);
    const entries = await log.readRange(3, 1, ROUNDS, 1e9);
    t.is(entries.length, ROUNDS);
    for (const { instance, body } of entries)
      t.deepEqual(body, new Uint8Array(Buffer.alloc(body_bytes, `3/${instance};`)));
    t.true(files.read_bytes <= READ_RATIO_MAX * ROUNDS * recordBytes(body_bytes), `${files.read_bytes} bytes`);
  });
}

test('merges the reads of a group that is interleaved with few others', async (t) => {
  const { log, files } = await interleaved(t, 3, 1000);
  t.is((await log.readRange(2, 1, ROUNDS, 1e9)).length, ROUNDS);
  t.is(files.reads, 1);
});

for (const engine of engines) {
  test(`${engine}: close waits for reads in flight`, async (t) => {
    const folder = join(folderInMemory(t), 'log');
    const log = await open(t, engine, folder, { segment_bytes: 32 * 1024 * 1024 });
    const body = Buffer.alloc(1024 * 1024, 'x');
    for (let instance = 1; instance <= 30; instance++) await append(log, entry(1, instance, body));
    let ended = 0;
    const reads = Array.from({ length: 6 }, async () => {
      const entries = await log.readRange(1, 1, 30, 1e9);
      ended++;
      return entries.length;
    });
    await log.close();
    t.is(ended, 6);
    t.deepEqual(
      await Promise.all(reads),
      Array.from({ length: 6 }, () => 30),
    );
  });
}
