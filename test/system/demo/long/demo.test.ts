/** Runs the demo as a user does, including interruptions and mistakes. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

const MAIN = new URL('../../../../demo/demo.js', import.meta.url);

function isAlive(group: number): boolean {
  try {
    return process.kill(group, 0);
  } catch {
    return false;
  }
}

test.serial('Ctrl-C ends the demo promptly and leaves no process running', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-demo-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const program = `const { main } = await import(${JSON.stringify(MAIN.href)}); await main(process.argv.slice(1));`;
  const args = ['--input-type=module', '-e', program, '--', '--folder', join(folder, 'demo')];
  // The demo gets its own process group, as in a terminal.
  const child = spawn(process.execPath, args, { detached: true, stdio: ['ignore', 'pipe', 'inherit'] });
  const group = -(child.pid ?? 0);
  t.teardown(() => child.exitCode ?? process.kill(group, 'SIGKILL'));
  let output = '';
  for await (const piece of child.stdout) {
    output += piece;
    if (output.includes('Enqueuing')) break;
  }
  process.kill(group, 'SIGINT');
  const [code] = await once(child, 'exit', { signal: AbortSignal.timeout(TEST_TIMEOUT_MS) });
  t.is(code, 130, output);
  // The consumers' workers exit shortly after the consumers.
  await until('all processes are gone', () => !isAlive(group));
  t.false(isAlive(group));
});

/** Runs the demo to its end, after `setup` has run in the same process. */
function runDemo(args: readonly string[], setup = ''): { status: number | null; stderr: string } {
  const program = `${setup}; const { main } = await import(${JSON.stringify(MAIN.href)}); await main(process.argv.slice(1));`;
  return spawnSync(process.execPath, ['--input-type=module', '-e', program, '--', ...args], { encoding: 'utf8' });
}

test.serial('reports an unknown option or a folder with other files in one line, without a stack trace', (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-demo-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(join(folder, 'precious'), '');
  for (const args of [['--nonsense'], ['--folder', folder]]) {
    const { status, stderr } = runDemo(args);
    t.is(status, 1);
    t.regex(stderr, /^demo: .*\n$/);
  }
});

test.serial('after a startup timeout, the demo names the server and the log folder', (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-demo-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const racing_clock = 'let now_ms = 0; performance.now = () => (now_ms += 1e6)';
  const { status, stderr } = runDemo(['--folder', folder], racing_clock);
  t.is(status, 1);
  t.regex(stderr, /^demo: store \d is not ready after .*\nAll servers are stopped; their logs are in .*\n$/);
});
