// This folder tests the log against power cuts, kills and failing I/O. This file cuts the power at each file operation
// of five workloads on a simulated disk (sim_disk.ts defines the fault model). After each crash, every acknowledged
// append must be present, no record may be invented, and the log must accept appends. A usual run samples the
// possible disk images; the soak checks all of them.
import test from 'ava';
import { IS_SOAK } from '../../support/tiers.js';
import { BROKEN_FILES } from './broken_files.js';
import { type ExploreOptions, explore, runOnce } from './explorer.js';
import { WORKLOADS } from './workloads.js';

/** Crash-free runs per workload, each with different durations of the file operations. */
const INTERLEAVINGS = IS_SOAK ? 500 : 3;
const SAMPLE: Omit<ExploreOptions, 'seed'> = {
  images_max: 3,
  second_crashes: 1,
  second_images_max: 2,
  second_crashes_every: 30,
};
const ALL: Omit<ExploreOptions, 'seed'> = {
  images_max: null,
  second_crashes: 1,
  second_images_max: 4,
  second_crashes_every: 3,
};

for (const workload of WORKLOADS) {
  test(`${workload.name} workload: survives a power cut at each file operation`, async (t) => {
    t.timeout(30 * 60_000);
    const started_ms = performance.now();
    const explored = await explore(workload, { ...(IS_SOAK ? ALL : SAMPLE), seed: 1 });
    const seconds = ((performance.now() - started_ms) / 1000).toFixed(1);
    t.true(explored.crash_points > 20);
    for (const call of workload.calls) t.true(explored.called.has(call), call);
    t.log(
      `${explored.calls} calls, ${explored.crash_points} crash points, ${explored.images} images; ` +
        `${explored.second_crash_points} second crashes, ${explored.second_images} images; ${seconds} s`,
    );
  });
}

test('the workloads succeed under random interleavings of file operations', async (t) => {
  for (const workload of WORKLOADS) {
    for (let seed = 1; seed <= INTERLEAVINGS; seed++) {
      await t.notThrowsAsync(runOnce(workload, seed));
    }
  }
});

for (const broken of BROKEN_FILES) {
  test(`detects the injected bug: ${broken.name}`, async (t) => {
    const failures: string[] = [];
    for (const workload of WORKLOADS) {
      const options = {
        seed: 1,
        images_max: 10,
        second_crashes: 0,
        second_images_max: 0,
        second_crashes_every: 1,
        broken,
      };
      await explore(workload, options).catch((error: unknown) => failures.push(String(error)));
      if (!IS_SOAK && failures.length > 0) break;
    }
    t.true(failures.length > 0);
    const violation = /is durable, and it is|must be present|corrupt|damaged|torn bytes/;
    for (const failure of failures) t.regex(failure, violation);
    t.log(`${failures.length} workloads failed: ${failures[0]}`);
  });
}
