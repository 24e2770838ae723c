// A log's marks file ("the marks") holds two checksummed copies of the list of segments and the durable position.
// Recovery uses it to detect missing files, and to distinguish damage from a write that a crash left unfinished. The
// tests modify the files of small logs and open them with both engines.
import { rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { checkSegmentHeader, segmentSeed } from '../../../src/ts/wal/format/format.js';
import { MARKS_NAME, OPENED_AT, readMarks, readSlots } from '../../../src/ts/wal/format/marks.js';
import { scanSegment } from '../../../src/ts/wal/format/segment_scan.js';
import { IS_SOAK } from '../../support/tiers.js';
import {
  append,
  type EngineName,
  engines,
  entriesOf,
  entry,
  filesOf,
  folderInMemory,
  identity,
  open,
  putFiles,
  state,
} from '../fixture.js';

const FIRST = '0000000001.seg';
/** Size of the segment in which every byte is flipped. The test's duration grows with its square. */
const FLIPPED_BYTES = IS_SOAK ? 64 * 1024 : 16 * 1024;

/** Returns the files of a cleanly closed log. */
async function closedLog(t: ExecutionContext, engine: EngineName, segment_bytes: number): Promise<Map<string, Buffer>> {
  const folder = join(folderInMemory(t), 'log');
  const log = await open(t, engine, folder, { segment_bytes });
  for (let instance = 1; instance <= 4; instance++) {
    await append(log, entry(1, instance, Buffer.alloc(1500, instance)), state(1, 0, String(instance)));
  }
  // `settled` waits for the log's pending writes and background maintenance.
  await log.settled();
  await log.close();
  return filesOf(folder);
}

for (const engine of engines) {
  test(`${engine}: reports damage in the last record of a closed log as corruption`, async (t) => {
    const files = await closedLog(t, engine, 64 * 1024);
    const bytes = files.get(FIRST) ?? Buffer.alloc(0);
    const end = bytes.findLastIndex((byte) => byte !== 0);
    // The last body, the last header, and the padding before it.
    for (const at of [end, end - 40, end - 42]) {
      const damaged = Buffer.from(bytes);
      damaged[at] = (damaged[at] ?? 0) ^ 4;
      const folder = putFiles(join(folderInMemory(t), 'log'), new Map([...files, [FIRST, damaged]]));
      for (let opening = 1; opening <= 2; opening++) {
        const log = await open(t, engine, folder);
        t.is(log.recovery.torn_bytes, 0);
        t.is(log.recovery.corrupt.length, 1, `byte ${at}, opening ${opening}`);
        t.is((await entriesOf(log, 1)).length, 4 + (opening - 1));
        await append(log, entry(1, 4 + opening, 'resumed'));
        await log.close();
      }
    }
  });

  test(`${engine}: updates the marks soon after an append, without a close`, async (t) => {
    const folder = join(folderInMemory(t), 'log');
    const log = await open(t, engine, folder);
    await append(log, entry(1, 1, 'x'.repeat(1000)));
    const position = 4096 + 1040;
    let offset = 0;
    // Count polls rather than time, because a concurrent test may block the process for long.
    for (let poll = 0; offset !== position && poll < 500; poll++) {
      await new Promise((resolve) => setTimeout(resolve, 20));
      offset = readMarks(filesOf(folder).get(MARKS_NAME) ?? Buffer.alloc(0), identity).record?.durable.offset ?? 0;
    }
    t.is(offset, position);
    await log.close();
  });

  test(`${engine}: reports a missing segment at every open`, async (t) => {
    const files = await closedLog(t, engine, 8192);
    t.true(files.size >= 3);
    for (const gone of [...files.keys()].filter((name) => name.endsWith('.seg'))) {
      const folder = putFiles(join(folderInMemory(t), 'log'), files);
      rmSync(join(folder, gone));
      for (let opening = 1; opening <= 2; opening++) {
        const log = await open(t, engine, folder, { segment_bytes: 8192 });
        const lost = { segment: Number(gone.slice(0, 10)), offset: 0, group: null, instance: null };
        t.deepEqual(log.recovery.corrupt, [lost], `${gone}, opening ${opening}`);
        await append(log, entry(2, opening, 'resumed'));
        await log.close();
      }
    }
  });

  test(`${engine}: reports a truncated newest segment`, async (t) => {
    const files = await closedLog(t, engine, 64 * 1024);
    const folder = putFiles(join(folderInMemory(t), 'log'), files);
    truncateSync(join(folder, FIRST), 4096 + 2000);
    const log = await open(t, engine, folder);
    t.is(log.recovery.torn_bytes, 0);
    t.true(log.recovery.corrupt.length > 0);
    await append(log, entry(1, 9, 'resumed'));
    await log.close();
  });

  test(`${engine}: reports missing marks at every open`, async (t) => {
    const files = await closedLog(t, engine, 8192);
    for (const marks of [null, Buffer.alloc(0), Buffer.alloc(131_072)]) {
      const folder = putFiles(
        join(folderInMemory(t), 'log'),
        new Map([...files, [MARKS_NAME, marks ?? Buffer.alloc(0)]]),
      );
      if (marks === null) rmSync(join(folder, MARKS_NAME));
      for (let opening = 1; opening <= 2; opening++) {
        const log = await open(t, engine, folder, { segment_bytes: 8192 });
        t.deepEqual(log.recovery.corrupt, [{ segment: 0, offset: 0, group: null, instance: null }]);
        t.is((await entriesOf(log, 1)).length, 4);
        await log.close();
      }
    }
  });

  test(`${engine}: reports one damaged copy of the marks and uses the other`, async (t) => {
    const files = await closedLog(t, engine, 8192);
    const marks = files.get(MARKS_NAME) ?? Buffer.alloc(0);
    for (const slot of [0, 65_536]) {
      const damaged = Buffer.from(marks);
      damaged[slot + 42] = (damaged[slot + 42] ?? 0) ^ 1;
      const folder = putFiles(join(folderInMemory(t), 'log'), new Map([...files, [MARKS_NAME, damaged]]));
      const log = await open(t, engine, folder, { segment_bytes: 8192 });
      t.is(log.recovery.damaged_marks, 1);
      t.deepEqual(log.recovery.corrupt, []);
      await log.close();
      const again = await open(t, engine, folder, { segment_bytes: 8192 });
      t.is(again.recovery.damaged_marks, 0, 'both copies were rewritten');
      await again.close();
    }
  });

  test(`${engine}: does not report a torn first write of the marks after a clean close`, async (t) => {
    const files = await closedLog(t, engine, 8192);
    const closed = files.get(MARKS_NAME) ?? Buffer.alloc(0);
    const folder = putFiles(join(folderInMemory(t), 'log'), files);
    const log = await open(t, engine, folder, { segment_bytes: 8192 });
    const opened = filesOf(folder).get(MARKS_NAME) ?? Buffer.alloc(0);
    await log.close();
    // Build a file with a torn new copy and the "opened" stamp, which records that the log was reopened after the clean
    // close.
    const torn = Buffer.from(closed);
    opened.copy(torn, OPENED_AT, OPENED_AT, OPENED_AT + 512);
    const other = readSlots(opened).findIndex((slot) => slot?.copy.clean === false);
    torn.fill(0xee, other * 65_536 + 40, other * 65_536 + 60);
    const crashed = putFiles(join(folderInMemory(t), 'log'), new Map([...files, [MARKS_NAME, torn]]));
    const again = await open(t, engine, crashed, { segment_bytes: 8192 });
    t.is(again.recovery.damaged_marks, 0);
    t.deepEqual(again.recovery.corrupt, []);
    t.is((await entriesOf(again, 1)).length, 4);
    await again.close();
    // The stamp stays in the file, but a copy that is damaged after the next clean close must still be reported.
    const marks = filesOf(crashed).get(MARKS_NAME) ?? Buffer.alloc(0);
    marks[42] = (marks[42] ?? 0) ^ 1;
    const damaged = putFiles(join(folderInMemory(t), 'log'), new Map([...filesOf(crashed), [MARKS_NAME, marks]]));
    t.is((await open(t, engine, damaged, { segment_bytes: 8192 })).recovery.damaged_marks, 1);
  });

  test(`${engine}: deletes a segment file whose removal was interrupted by a crash`, async (t) => {
    const folder = join(folderInMemory(t), 'log');
    const log = await open(t, engine, folder, { segment_bytes: 8192 });
    for (let instance = 1; instance <= 8; instance++) await append(log, entry(1, instance, Buffer.alloc(1500)));
    const first = filesOf(folder).get(FIRST) ?? Buffer.alloc(0);
    log.truncate(1, 7);
    await log.settled();
    t.false(filesOf(folder).has(FIRST));
    await log.close();
    // Put the file back, as if its removal had not reached the disk.
    const resurrected = putFiles(join(folderInMemory(t), 'log'), new Map([...filesOf(folder), [FIRST, first]]));
    const again = await open(t, engine, resurrected, { segment_bytes: 8192 });
    t.deepEqual(again.recovery.corrupt, []);
    t.false(again.has(1, 1));
    t.false(filesOf(resurrected).has(FIRST));
    await again.close();
  });
}

test('the scan detects a flip in any byte of a segment and loses at most two records', async (t) => {
  t.timeout(300_000);
  const folder = join(folderInMemory(t), 'log');
  const log = await open(t, 'portable', folder, { segment_bytes: FLIPPED_BYTES });
  let instance = 0;
  while (log.stats().segments === 1) {
    instance++;
    const records = [
      entry(1, instance, Buffer.alloc((instance * 97) % 900, instance)),
      state(1, instance % 3, 'state'),
    ];
    await append(log, ...records.slice(0, 1 + (instance % 2)));
  }
  await log.close();
  const bytes = filesOf(folder).get(FIRST) ?? Buffer.alloc(0);
  t.is(bytes.length, FLIPPED_BYTES);
  const seed = segmentSeed(identity, 1);
  const read = (durable_end: number): { offsets: Set<number>; damaged: number; end: number; found: boolean } => {
    const offsets = new Set<number>();
    let damaged = 0;
    const scan = scanSegment(bytes, 1, seed, durable_end, (record) => {
      offsets.add(record.offset);
      if (record.damaged) damaged++;
    });
    const found = checkSegmentHeader(bytes, identity, 1) === null || scan.corrupt.length > 0 || scan.torn_bytes > 0;
    return { offsets, damaged, end: scan.end, found };
  };
  const whole = read(Number.POSITIVE_INFINITY);
  t.false(whole.found);
  const end = whole.end;
  let worst_loss = 0;
  for (let at = 0; at < end; at++) {
    bytes[at] = (bytes[at] ?? 0) ^ (1 << (at % 8));
    // Scan it as a sealed segment, and as the newest segment with marks that cover it.
    for (const durable_end of [Number.POSITIVE_INFINITY, end]) {
      const { offsets, damaged, found } = read(durable_end);
      if (!found) t.fail(`byte ${at} is not found`);
      worst_loss = Math.max(worst_loss, whole.offsets.size - offsets.size + damaged);
    }
    bytes[at] = (bytes[at] ?? 0) ^ (1 << (at % 8));
  }
  t.true(worst_loss <= 2, 'the record itself, and the next one that links to it');
  t.true(FLIPPED_BYTES - end < 1024, 'few unused bytes follow the seal');
});

test('detects a flip of any used bit of the marks', async (t) => {
  const files = await closedLog(t, 'portable', 8192);
  const bytes = files.get(MARKS_NAME) ?? Buffer.alloc(0);
  const { record } = readMarks(bytes, identity);
  const used = 56 + 4 * (record?.segments.length ?? 0) + 4;
  for (const slot of [0, 65_536]) {
    for (let at = slot; at < slot + used; at++) {
      for (let bit = 0; bit < 8; bit++) {
        bytes[at] = (bytes[at] ?? 0) ^ (1 << bit);
        const found = readMarks(bytes, identity);
        t.is(found.damaged, 1, `byte ${at}, bit ${bit}`);
        t.deepEqual({ ...found.record, sequence: 0 }, { ...record, sequence: 0 });
        bytes[at] = (bytes[at] ?? 0) ^ (1 << bit);
      }
    }
  }
});
