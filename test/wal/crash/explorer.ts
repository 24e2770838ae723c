/**
 * Runs a workload, cuts the power at each of its file operations, and checks the disk images that can result. A crash
 * point is one such operation, and an image is one possible content of the disk after the cut.
 */

import { errorMessage } from '../../../src/ts/errors.js';
import { Random } from '../../support/random.js';
import { SimDisk } from '../sim_disk.js';
import type { BrokenFiles } from './broken_files.js';
import { type CrashPoint, entrySpec, Harness, type HarnessOptions, stateSpec } from './harness.js';
import { History, Violation } from './history.js';
import { type CrashImage, crashImages, sampledImages } from './images.js';
import type { Workload } from './workloads.js';

/** How thoroughly to explore. */
export interface ExploreOptions {
  readonly seed: number;
  /** Disk images checked per crash, or null for all. */
  readonly images_max: number | null;
  /**
   * Number of images per crash point whose recovery is crashed again at each of its operations. If positive, the
   * recovery after a process kill at that point (which loses no data) is crashed in the same way.
   */
  readonly second_crashes: number;
  /** Disk images checked per second crash. */
  readonly second_images_max: number;
  /** Second crashes happen at every n-th crash point. */
  readonly second_crashes_every: number;
  /** A deliberate bug to apply to the workload or to the recovery. */
  readonly broken?: BrokenFiles;
}

/** Counts of what an exploration covered. */
export interface Explored {
  /** Number of modifying file operations in the workload. */
  calls: number;
  /** The distinct operations, as kind and file suffix. */
  readonly called: ReadonlySet<string>;
  /** Operations that changed the set of possible or permitted outcomes of a crash. */
  crash_points: number;
  images: number;
  /** Crashes during a recovery. */
  second_crash_points: number;
  second_images: number;
}

/** The group that receives appends after a crash. */
const POST_CRASH_GROUP = 900;

/** Runs a workload without a crash. The seed determines how long each file operation takes. */
export async function runOnce({ segment_bytes, run }: Workload, seed: number): Promise<void> {
  await failIfStuck(run(new Harness(new SimDisk(), { segment_bytes, seed })));
}

/** Explores the crashes of a workload. Throws a `Violation` that names the crash point and the image. */
export async function explore(workload: Workload, options: ExploreOptions): Promise<Explored> {
  const points: CrashPoint[] = [];
  const { seed, broken } = options;
  const { segment_bytes } = workload;
  const brokenWhen = (when: 'before' | 'after'): Partial<HarnessOptions> => {
    return broken?.when === when ? { wrap: broken.wrap } : {};
  };
  const onCrashPoint = (point: CrashPoint): void => void points.push(point);
  const harness = new Harness(new SimDisk(), { segment_bytes, seed, onCrashPoint, ...brokenWhen('before') });
  await failIfStuck(workload.run(harness));
  harness.end();
  const { calls, called } = harness;
  const explored = { calls, called, crash_points: 0, images: 0, second_crash_points: 0, second_images: 0 };
  const random = new Random(seed);
  const settings: HarnessOptions = { segment_bytes, seed, ...brokenWhen('after') };
  for (const point of points) {
    explored.crash_points++;
    const twice = explored.crash_points % options.second_crashes_every === 0;
    let second_crashes = twice ? options.second_crashes : 0;
    if (second_crashes > 0) {
      await withContext(`${workload.name}, seed ${seed}, killed at ${describePoint(point)}`, async () => {
        const killed = SimDisk.killed(point.disk);
        await crashAgain(killed, point, settings, random, options.second_images_max, explored);
      });
    }
    for (const image of imagesOf(point, random, options.images_max)) {
      explored.images++;
      const files = image.disk.visible();
      await withContext(`${workload.name}, seed ${seed}, crash at ${describePoint(point)}; ${image.what}`, async () => {
        const ending = random.integer(0, ENDINGS - 1);
        await checkImage(image.disk, point, settings, ending);
        if (second_crashes-- > 0)
          await crashAgain(new SimDisk(files), point, settings, random, options.second_images_max, explored);
      });
    }
  }
  return explored;
}

function imagesOf(point: CrashPoint, random: Random, images_max: number | null): Iterable<CrashImage> {
  return images_max === null ? crashImages(point.disk, random) : sampledImages(point.disk, random, images_max);
}

/** Recovers from `disk` and appends once, with a second crash at each file operation. */
async function crashAgain(
  disk: SimDisk,
  point: CrashPoint,
  settings: HarnessOptions,
  random: Random,
  images_max: number,
  explored: Explored,
): Promise<void> {
  const points: CrashPoint[] = [];
  const harness = new Harness(
    disk,
    { ...settings, onCrashPoint: (second) => points.push(second) },
    new History(point.history),
  );
  await failIfStuck(useOnce(harness));
  for (const second of points) {
    explored.second_crash_points++;
    for (const image of sampledImages(second.disk, random, images_max)) {
      explored.second_images++;
      await withContext(`then at ${describePoint(second)}; ${image.what}`, async () => {
        await checkImage(image.disk, second, settings, random.integer(0, ENDINGS - 1));
      });
    }
  }
}

const ENDINGS = 3;

/** Recovers from an image, appends, ends by a close (0), a power cut (1) or a kill (2), and recovers once more. */
async function checkImage(disk: SimDisk, point: CrashPoint, settings: HarnessOptions, ending: number): Promise<void> {
  const harness = new Harness(disk, settings, new History(point.history));
  await failIfStuck(useOnce(harness));
  if (ending === 0) {
    await failIfStuck(harness.close());
    if (harness.open_files !== 0) throw new Violation(`${harness.open_files} files or locks are left open`);
  } else {
    harness.kill();
  }
  const [after] = ending === 1 ? sampledImages(disk.state(), new Random(0), 2) : [];
  const again = new Harness(after?.disk ?? disk, settings, harness.history);
  await failIfStuck(openUndamaged(again));
  const { torn_bytes } = again.log.recovery;
  if (ending === 0 && torn_bytes > 0) throw new Violation(`${torn_bytes} torn bytes after a clean close`);
  await failIfStuck(again.close());
}

async function useOnce(harness: Harness): Promise<void> {
  await openUndamaged(harness);
  await harness.append(entrySpec(POST_CRASH_GROUP, harness.history.next, 700), stateSpec(POST_CRASH_GROUP, 0));
  // `settled` waits for the log's pending writes and background maintenance.
  await harness.log.settled();
}

/** Opens the log and checks that it does not report the crash as corruption. */
async function openUndamaged(harness: Harness): Promise<void> {
  await harness.open();
  const { corrupt, damaged_marks } = harness.log.recovery;
  if (corrupt.length > 0) throw new Violation(`reported as corrupt: ${JSON.stringify(corrupt)}`);
  if (damaged_marks > 0) throw new Violation(`${damaged_marks} copies of the marks are reported as damaged`);
}

/** Rejects if `work` hangs. The simulation uses only microtasks, so work that outlasts this turn never finishes. */
export async function failIfStuck(work: Promise<void>): Promise<void> {
  let cancel = (): void => {};
  const turned = new Promise<never>((_, reject) => {
    const immediate = setImmediate(() => reject(new Violation('the simulated process is stuck')));
    cancel = () => clearImmediate(immediate);
  });
  try {
    await Promise.race([work, turned]);
  } finally {
    cancel();
  }
}

function describePoint({ number, call }: CrashPoint): string {
  return `call ${number} (${call.kind} ${call.name})`;
}

async function withContext(where: string, check: () => Promise<void>): Promise<void> {
  try {
    await check();
  } catch (error) {
    throw new Violation(`${where}: ${errorMessage(error)}`, { cause: error });
  }
}
