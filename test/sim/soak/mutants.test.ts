/** Applies each mutant to a copy of the build, and searches for the failure that it names. */
import { type SpawnSyncReturns, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { copyProject, type PlantedMutant } from '../../support/mutants.js';
import { failuresInTap, isCatch, MUTANT_SETS } from '../mutants.js';
import type { SimulatorName } from '../simulators.js';

/** Has one file for each mutant, with the seed that last caught it. */
const CACHE = new URL('../../../../target/mutant_seeds/', import.meta.url);
/** Allows for a search through all seeds on a busy machine. */
const SEARCH_MS = 30 * 60_000;
const SHOWN_FAILURES = 10;

for (const { simulator, seeds_max, mutants } of MUTANT_SETS) {
  test.serial(`${simulator}: an unchanged copy passes the simulator and the test files`, (t) => {
    t.timeout(2 * SEARCH_MS);
    const folder = copyProject(t, { name: 'none', changes: [] });
    const files = new Set(mutants.flatMap(({ test_file }) => test_file ?? []));
    const runs = [run(folder, seedArguments(simulator, 1, 1)), ...[...files].map((file) => runTestFile(folder, file))];
    for (const { status, stdout, stderr } of runs) t.is(status, 0, stdout + stderr);
  });

  for (const mutant of mutants) {
    test.serial(`${simulator} catches: ${mutant.name}`, (t) => {
      t.timeout(2 * SEARCH_MS);
      const { violation, test_file } = mutant;
      const folder = copyProject(t, mutant);
      const failures =
        test_file === undefined
          ? search(folder, simulator, mutant, seeds_max)
          : failuresInTap(runTestFile(folder, test_file).stdout);
      const caught = failures.find((failure) => isCatch(violation, failure));
      t.truthy(
        caught,
        [`none of ${failures.length} failures counts as ${violation}`, ...failures.slice(0, SHOWN_FAILURES)].join('\n'),
      );
      t.log(caught?.split('\n')[0]);
    });
  }
}

/** Returns the failures up to the first catch. One bug may break several rules, so other failures do not end the search. */
function search(
  folder: string,
  simulator: SimulatorName,
  { name, violation }: PlantedMutant,
  seeds_max: number,
): string[] {
  const file = new URL(`${simulator}_${name.replace(/\W+/g, '_')}`, CACHE);
  const end_ms = Date.now() + SEARCH_MS;
  const failures: string[] = [];
  const findSeed = (first: number, last: number): string | undefined => {
    for (let from = first; from <= last && Date.now() < end_ms; ) {
      const { stdout } = run(folder, seedArguments(simulator, from, last), Math.max(1, end_ms - Date.now()));
      const found = [...stdout.matchAll(/^seed (\d+) FAILED: .*/gm)];
      if (found.length === 0) break;
      for (const [failure, seed] of found) {
        failures.push(failure);
        if (isCatch(violation, failure)) return seed;
        from = Math.max(from, Number(seed) + 1);
      }
    }
    return undefined;
  };
  const cached = existsSync(file) ? Number(readFileSync(file, 'utf8')) : 0;
  const seed = (cached > 0 ? findSeed(cached, cached) : undefined) ?? findSeed(1, seeds_max);
  if (seed !== undefined) {
    mkdirSync(CACHE, { recursive: true });
    writeFileSync(file, seed);
  }
  return failures;
}

function seedArguments(simulator: SimulatorName, first: number, last: number): string[] {
  return ['dist/test/sim/run.js', simulator, `--from=${first}`, `--seeds=${last - first + 1}`, '--bail'];
}

function runTestFile(folder: string, file: string): SpawnSyncReturns<string> {
  return run(folder, ['node_modules/ava/entrypoints/cli.mjs', '--tap', join('dist', file)]);
}

function run(cwd: string, args: readonly string[], timeout = SEARCH_MS): SpawnSyncReturns<string> {
  return spawnSync(process.execPath, args, { cwd, encoding: 'utf8', timeout, maxBuffer: 2 ** 28 });
}
