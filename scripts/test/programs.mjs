// The checks that other programs make: the linters, mypy, pytest and cargo. Each resolves to a list of results.
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { missingToolchain } from '../build/native.mjs';
import { PYTHON } from '../python.mjs';
import { partOf, pathsIn, ROOT } from './parts.mjs';
import { runnable } from './platforms.mjs';

const PYTHON_CLIENT = join(ROOT, 'clients', 'python');
/** The crash exploration of all workloads but `recover`, and the test that plants bugs for it in the file layer. */
const LONG_RUST_TESTS = ['append', 'rotate', 'compact', 'snapshot', 'mistakes_of_the_file_layer_are_found'];
const FAILURE_LINES_MAX = 40;

/** Lints the TypeScript and JavaScript. */
export async function biome() {
  const program = join(ROOT, 'node_modules', '@biomejs', 'biome', 'bin', 'biome');
  return [checkResultOf(await run('Biome', process.execPath, [program, 'check', '.']))];
}

/** Lints the Python code. */
export async function ruff() {
  return [
    checkResultOf(await run('ruff check', PYTHON, ['-m', 'ruff', 'check'])),
    checkResultOf(await run('ruff format', PYTHON, ['-m', 'ruff', 'format', '--check'])),
  ];
}

/** Checks the types of the Python client. */
export async function mypy(env) {
  const outcome = await run('mypy', PYTHON, ['-m', 'mypy', '--platform=linux'], env, PYTHON_CLIENT);
  return [checkResultOf(outcome)];
}

/** Runs the Python client's tests of one part. */
export async function pytest(part, env) {
  const names = pathsIn(join(PYTHON_CLIENT, 'tests')).filter(
    (path) => /\btest_\w+\.py$/.test(path) && partOf(path) === part,
  );
  const files = runnable(names)
    .map((path) => join('tests', path))
    .sort();
  if (files.length === 0) return [];
  const outcome = await run(`pytest, ${part}`, PYTHON, ['-m', 'pytest', '--quiet', ...files], env, PYTHON_CLIENT);
  const last_line = outcome.output.trim().split('\n').at(-1);
  const count = (kind) => Number(new RegExp(`(\\d+) ${kind}`).exec(last_line)?.[1] ?? 0);
  return [resultOf(outcome, count('passed'), count('failed') + count('error'))];
}

/** Runs the Rust tests of one part. The soak recovers from far more disk images than the other parts. */
export async function cargo(part, env) {
  const reason = missingToolchain();
  if (reason !== null) {
    console.log(`skipped the Rust tests: ${reason}`);
    return [];
  }
  // The Node.js bindings are excluded: they have no Rust tests, and their dependencies compile more slowly than the rest.
  const args = ['test', '--locked', '--quiet', '--workspace', '--no-default-features', '--', '--exact'];
  if (part === 'quick') args.push(...LONG_RUST_TESTS.flatMap((name) => ['--skip', name]));
  if (part === 'long') args.push(...LONG_RUST_TESTS);
  // Optimising pays off only for the long sweeps. The test profile keeps its assertions and overflow checks.
  // A failure names its line without debug information, which slows the compiler down.
  const profile = part === 'quick' ? { CARGO_PROFILE_TEST_DEBUG: 'false' } : { CARGO_PROFILE_TEST_OPT_LEVEL: '2' };
  const size = { PHXQUEUE_TEST_FULL: part === 'soak' ? '1' : '0' };
  const outcome = await run(`Rust, ${part}`, 'cargo', args, { ...env, ...profile, ...size, CARGO_INCREMENTAL: '0' });
  let passed = 0;
  let failed = 0;
  for (const [, ok, bad] of outcome.output.matchAll(/(\d+) passed; (\d+) failed/g)) {
    passed += Number(ok);
    failed += Number(bad);
  }
  return [resultOf(outcome, passed, failed)];
}

/** A linter or type checker counts as one test. */
export function checkResultOf(outcome) {
  return resultOf(outcome, Number(outcome.status === 0));
}

/** A program that exits with an error counts as a failure, even if it names no failed test. */
export function resultOf({ title, status, output }, passed, failed = 0) {
  if (status === 0) return { passed, failures: [] };
  // A CI service may keep only the end of the log, so the summary repeats the end of the program's output.
  const lines = output.trim().split('\n').slice(-FAILURE_LINES_MAX);
  return { passed, failed: Math.max(failed, 1), failures: [[`  ✘ ${title}`, ...lines].join('\n      ')] };
}

/** Runs a program. It prints the output at the end, because the TypeScript tests may be printing meanwhile. */
export async function run(title, command, args, env = process.env, cwd = ROOT) {
  const began_ms = performance.now();
  const child = spawn(command, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
  let output = '';
  const append = (text) => {
    output += text;
  };
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', append);
  child.once('error', ({ message }) => append(message));
  const status = await new Promise((resolve) => child.once('close', resolve));
  console.log(`\n== ${title} (${((performance.now() - began_ms) / 1_000).toFixed(0)} s)\n${output}`);
  return { title, status, output };
}
