/**
 * Applies mutants. Each mutant is a deliberate bug, patched into a copy of the compiled code. A
 * simulator that misses such bugs would prove nothing about the real code.
 */
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { ExecutionContext } from 'ava';
import { transformSync } from 'esbuild';

/** A replacement in one compiled file of src/ts. `from` must occur exactly once. */
export interface Change {
  readonly file: string;
  readonly from: string;
  readonly to: string;
}

/** A deliberate bug. */
export interface Mutant {
  readonly name: string;
  readonly changes: readonly Change[];
}

/** A mutant, and the failure that it must cause. */
export interface PlantedMutant extends Mutant {
  /** Matches the simulator's message. With a `test_file`, it matches the title or the report of a failed test. */
  readonly violation: RegExp;
  /** The compiled test file that must fail instead, for a bug that random faults trigger too rarely. */
  readonly test_file?: string;
}

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
const SOURCE = join('dist', 'src', 'ts');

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
