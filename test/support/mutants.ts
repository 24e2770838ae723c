/**
 * Mutation tests for the simulators. Each mutant is a deliberate bug, patched into a copy of the compiled code. A
 * simulator that misses such bugs would prove nothing about the real code.
 */
import { type SpawnSyncReturns, spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import { transformSync } from 'esbuild';

const fullTest = test.serial.skip;

/** A replacement in one compiled file of src/ts. `from` must occur exactly once. */
export interface Change {
  readonly file: string;
  readonly from: string;
  readonly to: string;
}

/** The simulators, by their folder in test/. */
export type SimulatorName = 'sim' | 'sim_core' | 'sim_queues' | 'sim_moves';

/** A deliberate bug. */
export interface Mutant {
  readonly name: string;
  readonly changes: readonly Change[];
  /** For each simulator, a seed that is known to catch the bug. Other seeds are tried only if this seed misses it. */
  readonly seeds?: Partial<Record<SimulatorName, number>>;
  /** The failure that the simulator must report. By default, any failure counts. */
  readonly violation?: RegExp;
  /** The compiled test file that must fail instead, for a bug that random faults trigger too rarely. */
  readonly test_file?: string;
}

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
const SOURCE = join('dist', 'src', 'ts');
/** Allows for a search through all seeds on a busy machine. */
const TIMEOUT_MS = 30 * 60_000;

/** Declares a quick test that all mutants still apply, and one test per mutant for the full tier. */
export function testMutants(simulator: SimulatorName, mutants: readonly Mutant[], seeds_max: number): void {
  test('every mutant applies to the compiled code', (t) => {
    for (const mutant of mutants) t.notThrows(() => mutatedFiles(mutant));
  });

  fullTest('an unchanged copy passes the simulator and the test files', (t) => {
    t.timeout(TIMEOUT_MS);
    const folder = copyProject(t, { name: 'none', changes: [] });
    const files = new Set(mutants.flatMap(({ test_file }) => test_file ?? []));
    const runs = [simulate(folder, simulator, 1, 1), ...[...files].map((file) => runTestFile(folder, file))];
    for (const { status, stdout, stderr } of runs) t.is(status, 0, stdout + stderr);
  });

  for (const mutant of mutants) {
    fullTest(`catches: ${mutant.name}`, (t) => {
      t.timeout(2 * TIMEOUT_MS);
      const folder = copyProject(t, mutant);
      if (mutant.test_file !== undefined) {
        t.regex(runTestFile(folder, mutant.test_file).stdout, /^not ok \d+ - (?!.*Uncaught exception)/m);
        return;
      }
      const seed = mutant.seeds?.[simulator];
      const known = seed === undefined ? null : findFailure(folder, simulator, mutant, seed, seed);
      const failure = known ?? findFailure(folder, simulator, mutant, 1, seeds_max);
      t.not(failure, null, `not caught within ${seeds_max} seeds or ${TIMEOUT_MS / 60_000} minutes`);
      t.log(known ?? `record this seed with the mutant: ${failure}`);
    });
  }
}

/** The first failure in a range of seeds that matches the mutant's `violation`. One bug may break several rules. */
function findFailure(
  folder: string,
  simulator: SimulatorName,
  { violation = /./ }: Mutant,
  first: number,
  last: number,
): string | null {
  for (let from = first; from <= last; ) {
    const { status, stdout } = simulate(folder, simulator, from, last - from + 1);
    const failures = status === 1 ? [...stdout.matchAll(/seed (\d+) FAILED: .*/g)] : [];
    if (failures.length === 0) break;
    for (const [failure] of failures) if (violation.test(failure)) return failure;
    from = Math.max(...failures.map(([, seed]) => Number(seed))) + 1;
  }
  return null;
}

function simulate(folder: string, simulator: SimulatorName, from: number, seeds: number): SpawnSyncReturns<string> {
  return run(folder, [`dist/test/${simulator}/run.js`, '--from', String(from), '--seeds', String(seeds), '--bail']);
}

function runTestFile(folder: string, file: string): SpawnSyncReturns<string> {
  return run(folder, ['node_modules/ava/entrypoints/cli.mjs', '--tap', join('dist', file)]);
}

function run(cwd: string, args: readonly string[]): SpawnSyncReturns<string> {
  return spawnSync(process.execPath, args, { cwd, encoding: 'utf8', timeout: TIMEOUT_MS });
}

/**
 * Returns the new text of each file that the mutant changes. Throws unless each `from` occurs exactly once and the result
 * is valid JavaScript.
 */
export function mutatedFiles({ name, changes }: Mutant): ReadonlyMap<string, string> {
  const texts = new Map<string, string>();
  for (const { file, from, to } of changes) {
    const pieces = (texts.get(file) ?? readFileSync(join(ROOT, SOURCE, file), 'utf8')).split(from);
    if (pieces.length !== 2) throw new Error(`${name}: "${from}" occurs ${pieces.length - 1} times in ${file}`);
    texts.set(file, pieces.join(to));
  }
  for (const text of texts.values()) transformSync(text, { sourcefile: name, logLevel: 'silent' });
  return texts;
}

/** Copies the compiled project into a temporary folder and applies the mutant there. */
export function copyProject(t: ExecutionContext, mutant: Mutant): string {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-mutant-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const filter = (path: string): boolean => !/\.(?:map|d\.ts)$/.test(path);
  for (const name of ['dist', 'bin', 'package.json'])
    cpSync(join(ROOT, name), join(folder, name), { recursive: true, filter });
  for (const name of ['node_modules', 'native', 'src']) symlinkSync(join(ROOT, name), join(folder, name));
  for (const [file, text] of mutatedFiles(mutant)) writeFileSync(join(folder, SOURCE, file), text);
  return folder;
}
