// Tests the correction of flipped bits when a log is opened, with both engines on real files.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { crc32c } from '../../../src/ts/wal/format/crc32c.js';
import { RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, segmentName } from '../../../src/ts/wal/format/format.js';
import { openLog } from '../../../src/ts/wal/open.js';
import { findFlippedBit, wordForSyndrome } from '../../../src/ts/wal/repair/bit_flip.js';
import type { CorrectionPolicy } from '../../../src/ts/wal/repair/body_correction.js';
import { LogRepair } from '../../../src/ts/wal/repair/log_repair.js';
import { like } from '../../support/like.js';
import {
  append,
  type EngineName,
  engines,
  entry,
  filesOf,
  folderInMemory,
  identity,
  putFiles,
  state,
  text,
} from '../fixture.js';

const SEGMENT_BYTES = 8192;
const FIRST = segmentName(1);

function openRepaired(
  engine: EngineName,
  folder: string,
  segment_bytes = SEGMENT_BYTES,
  policy: CorrectionPolicy = 'small',
): Promise<LogEngine> {
  const repair = new LogRepair({ folder, identity, logger: SILENT_LOGGER });
  return repair.open(
    () => openLog({ engine, folder, identity, segment_bytes }),
    () => policy,
  );
}

function flipped(bytes: Buffer | undefined, ...bits: number[]): Buffer {
  const copy = Buffer.from(bytes ?? []);
  for (const bit of bits) copy.writeUInt8(copy.readUInt8(bit >> 3) ^ (1 << (bit & 7)), bit >> 3);
  return copy;
}

function noise(length: number): Buffer {
  return Buffer.from(Array.from({ length }, (_, at) => 1 + ((at * 131) % 251)));
}

test('the checksum difference locates any single flipped bit, and never mistakes two flipped bits for one', (t) => {
  const message = noise(36);
  const checksum = crc32c(message);
  const wrong: string[] = [];
  for (let bit = 0; bit < 8 * message.length; bit++) {
    const found = findFlippedBit(crc32c(flipped(message, bit)) ^ checksum, message.length);
    if (found?.at !== bit >> 3 || found.mask !== 1 << (bit & 7)) wrong.push(`${bit}`);
    for (let other = 0; other < bit; other++) {
      if (findFlippedBit(crc32c(flipped(message, bit, other)) ^ checksum, message.length) !== null)
        wrong.push(`${bit} ${other}`);
    }
  }
  t.deepEqual(wrong, []);
  t.deepEqual(findFlippedBit(1 << 31, 36), { at: 39, mask: 0x80 });
  const long = Buffer.alloc(4 * 1024 * 1024, 'long');
  t.deepEqual(findFlippedBit(crc32c(flipped(long, 3)) ^ crc32c(long), long.length), { at: 0, mask: 8 });
});

test('wordForSyndrome gives a message any checksum by changing four bytes', (t) => {
  const message = noise(36);
  message.writeUInt32LE((message.readUInt32LE(4) ^ wordForSyndrome(crc32c(message) ^ 0xdeadbeef, 32)) >>> 0, 4);
  t.is(crc32c(message), 0xdeadbeef);
});

/** Creates a closed log with two segments, of which the first is sealed. */
async function twoSegments(t: ExecutionContext, engine: EngineName): Promise<string> {
  const folder = join(folderInMemory(t), 'log');
  const log = await openRepaired(engine, folder);
  await append(log, state(1, 0, 'promise 1'), entry(1, 1, 'first'));
  await append(log, entry(1, 2, noise(3800)));
  await append(log, entry(1, 3, noise(400)));
  await append(log, state(1, 0, 'promise 2'));
  await log.close();
  return folder;
}

async function oneEntry(t: ExecutionContext, engine: EngineName, body: Buffer): Promise<string> {
  const folder = join(folderInMemory(t), 'log');
  const log = await openRepaired(engine, folder, 64 * 1024);
  await append(log, entry(1, 1, body));
  await log.close();
  return folder;
}

for (const engine of engines) {
  test.serial(`${engine}: corrects a flipped bit in a header, body, padding or seal in place`, async (t) => {
    const folder = await twoSegments(t, engine);
    const files = filesOf(folder);
    const range = (from: number, count: number): number[] => Array.from({ length: count }, (_, index) => from + index);
    const entry_at = SEGMENT_HEADER_BYTES + 56;
    const seal_at = entry_at + 48 + 3840;
    const targets = [
      ...[0, 9, 20, 32, 41, 53, 4095, ...range(entry_at, 48), ...range(seal_at - 2, 42)].map(
        (at) => [FIRST, at] as const,
      ),
      // The last record of the log, which is the current version of a state record.
      ...range(SEGMENT_HEADER_BYTES + 440, 56).map((at) => [segmentName(2), at] as const),
    ];
    for (const [name, at] of targets) {
      putFiles(folder, new Map([...files, [name, flipped(files.get(name), 8 * at + (at % 8))]]));
      const log = await openRepaired(engine, folder);
      const found = [log.recovery.corrupt, text(log.state(1, 0)), text(await log.read(1, 1))];
      await log.close();
      t.deepEqual(found, [[], 'promise 2', 'first'], `${name} byte ${at}`);
      t.true(files.get(name)?.equals(readFileSync(join(folder, name))), `${name} byte ${at}`);
    }
  });

  test(`${engine}: reports two flipped bits and leaves them unchanged`, async (t) => {
    const folder = await twoSegments(t, engine);
    const files = filesOf(folder);
    const entry_at = SEGMENT_HEADER_BYTES + 56;
    for (const at of [entry_at + 8, entry_at + RECORD_HEADER_BYTES]) {
      const damaged = flipped(files.get(FIRST), 8 * at, 8 * at + 9);
      putFiles(folder, new Map([...files, [FIRST, damaged]]));
      const log = await openRepaired(engine, folder, SEGMENT_BYTES, 'verified_later');
      await log.close();
      t.deepEqual(
        log.recovery.corrupt.map(({ offset }) => offset),
        [entry_at],
      );
      t.true(damaged.equals(readFileSync(join(folder, FIRST))));
    }
  });

  test(`${engine}: corrects headers before the engine opens, so that it never reads an older promise`, async (t) => {
    const folder = await twoSegments(t, engine);
    const path = join(folder, segmentName(2));
    writeFileSync(path, flipped(readFileSync(path), 8 * (SEGMENT_HEADER_BYTES + 440 + 4)));
    const seen: (string | null)[] = [];
    const openEngine = async (): Promise<LogEngine> => {
      const log = await openLog({ engine, folder, identity, segment_bytes: SEGMENT_BYTES });
      seen.push(text(log.state(1, 0)));
      return log;
    };
    await (await new LogRepair({ folder, identity, logger: SILENT_LOGGER }).open(openEngine, () => 'small')).close();
    t.deepEqual(seen, ['promise 2']);
  });

  test(`${engine}: an erased segment header is rebuilt if the first record confirms it`, async (t) => {
    const folder = await twoSegments(t, engine);
    const intact = readFileSync(join(folder, FIRST));
    writeFileSync(join(folder, FIRST), Buffer.from(intact).fill(0, 0, 512));
    await (await openRepaired(engine, folder)).close();
    t.true(intact.equals(readFileSync(join(folder, FIRST))));
    writeFileSync(join(folder, FIRST), readFileSync(join(folder, segmentName(2))).fill(0, 0, 512));
    const log = await openRepaired(engine, folder);
    await log.close();
    like(t, log.recovery.corrupt[0], { segment: 1, offset: 0 }, 'the records are those of another segment');
  });

  test(`${engine}: corrects a body only if the policy allows it`, async (t) => {
    const with_blank = Buffer.concat([noise(4000), Buffer.alloc(2000)]);
    for (const [body, at, policy, is_corrected] of [
      [noise(6000), 100, 'small', false],
      [noise(6000), 100, 'last_resort', true],
      [with_blank.subarray(3000), 100, 'small', false],
      [with_blank.subarray(3000), 100, 'last_resort', true],
      [with_blank, 100, 'last_resort', false],
      [with_blank, 5000, 'last_resort', true],
      [with_blank, 100, 'verified_later', true],
    ] as const) {
      const folder = await oneEntry(t, engine, body);
      const path = join(folder, FIRST);
      writeFileSync(path, flipped(readFileSync(path), 8 * (SEGMENT_HEADER_BYTES + RECORD_HEADER_BYTES + at)));
      const log = await openRepaired(engine, folder, 64 * 1024, policy);
      await log.close();
      t.is(log.recovery.corrupt.length, is_corrected ? 0 : 1, `${policy}, byte ${at}`);
    }
  });

  test(`${engine}: does not modify a log that is open`, async (t) => {
    const folder = await twoSegments(t, engine);
    const log = await openRepaired(engine, folder);
    const damaged = flipped(readFileSync(join(folder, FIRST)), 8 * SEGMENT_HEADER_BYTES);
    writeFileSync(join(folder, FIRST), damaged);
    await t.throwsAsync(openRepaired(engine, folder), { code: 'LOG_LOCKED' });
    t.true(damaged.equals(readFileSync(join(folder, FIRST))));
    await log.close();
  });
}
