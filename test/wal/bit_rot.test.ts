// A flipped bit must never be returned as data, must make only the affected records unreadable, and must be reported
// unless the byte is unused. Each test flips one bit at a time in a closed two-segment log and opens the result.
// Opening takes about 12 ms, so the bits are sampled; format/marks.test.ts covers every byte without opening a log.
// Besides its segments, a log has a marks file, which lists the segments and records how far the log is durable.
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { type LogEngine, RecordKind, type RecoveryReport } from '../../src/ts/wal/engine.js';
import { openLog } from '../../src/ts/wal/open.js';
import { Random } from '../support/random.js';
import { IS_SOAK } from '../support/tiers.js';
import {
  append,
  type EngineName,
  engines,
  entry,
  filesOf,
  folderInMemory,
  identity,
  open,
  putFiles,
  state,
  text,
} from './fixture.js';

/** Outside the sampled headers, one byte in this many is flipped. */
const STEP = IS_SOAK ? 53 : 2_309;
/** One record header in this many is sampled. */
const HEADER_STEP = IS_SOAK ? 8 : 1000;
/** Bits flipped in each byte of a sampled header. */
const BITS = IS_SOAK ? 2 : 1;
const TIMEOUT_MS = 30 * 60_000;
const SEGMENT_BYTES = 64 * 1024;
const HEADER_BYTES = 4096;
const SEGMENT_HEADER_USED_BYTES = 56;
const RECORD_HEADER_BYTES = 40;
const SLOT_BYTES = 64 * 1024;
const SEALED = '0000000001.seg';
const ACTIVE = '0000000002.seg';
const SLOTS = 3;
/** Number of logs that are open at the same time. */
const PARALLEL = 4;

interface Contents {
  readonly recovery: RecoveryReport;
  /** Body, or LOG_CORRUPT, by key. */
  readonly bodies: Map<string, string | null>;
}

interface Flip {
  readonly name: string;
  readonly at: number;
  readonly bit: number;
}

async function contentsOf(log: LogEngine): Promise<Contents> {
  const bodies = new Map<string, string | null>();
  const bounds = log.bounds(1);
  const all = await log.readRange(1, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER).catch(() => null);
  for (const { instance, body } of all ?? []) bodies.set(`entry ${instance}`, text(body));
  for (let instance = bounds?.first ?? 1; all === null && instance <= (bounds?.last ?? 0); instance++) {
    if (log.has(1, instance)) bodies.set(`entry ${instance}`, await log.read(1, instance).then(text, codeOf));
  }
  for (let slot = 0; slot < SLOTS; slot++) {
    try {
      const body = log.state(1, slot);
      if (body !== null) bodies.set(`state ${slot}`, text(body));
    } catch (error) {
      bodies.set(`state ${slot}`, codeOf(error));
    }
  }
  return { recovery: log.recovery, bodies };
}

function codeOf(error: unknown): string {
  return error instanceof Error && 'code' in error ? String(error.code) : String(error);
}

/** Returns the files of a closed log with one sealed segment and a partly filled second one. */
async function closedLog(t: ExecutionContext, engine: EngineName): Promise<Map<string, Buffer>> {
  const folder = join(folderInMemory(t), 'log');
  const log = await open(t, engine, folder, { segment_bytes: SEGMENT_BYTES });
  let in_second_segment = 0;
  for (let instance = 1; in_second_segment < 12; instance++) {
    const body = Buffer.alloc((instance * 97) % 701, `${instance},`);
    await append(
      log,
      entry(1, instance, body),
      ...(instance % 2 === 0 ? [state(1, instance % SLOTS, `${instance}`)] : []),
    );
    if (log.stats().segments > 1) in_second_segment++;
  }
  // `settled` waits for the log's pending writes and background maintenance.
  await log.settled();
  await log.close();
  return filesOf(folder);
}

/** Finds a segment's header offsets, the end of its records, and the state records superseded within it. */
function layoutOf(bytes: Buffer): { headers: number[]; end: number; superseded: number[] } {
  const headers: number[] = [];
  const latest = new Map<number, number>();
  const superseded: number[] = [];
  let at = HEADER_BYTES;
  while (bytes.readUInt16LE(at) === 0x5051) {
    headers.push(at);
    if (bytes[at + 2] === RecordKind.state) {
      const slot = bytes.readUInt32LE(at + 8);
      const before = latest.get(slot);
      if (before !== undefined) superseded.push(before);
      latest.set(slot, at);
    }
    at += RECORD_HEADER_BYTES + Math.ceil(bytes.readUInt32LE(at + 16) / 8) * 8;
    if (at + RECORD_HEADER_BYTES > bytes.length) break;
  }
  return { headers, end: at, superseded };
}

/** Returns whether a byte is in use. Bytes after the last record and bodies of superseded state records are not. */
function usedBytePredicate(bytes: Buffer, isSealed: boolean): (at: number) => boolean {
  const { headers, end, superseded } = layoutOf(bytes);
  const states = headers.filter((header) => bytes[header + 2] === RecordKind.state);
  // Every state record of the sealed segment is superseded in the next segment.
  const dead = (isSealed ? states : superseded).map((header) => ({
    from: header + RECORD_HEADER_BYTES,
    to: header + RECORD_HEADER_BYTES + Math.ceil(bytes.readUInt32LE(header + 16) / 8) * 8,
  }));
  return (at) => at < end && !dead.some(({ from, to }) => at >= from && at < to);
}

function segmentFlips(name: string, bytes: Buffer, random: Random): Flip[] {
  const flips: Flip[] = [];
  const isHeader = new Set<number>(Array.from({ length: SEGMENT_HEADER_USED_BYTES }, (_, at) => at));
  layoutOf(bytes).headers.forEach((header, index) => {
    // Always include the last header, which is the seal of a sealed segment.
    const is_sampled = index % HEADER_STEP === 0 || index === layoutOf(bytes).headers.length - 1;
    for (let at = header; is_sampled && at < header + RECORD_HEADER_BYTES; at++) isHeader.add(at);
  });
  for (let at = 0; at < bytes.length; at++) {
    if (!isHeader.has(at) && (at + name.length) % STEP !== 0) continue;
    const bits = isHeader.has(at) ? BITS : 1;
    const first = random.integer(0, 7);
    for (let bit = 0; bit < bits; bit++) flips.push({ name, at, bit: (first + bit) % 8 });
  }
  return flips;
}

function flipped(files: Map<string, Buffer>, { name, at, bit }: Flip): Map<string, Buffer> {
  const bytes = Buffer.from(files.get(name) ?? []);
  bytes[at] = (bytes[at] ?? 0) ^ (1 << bit);
  return new Map([...files, [name, bytes]]);
}

interface Outcomes {
  found: number;
  refused: number;
  harmless: number;
}

/** Opens the log once per flip. `matters` selects the flips that must be reported. */
async function openEach(
  t: ExecutionContext,
  engine: EngineName,
  files: Map<string, Buffer>,
  flips: readonly Flip[],
  matters: (flip: Flip) => boolean,
): Promise<Outcomes> {
  const parent = folderInMemory(t);
  const options = { engine, identity, segment_bytes: SEGMENT_BYTES };
  const readLog = async (folder: string): Promise<Contents> => {
    const log = await openLog({ ...options, folder });
    try {
      return await contentsOf(log);
    } finally {
      await log.close();
    }
  };
  const intact = await readLog(putFiles(join(parent, 'intact'), files));
  const outcomes: Outcomes = { found: 0, refused: 0, harmless: 0 };
  let next = 0;
  const worker = async (number: number): Promise<void> => {
    for (let flip = flips[next++]; flip !== undefined; flip = flips[next++]) {
      const folder = putFiles(join(parent, `log ${number}`), flipped(files, flip));
      const problem = await readLog(folder).then(
        (contents) => findProblem(intact, contents, matters(flip), outcomes),
        (error: unknown) => {
          outcomes.refused++;
          return ['LOG_CORRUPT', 'LOG_IDENTITY'].includes(codeOf(error)) ? null : `opening fails: ${error}`;
        },
      );
      if (problem !== null) t.fail(`${flip.name}, byte ${flip.at}, bit ${flip.bit}: ${problem}`);
    }
  };
  await Promise.all(Array.from({ length: PARALLEL }, (_, number) => worker(number)));
  return outcomes;
}

/**
 * A flipped bit may make two records unreadable: its own, and the next, which stores the previous header's checksum.
 */
const LOST_MAX = 2;

function findProblem(
  intact: Contents,
  { recovery, bodies }: Contents,
  matters: boolean,
  outcomes: Outcomes,
): string | null {
  const reported = recovery.corrupt.length > 0 || recovery.damaged_marks > 0;
  if (reported) outcomes.found++;
  else outcomes.harmless++;
  if (matters && !reported) return 'not reported';
  if (recovery.torn_bytes > 0) return `${recovery.torn_bytes} bytes were discarded as torn`;
  let lost = 0;
  for (const [key, body] of intact.bodies) {
    const answer = bodies.get(key);
    if (answer === body) continue;
    lost++;
    // If the damaged record's key is unknown, the engine may return an older version of a state record.
    const unknown = recovery.corrupt.some((record) => record.group === null);
    const older = key.startsWith('state') && unknown && answer !== undefined && Number(answer) < Number(body);
    if (answer !== 'LOG_CORRUPT' && !(answer === undefined && unknown) && !older) return `${key} is read as ${answer}`;
  }
  for (const key of bodies.keys()) if (!intact.bodies.has(key)) return `${key} was never written`;
  if (lost > (reported ? LOST_MAX : 0)) return `${lost} records are lost`;
  return null;
}

function describe(flips: readonly Flip[], { found, refused, harmless }: Outcomes, started_ms: number): string {
  const seconds = ((performance.now() - started_ms) / 1000).toFixed(1);
  return `${flips.length} flips: ${found} reported, ${refused} refused to open, ${harmless} harmless; ${seconds} s`;
}

for (const engine of engines) {
  for (const name of [SEALED, ACTIVE]) {
    const kind = name === SEALED ? 'a full segment' : 'the newest segment of a closed log';
    test.serial(`${engine}: reports a flipped bit in ${kind}`, async (t) => {
      t.timeout(TIMEOUT_MS);
      const started_ms = performance.now();
      const files = await closedLog(t, engine);
      const bytes = files.get(name) ?? Buffer.alloc(0);
      t.is(bytes.length, SEGMENT_BYTES);
      const { headers, end } = layoutOf(bytes);
      if (name === SEALED)
        t.true(end > SEGMENT_BYTES - 1000 && bytes[(headers.at(-1) ?? 0) + 2] === 3, 'full and sealed');
      const flips = segmentFlips(name, bytes, new Random(7));
      const matters = usedBytePredicate(bytes, name === SEALED);
      const outcomes = await openEach(t, engine, files, flips, ({ at }) => matters(at));
      t.is(outcomes.harmless, flips.filter(({ at }) => !matters(at)).length);
      t.log(describe(flips, outcomes, started_ms));
    });
  }

  test.serial(`${engine}: reports a flipped bit in the used bytes of the marks file`, async (t) => {
    t.timeout(TIMEOUT_MS);
    const started_ms = performance.now();
    const files = await closedLog(t, engine);
    const bytes = files.get('marks') ?? Buffer.alloc(0);
    t.is(bytes.length, 2 * SLOT_BYTES);
    const used = 56 + 4 * bytes.readUInt32LE(12) + 4;
    const flips: Flip[] = [];
    for (let at = 0; at < bytes.length; at++) {
      const matters = at % SLOT_BYTES < used;
      if (!matters && at % (2 * STEP) !== 0) continue;
      for (let bit = 0; bit < (matters ? BITS : 1); bit++) flips.push({ name: 'marks', at, bit: (at + bit) % 8 });
    }
    const outcomes = await openEach(t, engine, files, flips, ({ at }) => at % SLOT_BYTES < used);
    t.is(outcomes.found, 2 * BITS * used);
    t.log(describe(flips, outcomes, started_ms));
  });
}
