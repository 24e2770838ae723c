import test from 'ava';
import { recordBytes } from '../../src/ts/wal/format/format.js';
import { append, engines, entry, folderInMemory, open, text } from './fixture.js';

const MIB = 1024 * 1024;

for (const engine of engines) {
  test(`${engine}: reads a part of a body, and nothing outside it`, async (t) => {
    const log = await open(t, engine, folderInMemory(t), { segment_bytes: 4 * MIB });
    await append(log, entry(1, 1, 'abcdef'), entry(1, 3, `${'x'.repeat(2 * MIB)}end`));
    t.is(text(await log.readPart(1, 1, 2, 4)), 'cdef');
    t.is(text(await log.readPart(1, 1, 6, 0)), '');
    t.is(text(await log.readPart(1, 3, 1, 2 * MIB + 2)), `${'x'.repeat(2 * MIB - 1)}end`);
    t.is(await log.readPart(1, 1, 2, 5), null);
    t.is(await log.readPart(1, 2, 0, 1), null);
    t.is(await log.readPart(2, 1, 0, 1), null);
  });

  test(`${engine}: tail_bytes is exactly what fits into the newest segment`, async (t) => {
    const log = await open(t, engine, folderInMemory(t));
    await append(log, entry(1, 1, 'first'));
    await append(log, entry(1, 2, new Uint8Array(log.tail_bytes - recordBytes(0))));
    t.deepEqual([log.tail_bytes, log.stats().segments], [0, 1]);
    await append(log, entry(1, 3, ''));
    t.is(log.stats().segments, 2);
  });
}
