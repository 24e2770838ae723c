/**
 * The scripts of log operations that explorer.ts interrupts with simulated power cuts. `settled` waits for background
 * work, such as preparing the spare (the file of the next segment).
 */
import { assert } from '../../../src/ts/errors.js';
import { entrySpec, type Harness, stateSpec } from './harness.js';

/** A script of log operations. */
export interface Workload {
  readonly name: string;
  readonly segment_bytes: number;
  readonly run: (harness: Harness) => Promise<void>;
  /** File operations that the workload must cause, to prove that it exercises its subject. */
  readonly calls: readonly string[];
}

/** Small and large appends, sequential and concurrent, with one or several records. */
async function appends(harness: Harness): Promise<void> {
  await harness.open();
  await harness.append(stateSpec(1, 0));
  await harness.append(entrySpec(1, 1, 30));
  await harness.append(entrySpec(1, 2, 3000), stateSpec(1, 0), entrySpec(2, 1, 700));
  const together = [1, 2, 3, 4].map((number) => harness.append(entrySpec(3, number, 100 * number), stateSpec(3, 0)));
  together.push(harness.append(), harness.append(entrySpec(3, 2, 900), entrySpec(3, 5, 50)));
  await Promise.all(together);
  harness.passTime();
  const first = harness.append(entrySpec(4, 1, 1500), stateSpec(4, 1), stateSpec(4, 2));
  await null;
  const second = harness.append(entrySpec(4, 2, 600), entrySpec(4, 3, 600));
  await first;
  await Promise.all([second, harness.append(stateSpec(1, 0, 500))]);
  await harness.log.settled();
  await harness.append(entrySpec(1, 3, 2000), entrySpec(1, 4, 2000), stateSpec(1, 0));
  await harness.close();
  await harness.open();
  await harness.append(entrySpec(1, 5, 40), stateSpec(1, 0));
  await harness.close();
}

/** Fills many segments and truncates, so that their files are recycled. */
async function rotate(harness: Harness): Promise<void> {
  await harness.open();
  for (let instance = 1; instance <= 14; instance++) {
    const appended = harness.append(entrySpec(1, instance, 900 + 150 * (instance % 4)), stateSpec(1, 0));
    if (instance % 3 !== 0) await appended;
    if (instance % 4 === 0) harness.truncate(1, instance - 2);
    if (instance % 5 === 0) harness.passTime();
    if (instance === 9) await harness.log.settled();
    if (instance % 3 === 0) await Promise.all([appended, harness.append(entrySpec(2, instance, 1700))]);
    if (instance === 10) harness.truncate(2, 9);
  }
  await harness.log.settled();
  harness.truncate(2, 1000);
  harness.truncate(1, 14);
  await harness.log.settled();
  for (let instance = 15; instance <= 20; instance++) await harness.append(entrySpec(1, instance, 1600));
  await harness.close();
}

/** Leaves few live records per segment, so that compaction races with appends that supersede them. */
async function compact(harness: Harness): Promise<void> {
  await harness.open();
  for (let round = 1; round <= 6; round++) {
    const appended = [harness.append(entrySpec(1, round, 300), stateSpec(1, round % 3))];
    for (let number = 0; number < 3; number++) {
      appended.push(harness.append(entrySpec(2, 10 * round + number, 1000), stateSpec(2, 0)));
    }
    await appended[0];
    harness.truncate(2, 10 * round);
    // Supersede records that are being compacted.
    if (round > 2) appended.push(harness.append(entrySpec(1, round - 2, 200), stateSpec(1, (round + 1) % 3)));
    if (round % 2 === 0) await Promise.all(appended);
    if (round === 4) harness.passTime();
    if (round === 5) await harness.log.settled();
  }
  await harness.log.settled();
  harness.truncate(1, 4);
  await harness.append(entrySpec(1, 5, 250), stateSpec(2, 0));
  await harness.log.settled();
  assert(harness.log.stats().rewritten_bytes > 0, 'records were moved');
  await harness.close();
}

const CHUNKS = 1000;

/** Imitates checkpoints: writes chunks, then the state record that commits them, then truncates the old data. */
async function snapshot(harness: Harness): Promise<void> {
  await harness.open();
  let instance = 0;
  for (let checkpoint = 1; checkpoint <= 3; checkpoint++) {
    const appended: Promise<void>[] = [];
    for (let number = 0; number < 4; number++)
      appended.push(harness.append(entrySpec(1, ++instance, 400), stateSpec(1, 0)));
    const through = instance;
    const chunks = [0, 1, 2].map((chunk) => harness.append(entrySpec(CHUNKS, 100 * checkpoint + chunk, 1300)));
    // Appends continue during the checkpoint.
    appended.push(harness.append(entrySpec(1, ++instance, 200)));
    await Promise.all(chunks);
    await harness.append(stateSpec(1, 5, 100));
    harness.truncate(CHUNKS, 100 * checkpoint);
    harness.truncate(1, through);
    await Promise.all(appended);
    if (checkpoint === 2) harness.passTime();
  }
  await harness.log.settled();
  await harness.close();
}

/** Kills the process repeatedly during batches, removals and spare preparation, and recovers each time. */
async function recover(harness: Harness): Promise<void> {
  void harness.open();
  while (!harness.called.has('write marks.new')) await null;
  harness.kill();
  for (let boot = 1; boot <= 5; boot++) {
    await harness.open();
    await harness.append(entrySpec(1, 10 * boot, 900), stateSpec(1, 0));
    if (boot % 2 === 0) harness.truncate(1, 10 * (boot - 1));
    const unfinished = [harness.append(entrySpec(1, 10 * boot + 1, 1200), entrySpec(2, boot, 300), stateSpec(1, 0))];
    unfinished.push(harness.append(entrySpec(1, 10 * boot + 2, 1000)));
    for (const each of unfinished) each.catch(() => {});
    for (let turn = 0; turn < 9 * boot; turn++) await null;
    harness.kill();
  }
  await harness.open();
  await harness.append(stateSpec(1, 0));
  await harness.log.settled();
  await harness.close();
}

const ROTATION = ['create .seg.new', 'rename .seg.new', 'write .seg.new', 'write marks', 'syncFolder '];
/** The file of a removed segment is kept for reuse, and later becomes the spare. */
const REMOVAL = ['rename .seg', 'rename .seg.old'];

/** All workloads. */
export const WORKLOADS: readonly Workload[] = [
  { name: 'append', segment_bytes: 16 * 1024, run: appends, calls: ROTATION },
  { name: 'rotate', segment_bytes: 8 * 1024, run: rotate, calls: [...ROTATION, ...REMOVAL, 'unlink .seg'] },
  { name: 'compact', segment_bytes: 8 * 1024, run: compact, calls: [...ROTATION, ...REMOVAL] },
  { name: 'snapshot', segment_bytes: 8 * 1024, run: snapshot, calls: [...ROTATION, ...REMOVAL] },
  { name: 'recover', segment_bytes: 8 * 1024, run: recover, calls: [...ROTATION, 'unlink marks.new'] },
];
