/** The coverage behind `npm run guards` must see every process, however it ends. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import test from 'ava';
import { transformSync } from 'esbuild';
import { like } from '../../support/like.js';

const { collectCoverage, guardsOf } = await import(pathToFileURL('scripts/test/coverage.mjs').href);

/** The interface shifts the lines of the source against those of the compiled module. */
const SOURCE = `interface Unused {
  field: number;
}
export function check(caller: string): number {
  if (caller === 'parent') return 1;
  if (caller === 'killed') {
    throw new Error(caller);
  }
  if (caller === 'unknown') return 3;
  if (caller === 'no guard') caller = '';
  return 0;
}
export function unused(caller: string): void {
  if (caller === 'parent') return;
}
`;

/** The parent kills its child as soon as that has taken its guard. */
const PROGRAM = `import { fork } from 'node:child_process';
import { check } from './product/checks.mjs';
if (process.send === undefined) {
  check('parent');
  const child = fork(process.argv[1]).on('message', () => child.kill('SIGKILL'));
} else {
  process.on('message', () => undefined);
  try { check('killed'); } catch { process.send('taken'); }
}`;

test('lists the guards by their lines in the source, and counts those of a killed child process', async (t) => {
  const folder = realpathSync(mkdtempSync(join(tmpdir(), 'guards-')));
  t.teardown(() => rmSync(folder, { recursive: true }));
  const [product, program] = [join(folder, 'product'), join(folder, 'program.mjs')];
  const { code, map } = transformSync(SOURCE, { loader: 'ts', sourcefile: 'checks.ts', sourcemap: true });
  mkdirSync(product);
  for (const [name, text] of Object.entries({ 'checks.ts': SOURCE, 'checks.mjs': code, 'checks.mjs.map': map }))
    writeFileSync(join(product, name), text);
  writeFileSync(program, PROGRAM);
  const run = (env: NodeJS.ProcessEnv) => once(spawn(process.execPath, [program], { env, stdio: 'inherit' }), 'exit');
  const coverage = await collectCoverage([product], run);
  like(t, await guardsOf(join(product, 'checks.mjs'), coverage), {
    length: 4,
    0: { line: 5, is_taken: true },
    1: { line: 6, is_taken: true, text: "if (caller === 'killed') { throw new Error(caller); }" },
    2: { line: 9, is_taken: false },
    3: { line: 14, is_taken: false },
  });
});
