// A failed file operation must never cause a false acknowledgement. The log must report that it is poisoned (it refuses
// all further appends) or low on space, and recovery must find every acknowledged append. One workload runs on the
// simulated disk for each combination of operation, error code and occurrence.
import test, { type ExecutionContext } from 'ava';
import { assert, PhxError } from '../../../src/ts/errors.js';
import { Random } from '../../support/random.js';
import { IS_SOAK } from '../../support/tiers.js';
import { SimDisk } from '../sim_disk.js';
import { failIfStuck } from './explorer.js';
import { entrySpec, Harness, stateSpec } from './harness.js';
import { History } from './history.js';
import { sampledImages } from './images.js';
import type { CallKind, SimCall, SimFailure } from './sim_files.js';

const OCCURRENCES = 50;
const OCCURRENCE_STEP = IS_SOAK ? 1 : 13;
const SEGMENT_BYTES = 8192;

interface Fault {
  readonly kind: CallKind;
  readonly code: string;
  /** Bytes that a failing write still writes. */
  readonly bytes_written: number;
}

const FAULTS: readonly Fault[] = [
  ...['EIO', 'ENOSPC', 'EDQUOT'].flatMap((code): Fault[] => [
    { kind: 'write', code, bytes_written: 0 },
    { kind: 'write', code, bytes_written: 700 },
    ...(['sync', 'create', 'rename', 'unlink', 'syncFolder'] as const).map((kind) => ({
      kind,
      code,
      bytes_written: 0,
    })),
  ]),
  { kind: 'read', code: 'EIO', bytes_written: 0 },
  { kind: 'open', code: 'EIO', bytes_written: 0 },
  { kind: 'list', code: 'EIO', bytes_written: 0 },
];

/** Lets `after` calls of the fault's kind succeed, then fails one. */
class FaultInjector {
  hit: SimCall | null = null;
  private left: number;
  private readonly fault: Fault;

  constructor(fault: Fault, after: number) {
    this.fault = fault;
    this.left = after;
  }

  readonly failureOf = (call: SimCall): SimFailure | null => {
    if (call.kind !== this.fault.kind || this.hit !== null || this.left-- > 0) return null;
    this.hit = call;
    return this.fault;
  };
}

/** Causes rotations, truncations, compaction, a close and a reopen. Stops at the first error. */
async function work(harness: Harness, seen: { low_on_space: boolean }): Promise<void> {
  for (const base of [0, 100]) {
    await harness.open();
    for (let number = 1; number <= 12; number++) {
      const instance = base + number;
      const appended = [harness.append(entrySpec(1, instance, 1300), stateSpec(1, 0))];
      if (number % 3 === 0) appended.push(harness.append(entrySpec(2, instance, 200), entrySpec(3, instance, 100)));
      await Promise.all(appended);
      // The first round truncates more segments at once than are kept for reuse, so that some are deleted.
      if (base === 0 ? number === 11 : number % 4 === 0) harness.truncate(1, instance - 1);
      if (number % 5 === 0) harness.passTime();
      // `settled` waits for the log's pending writes and background maintenance.
      await harness.log.settled();
      if (harness.log.low_on_space) {
        seen.low_on_space = true;
        harness.passTime();
      }
    }
    await harness.close();
  }
}

/** The error codes that a caller may receive. */
const EXPECTED_CODES = ['LOG_POISONED', 'LOG_IO', 'LOG_FULL', 'LOG_CORRUPT'];

async function survive(
  t: ExecutionContext,
  fault: Fault,
  after: number,
  outcomes: Map<string, number>,
): Promise<boolean> {
  const injector = new FaultInjector(fault, after);
  const disk = new SimDisk();
  const harness = new Harness(disk, { segment_bytes: SEGMENT_BYTES, seed: after, failureOf: injector.failureOf });
  const where = `${fault.code} in ${fault.kind} ${after} (${fault.bytes_written} bytes)`;
  const seen = { low_on_space: false };
  const error = await failIfStuck(work(harness, seen)).then(
    () => null,
    (reason: unknown) => reason,
  );
  if (error !== null) {
    if (!(error instanceof PhxError) || !EXPECTED_CODES.includes(error.code)) t.fail(`${where}: ${error}`);
    else if (error.code === 'LOG_POISONED') await checkPoisoned(t, harness, where);
    if (harness.isOpen) await failIfStuck(harness.close()).catch(() => {});
  }
  t.is(harness.open_files, 0, `${where}: left open`);
  const call = `${fault.kind} ${injector.hit?.name.replace(/^\d+/, '') ?? ''}`;
  const outcome = error instanceof PhxError ? error.code : seen.low_on_space ? 'low on space' : 'none';
  if (injector.hit !== null) checkOutcome(t, fault, injector.hit, outcome, where);
  if (injector.hit !== null) outcomes.set(`${call}: ${outcome}`, (outcomes.get(`${call}: ${outcome}`) ?? 0) + 1);
  // Recover with the pending writes lost, partly kept, and still in the page cache.
  const images = sampledImages(disk.state(), new Random(after), 4).map((image) => image.disk);
  for (const left of [...images, disk]) {
    const again = new Harness(
      left,
      { segment_bytes: SEGMENT_BYTES, seed: after },
      new History(harness.history.state()),
    );
    try {
      await failIfStuck(useAgain(again));
      const [lost] = sampledImages(left.state(), new Random(after), 1);
      await failIfStuck(
        useAgain(new Harness(lost?.disk ?? left, { segment_bytes: SEGMENT_BYTES, seed: after }, again.history)),
      );
    } catch (reason) {
      t.fail(`${where}, reopened: ${reason}`);
    }
  }
  return injector.hit !== null;
}

/** Checks the outcome of a fault. 'none' means that it hit background work and no later call reported it. */
function checkOutcome(
  t: ExecutionContext,
  { code, kind }: Fault,
  { name }: SimCall,
  outcome: string,
  where: string,
): void {
  const isWrite = kind === 'write' || kind === 'sync';
  if (name.endsWith('.seg.new') && (isWrite || kind === 'create') && code !== 'EIO') {
    t.true(['low on space', 'LOG_IO', 'none'].includes(outcome), `${where}: ${outcome}`);
  }
  if (!name.includes('.seg') && isWrite)
    t.true(['LOG_POISONED', 'LOG_IO', 'none'].includes(outcome), `${where}: ${outcome}`);
}

/** Checks that a poisoned log writes nothing more, and that its durable records are readable. */
async function checkPoisoned(t: ExecutionContext, harness: Harness, where: string): Promise<void> {
  await failIfStuck(harness.log.settled());
  const calls = harness.calls;
  await t.throwsAsync(failIfStuck(harness.append(stateSpec(5, 0))), { code: 'LOG_POISONED' }, where);
  await failIfStuck(harness.checkNow());
  await failIfStuck(harness.close());
  t.is(harness.calls, calls, `${where}: written after a failure`);
}

async function useAgain(harness: Harness): Promise<void> {
  await harness.open();
  assert(harness.log.recovery.corrupt.length === 0, 'nothing is corrupt');
  await harness.append(entrySpec(4, 1, 500));
  await harness.log.settled();
  harness.kill();
}

for (const kind of new Set(FAULTS.map((fault) => fault.kind))) {
  test(`loses no acknowledged append when ${kind} fails`, async (t) => {
    const outcomes = new Map<string, number>();
    let runs = 0;
    let hits = 0;
    for (const fault of FAULTS.filter((each) => each.kind === kind)) {
      for (let after = 0; after < OCCURRENCES; after += OCCURRENCE_STEP) {
        runs++;
        if (await survive(t, fault, after, outcomes)) hits++;
      }
    }
    t.true(hits > 0);
    t.log(`${runs} runs, ${hits} of them hit the fault`);
    for (const [outcome, count] of [...outcomes].sort()) t.log(`${outcome} (${count})`);
  });
}
