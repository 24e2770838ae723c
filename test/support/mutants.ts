/** Mistakes that a simulator has to find, as changes to compiled code: one that does not proves nothing about the code that it passes. */
import { type SpawnSyncReturns, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import test, { type ExecutionContext } from 'ava';

/** A change of one compiled file of src/ts; each text must be there exactly once. */
export interface Change {
  readonly file: string;
  readonly from: string;
  readonly to: string;
}

export interface Mutant {
  readonly name: string;
  readonly changes: readonly Change[];
}

/** A simulator and what it runs. */
export interface Simulator {
  /** Folder of its `run.js`. */
  readonly folder: string;
  /** Compiled folders and files that it needs. */
  readonly parts: readonly string[];
  readonly seeds_max: number;
}

const COMPILED = fileURLToPath(new URL('../..', import.meta.url));
const SOURCE = join('src', 'ts');
const FULL = process.env['PHXQUEUE_TEST_FULL'] === '1';
/** For all seeds on a machine that is busy with something else, too. */
const TIMEOUT_MS = 20 * 60_000;

/** Makes tests of whether the mutants still apply, named `title`, and can be run, and a long one for each of them. */
export function testMutants(title: string, mutants: readonly Mutant[], simulator: Simulator): void {
  const { seeds_max } = simulator;
  test(title, (t) => {
    for (const mutant of mutants) t.notThrows(() => changedFiles(mutant));
  });
  test('the copy in which mutants run passes a seed where nothing is changed', (t) => {
    const path = folder(t);
    buildMutant({ name: 'none', changes: [] }, simulator, path);
    const { status, stdout, stderr } = simulate({ ...simulator, seeds_max: 1 }, path);
    t.is(status, 0, stdout + stderr);
  });
  for (const mutant of mutants) {
    const run = FULL ? test.serial : test.serial.skip;
    run(`found: ${mutant.name}`, (t) => {
      t.timeout(TIMEOUT_MS + 10_000);
      const path = folder(t);
      buildMutant(mutant, simulator, path);
      const { status, stdout } = simulate(simulator, path);
      t.not(
        status,
        null,
        `not found in ${TIMEOUT_MS / 60_000} minutes: the machine may be too slow for ${seeds_max} seeds`,
      );
      t.is(status, 1, `not found in ${seeds_max} seeds`);
      const found = /seed \d+ FAILED: .*/.exec(stdout);
      t.truthy(found, `it died otherwise: ${stdout}`);
      t.log(found?.[0]);
    });
  }
}

function folder(t: ExecutionContext): string {
  const path = mkdtempSync(join(tmpdir(), 'phxqueue-mutant-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

function simulate(simulator: Simulator, path: string): SpawnSyncReturns<string> {
  const args = [join(path, simulator.folder, 'run.js'), '--seeds', String(simulator.seeds_max), '--bail'];
  return spawnSync(process.execPath, args, { encoding: 'utf8', timeout: TIMEOUT_MS });
}

/** The files that a mutant changes, by name, as they are then. Throws if a text to change is not found once. */
function changedFiles({ name, changes }: Mutant): ReadonlyMap<string, string> {
  const texts = new Map<string, string>();
  for (const { file, from, to } of changes) {
    const pieces = (texts.get(file) ?? readFileSync(join(COMPILED, SOURCE, file), 'utf8')).split(from);
    if (pieces.length !== 2) throw new Error(`${name}: "${from}" is ${pieces.length - 1} times in ${file}`);
    texts.set(file, pieces.join(to));
  }
  return texts;
}

/** Writes simulator and program, with the mutant's changes, into `path`. */
function buildMutant(mutant: Mutant, { folder, parts }: Simulator, path: string): void {
  for (const part of [folder, ...parts]) {
    mkdirSync(dirname(join(path, part)), { recursive: true });
    cpSync(join(COMPILED, part), join(path, part), { recursive: true });
  }
  writeFileSync(join(path, 'package.json'), '{"type":"module"}\n');
  for (const [file, text] of changedFiles(mutant)) writeFileSync(join(path, SOURCE, file), text);
}
