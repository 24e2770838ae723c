// With `sync: false`, the durable position in the log's marks file must not include unsynced appends. Otherwise
// recovery would report their loss in a power cut as damage.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { MARKS_NAME, type MarksRecord, readMarks } from '../../src/ts/wal/format/marks.js';
import { openPortable } from '../../src/ts/wal/portable.js';
import { VirtualClock } from '../support/virtual_clock.js';
import { untilFound } from '../support/waiting.js';
import { append, engines, entriesOf, entry, folderInMemory, identity, open, state, text } from './fixture.js';
import { VolatileFiles } from './volatile_files.js';

const SEGMENT_BYTES = 8192;

function marksIn(folder: string): MarksRecord | null {
  return readMarks(readFileSync(join(folder, MARKS_NAME)), identity).record;
}

for (const engine of engines) {
  test(`${engine}: the durable position in the marks file includes only synced records`, async (t) => {
    const folder = join(folderInMemory(t), 'log');
    const log = await open(t, engine, folder, { segment_bytes: SEGMENT_BYTES, sync: false });
    await append(log, entry(1, 1, Buffer.alloc(1000)));
    // `settled` waits for the log's pending writes and background maintenance.
    await log.settled();
    t.deepEqual(marksIn(folder)?.durable, { segment: 1, offset: 4096 });
    // A segment is synced when the next one is started.
    for (let instance = 2; instance <= 4; instance++) await append(log, entry(1, instance, Buffer.alloc(1000)));
    const marked = await untilFound('the durable position has advanced', () =>
      [marksIn(folder)?.durable].find((durable) => durable?.offset !== 4096),
    );
    t.deepEqual(marked, { segment: 1, offset: 4096 + 3 * 1040 + 40 });
    await log.close();
    t.deepEqual(marksIn(folder)?.durable, { segment: 2, offset: 4096 + 1040 });
  });
}

test('a power cut loses only unsynced records of the newest segment and reports no damage', async (t) => {
  const files = new VolatileFiles();
  const timers = new VirtualClock();
  const options = { folder: '/log', identity, segment_bytes: SEGMENT_BYTES };
  const log = await openPortable({ ...options, sync: false }, { files, later: timers.after.bind(timers) });
  for (let instance = 1; instance <= 8; instance++) {
    await append(log, entry(1, instance, Buffer.alloc(1000, `${instance};`)), state(1, 0, String(instance)));
    timers.fireAll();
    await log.settled();
  }
  const left = await openPortable(options, { files: files.copy('synced') });
  t.deepEqual(left.recovery.corrupt, []);
  t.is((await entriesOf(left, 1)).length, 6);
  t.is(text(left.state(1, 0)), '6');
  // Segments are removed only after the records that supersede theirs are synced.
  log.truncate(1, 8);
  await log.settled();
  const moved = await openPortable(options, { files: files.copy('synced') });
  t.deepEqual(moved.recovery.corrupt, []);
  t.is(text(moved.state(1, 0)), '8');
  await log.close();
  const closed = await openPortable(options, { files: files.copy('synced') });
  t.deepEqual(closed.recovery.corrupt, []);
  t.is(closed.recovery.torn_bytes, 0);
  // Truncation is not durable, so both entries of the newest segment are present.
  t.is((await entriesOf(closed, 1)).length, 2);
  for (const each of [left, moved, closed]) await each.close();
});
