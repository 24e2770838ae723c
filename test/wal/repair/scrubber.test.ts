// Tests the scrubber, which rereads an open log in the background and repairs damage, on real files with both engines.
// The timers and the source of replacement records are fakes. To cover a range is to overwrite it with a filler record.

import { closeSync, openSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { SEGMENT_HEADER_BYTES, segmentName } from '../../../src/ts/wal/format/format.js';
import { LogRepair } from '../../../src/ts/wal/repair/log_repair.js';
import { NodeRepairFiles, type RepairFiles } from '../../../src/ts/wal/repair/repair_files.js';
import { type RecordSource, Scrubber } from '../../../src/ts/wal/repair/scrubber.js';
import { walTool } from '../../cli/wal_tool/fixture.js';
import { append, type EngineName, engines, entriesOf, entry, identity, open, temporaryFolder } from '../fixture.js';

const OPTIONS = { segment_bytes: 8192 };
const ENTRIES = 20;
/** Eleven records of this size fill the first segment. */
const RECORD_BYTES = 344;
const LIMITS = { bytes_per_s: 1000, pause_ms_min: 1e6, pause_ms_max: 1e6 };

function bodyOf(instance: number): string {
  return `entry ${instance}`.padEnd(RECORD_BYTES - 40, '.');
}

function offsetOf(instance: number): number {
  return SEGMENT_HEADER_BYTES + (instance - 1) * RECORD_BYTES;
}

class ScrubFixture {
  readonly errors: string[] = [];
  readonly waits_ms: number[] = [];
  readonly repair: LogRepair;
  readonly scrubber: Scrubber;
  has_copies = true;
  can_rewrite_states = true;
  #begin: () => void = () => undefined;
  #onPause: () => void = () => undefined;
  #onFailure: (error: unknown) => void = () => undefined;

  constructor(
    readonly folder: string,
    readonly log: LogEngine,
    files: RepairFiles,
  ) {
    const logger = lineLogger((level, line) => level === 'error' && this.errors.push(line));
    this.repair = new LogRepair({ folder, identity, logger, files });
    const source: RecordSource = {
      replaceEntry: async (_group, instance) => ((await this.#replace(instance)) ? 'replaced' : 'unavailable'),
      replaceEntries: async () => {
        for (let instance = 1; instance <= ENTRIES; instance++)
          await log.read(1, instance).catch(() => this.#replace(instance));
        return this.has_copies;
      },
      rewriteStates: async () => this.can_rewrite_states,
    };
    const after = (delay_ms: number, run: () => void): (() => void) => {
      if (delay_ms === LIMITS.pause_ms_min) {
        this.#begin = run;
        this.#onPause();
      } else {
        this.waits_ms.push(delay_ms);
        setImmediate(run);
      }
      return () => undefined;
    };
    this.scrubber = new Scrubber({
      repair: this.repair,
      source,
      limits: LIMITS,
      after,
      onFailure: (error) => this.#onFailure(error),
    });
    this.scrubber.start();
  }

  static async make(
    t: ExecutionContext,
    engine: EngineName,
    files: RepairFiles = new NodeRepairFiles(),
  ): Promise<ScrubFixture> {
    const folder = temporaryFolder(t);
    const first = await open(t, engine, folder, OPTIONS);
    await Promise.all(
      Array.from({ length: ENTRIES }, (_, index) => append(first, entry(1, index + 1, bodyOf(index + 1)))),
    );
    // Reopen the log, so that its marks file counts every record as durable. The scrubber checks only durable records.
    await first.close();
    return new ScrubFixture(folder, await open(t, engine, folder, OPTIONS), files);
  }

  pass(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#onPause = resolve;
      this.#onFailure = reject;
      this.#begin();
    });
  }

  bytes(segment: number): Buffer {
    return readFileSync(join(this.folder, segmentName(segment)));
  }

  write(segment: number, at: number, bytes: Uint8Array): void {
    const descriptor = openSync(join(this.folder, segmentName(segment)), 'r+');
    writeSync(descriptor, bytes, 0, bytes.length, at);
    closeSync(descriptor);
  }

  flip(segment: number, at: number): void {
    this.write(segment, at, Buffer.of(this.bytes(segment).readUInt8(at) ^ 4));
  }

  async #replace(instance: number): Promise<boolean> {
    if (this.has_copies) await append(this.log, entry(1, instance, bodyOf(instance)));
    return this.has_copies;
  }
}

/** Asserts that both engines and `wal_tool` find the log intact. */
async function assertIntact(t: ExecutionContext, { folder, log }: ScrubFixture): Promise<void> {
  await log.close();
  t.is((await walTool('verify', folder)).status, 0);
  for (const engine of engines) {
    const reopened = await open(t, engine, folder, OPTIONS);
    t.deepEqual(reopened.recovery.corrupt, []);
    t.deepEqual(
      await entriesOf(reopened, 1),
      Array.from({ length: ENTRIES }, (_, index) => [index + 1, bodyOf(index + 1)]),
    );
    await reopened.close();
  }
}

for (const engine of engines) {
  test(`${engine}: corrects flipped bits in sealed and active segments, at the rate limit`, async (t) => {
    const fixture = await ScrubFixture.make(t, engine);
    const intact = [fixture.bytes(1), fixture.bytes(2)];
    for (const segment of [1, 2]) for (const at of [30, offsetOf(2) + 16, offsetOf(3) + 100]) fixture.flip(segment, at);
    await fixture.pass();
    t.deepEqual([fixture.bytes(1), fixture.bytes(2)], intact);
    t.is(fixture.repair.repairs.checksum, 6);
    const { passes, read_bytes, unrepaired } = fixture.scrubber.stats;
    t.deepEqual([passes, unrepaired], [1, 0]);
    t.is(
      fixture.waits_ms.reduce((sum, wait_ms) => sum + wait_ms),
      read_bytes,
      'one byte per millisecond',
    );
    await assertIntact(t, fixture);
  });

  for (const [what, segment, at, bytes] of [
    ['in the middle of a segment', 1, 5120, 1024],
    ['that includes the seal', 1, 7680, 512],
    ['at the end of the log', 2, 6656, 536],
  ] as const) {
    test(`${engine}: covers an erased range ${what} only after its records are replaced`, async (t) => {
      const fixture = await ScrubFixture.make(t, engine);
      fixture.write(segment, at, Buffer.alloc(bytes));
      const damaged = fixture.bytes(segment);
      fixture.has_copies = false;
      await fixture.pass();
      t.deepEqual(fixture.bytes(segment), damaged);
      t.true(fixture.scrubber.stats.unrepaired > 0);
      t.regex(fixture.errors[0] ?? '', new RegExp(`is not repaired yet segment=${segment} `));
      fixture.has_copies = true;
      await fixture.pass();
      t.is(fixture.scrubber.stats.unrepaired, 0);
      await assertIntact(t, fixture);
    });
  }

  test(`${engine}: repairs on-disk damage from an intact page cache`, async (t) => {
    const writes: [number, Buffer][] = [];
    class RottenDisk extends NodeRepairFiles {
      override async read(path: string, target: Uint8Array, position: number, direct: boolean): Promise<number> {
        const bytes = await super.read(path, target, position, direct);
        if (direct && path.endsWith(segmentName(1))) target.fill(0, offsetOf(2), offsetOf(3));
        return bytes;
      }

      override async overwrite(_path: string, bytes: Uint8Array, position: number): Promise<void> {
        writes.push([position, Buffer.from(bytes)]);
      }
    }
    const fixture = await ScrubFixture.make(t, engine, new RottenDisk());
    await fixture.pass();
    t.deepEqual(writes, [[offsetOf(2), fixture.bytes(1).subarray(offsetOf(2), offsetOf(3))]]);
    t.is(fixture.repair.repairs.page_cache, 1);
  });
}

test('replaces a body that no single flipped bit explains with a copy', async (t) => {
  const fixture = await ScrubFixture.make(t, 'portable');
  fixture.write(1, offsetOf(2) + 100, Buffer.from('damage'));
  fixture.has_copies = false;
  await fixture.pass();
  t.is(fixture.scrubber.stats.unrepaired, 1);
  fixture.has_copies = true;
  await fixture.pass();
  t.is(fixture.scrubber.stats.unrepaired, 0);
  t.deepEqual((await entriesOf(fixture.log, 1))[1], [2, bodyOf(2)]);
});

test('does not cover an erased range until the state records are rewritten', async (t) => {
  const fixture = await ScrubFixture.make(t, 'portable');
  fixture.write(1, 5120, Buffer.alloc(1024));
  const damaged = fixture.bytes(1);
  fixture.can_rewrite_states = false;
  await fixture.pass();
  t.deepEqual(fixture.bytes(1), damaged);
  fixture.can_rewrite_states = true;
  await fixture.pass();
  await assertIntact(t, fixture);
});

test('reports a fatal error if a repair cannot be written', async (t) => {
  class BrokenDisk extends NodeRepairFiles {
    override async overwrite(): Promise<void> {
      throw Object.assign(new Error('EIO'), { code: 'EIO' });
    }
  }
  const fixture = await ScrubFixture.make(t, 'portable', new BrokenDisk());
  fixture.flip(1, offsetOf(2));
  await t.throwsAsync(fixture.pass(), { code: 'LOG_POISONED' });
});

test('a segment that cannot be read is reported, and the others are scrubbed', async (t) => {
  class UnreadableDisk extends NodeRepairFiles {
    override async read(path: string, target: Uint8Array, position: number, direct: boolean): Promise<number> {
      if (path.endsWith(segmentName(1))) throw Object.assign(new Error('EACCES'), { code: 'EACCES' });
      return super.read(path, target, position, direct);
    }
  }
  const fixture = await ScrubFixture.make(t, 'portable', new UnreadableDisk());
  fixture.flip(2, offsetOf(2));
  await fixture.pass();
  t.deepEqual(fixture.errors, ['log scrub: cannot read the log segment=1 error=EACCES']);
  t.deepEqual([fixture.scrubber.stats.unrepaired, fixture.repair.repairs.checksum], [1, 1]);
});

/** Refuses to read the second block of the first segment, which holds all of its records. */
class BadBlockDisk extends NodeRepairFiles {
  readonly written: number[] = [];

  constructor(readonly is_cached: boolean) {
    super();
  }

  override async read(path: string, target: Uint8Array, position: number, direct: boolean): Promise<number> {
    const is_hit = path.endsWith(segmentName(1)) && position + target.length > SEGMENT_HEADER_BYTES;
    if (is_hit && (direct || !this.is_cached)) throw Object.assign(new Error('EIO'), { code: 'EIO' });
    return super.read(path, target, position, direct);
  }

  override overwrite(path: string, bytes: Uint8Array, position: number): Promise<void> {
    this.written.push(position);
    return super.overwrite(path, bytes, position);
  }
}

test('rewrites an unreadable block from the page cache', async (t) => {
  const disk = new BadBlockDisk(true);
  const fixture = await ScrubFixture.make(t, 'portable', disk);
  await fixture.pass();
  t.deepEqual(disk.written, [SEGMENT_HEADER_BYTES]);
  t.deepEqual([fixture.repair.repairs.page_cache, fixture.scrubber.stats.unrepaired], [1, 0]);
  await assertIntact(t, fixture);
});

test('an unreadable block is reported and never covered, and the rest of its segment is repaired', async (t) => {
  const disk = new BadBlockDisk(false);
  const fixture = await ScrubFixture.make(t, 'portable', disk);
  fixture.flip(1, 30);
  await fixture.pass();
  t.deepEqual(disk.written, [0]);
  t.regex(fixture.errors.join(), /damage is not repaired yet segment=1 offset=4096 /);
  await assertIntact(t, fixture);
});
