/** The demonstration as a person runs it, and ends it. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { PATIENCE_MS, until } from '../support/patience.js';

const MAIN = new URL('../../src/ts/cli/demo.js', import.meta.url);

function lives(group: number): boolean {
  try {
    return process.kill(group, 0);
  } catch {
    return false;
  }
}

test('Ctrl-C, which stops the servers too, ends the demonstration soon, and leaves nothing running', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-demo-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const program = `const { main } = await import(${JSON.stringify(MAIN.href)}); await main(process.argv.slice(1));`;
  const args = ['--input-type=module', '-e', program, '--', '--folder', join(folder, 'demo')];
  // A group of its own, as in a terminal.
  const child = spawn(process.execPath, args, { detached: true, stdio: ['ignore', 'pipe', 'inherit'] });
  const group = -(child.pid ?? 0);
  t.teardown(() => child.exitCode ?? process.kill(group, 'SIGKILL'));
  let output = '';
  for await (const piece of child.stdout) {
    output += piece;
    if (output.includes('Enqueuing')) break;
  }
  process.kill(group, 'SIGINT');
  const [code] = await once(child, 'exit', { signal: AbortSignal.timeout(PATIENCE_MS) });
  t.is(code, 130, output);
  // Workers of consumers go right behind them.
  await until('all processes are gone', () => !lives(group));
  t.false(lives(group));
});
