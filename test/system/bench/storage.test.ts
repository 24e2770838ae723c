/** Tests the helpers of the storage benchmark. long/storage.test.ts runs it. */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { atLeast, atMost } from '../../../bench/common/output.js';
import { makeAddBodies, TOPIC_ID } from '../../../bench/storage/add_bodies.js';
import { checkerOf } from '../../../bench/storage/checker.js';
import { GrowingFiles } from '../../../bench/storage/growing_files.js';
import { median, medianRatio, medians } from '../../../bench/storage/medians.js';
import { openPortable } from '../../../src/ts/wal/portable.js';
import { append, engines, entry, identity, temporaryFolder } from '../../wal/fixture.js';

const SEGMENT_BYTES = 64 * 1024;

test('a segment file that is not preallocated is only as large as its records, which can be read back', async (t) => {
  const folder = temporaryFolder(t);
  const options = { folder, identity, segment_bytes: SEGMENT_BYTES };
  const log = await openPortable(options, { files: new GrowingFiles() });
  t.teardown(() => log.close());
  const sizes = (): number[] =>
    readdirSync(folder)
      .filter((name) => name.includes('.seg'))
      .sort()
      .map((name) => statSync(join(folder, name)).size);
  const body = Buffer.alloc(8 * 1024 - 40);
  await append(log, entry(1, 1, body));
  // `settled` waits for the log's pending writes and background maintenance.
  await log.settled();
  t.deepEqual(sizes(), [4096 + 8 * 1024, 4096]);
  // The log keeps a segment that truncation has freed as a spare file, which must be emptied before it is reused.
  for (let instance = 2; instance <= 40; instance++) {
    await append(log, entry(1, instance, body));
    log.truncate(1, instance);
    await log.settled();
  }
  t.is(sizes().at(-1), 4096);
  t.deepEqual(await log.read(1, 40), new Uint8Array(body));
});

test('every engine finds the items of a generated Add body', (t) => {
  for (const engine of engines) {
    const [body, other] = makeAddBodies(2, 50, 100);
    const scanned = checkerOf(engine)(body ?? new Uint8Array(), TOPIC_ID);
    t.is(scanned.items, 50);
    t.is(scanned.foreign_items, 0);
    t.true(scanned.item_bytes > 50 * 100);
    t.is(checkerOf(engine)(other ?? new Uint8Array(), TOPIC_ID + 1).foreign_items, 50);
  }
});

test('computes medians and median ratios', (t) => {
  t.is(median([3, 1, 2]), 2);
  t.is(median([4, 1, 2, 3]), 2.5);
  t.is(median([]), Number.NaN);
  t.deepEqual(medians([{ rate: 1 }, { rate: 5 }, { rate: 2 }], ['rate']), { rate: 2 });
  // The machine was twice as fast in the second round, which leaves the ratio unchanged.
  t.is(medianRatio([10, 20, 30], [5, 10, 10]), 2);
});

test('a target is met only if all values meet it', (t) => {
  const values = [
    { where: 'a', value: 2 },
    { where: 'b', value: 1 },
  ];
  t.is(atLeast('x', 1, values).met, true);
  t.is(atLeast('x', 1.5, values).met, false);
  t.is(atLeast('x', 1.5, values).detail, '1.00 at b; 1 of 2 met');
  t.is(atMost('x', 1.5, values).worst, 2);
  t.is(atMost('x', 1.5, []).met, null);
  t.is(atLeast('x', 1, [{ where: 'a', value: Number.NaN }]).met, false);
});
