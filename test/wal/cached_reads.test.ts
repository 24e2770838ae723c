// The native engine reads cached data synchronously, but it must move most of a burst of reads to worker threads. A
// synchronous read has allocated its buffer when the call returns, so the test counts such reads by memory use.
import { join } from 'node:path';
import test from 'ava';
import { append, engines, entry, open, temporaryFolder, text } from './fixture.js';

const READS = 32;
const BODY = 'x'.repeat(512 * 1024);

for (const engine of engines) {
  test.serial(`${engine}: serves a burst of large reads, most of them off the event loop`, async (t) => {
    const log = await open(t, engine, join(temporaryFolder(t), 'log'), { segment_bytes: 2 * BODY.length });
    await append(log, entry(1, 1, BODY));
    const before = process.memoryUsage().arrayBuffers;
    const reads = Array.from({ length: READS }, () => log.read(1, 1));
    const read_at_once = Math.round((process.memoryUsage().arrayBuffers - before) / BODY.length);
    // The portable engine never reads synchronously, but allocates its buffers up front, so the count does not apply.
    if (engine === 'native') t.true(read_at_once <= 4, `${read_at_once} were read at once`);
    t.true((await Promise.all(reads)).every((body) => text(body) === BODY));
  });
}
