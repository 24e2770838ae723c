// `npm test [-- --unit | --full]`: installs, builds and runs a tier of tests. The last line is `N passed, N failed`.
import { spawn } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from './build.mjs';
import { missingToolchain } from './build_native.mjs';
import { install } from './install.mjs';
import { installPython, PYTHON } from './python.mjs';

const root = fileURLToPath(new URL('..', import.meta.url));
const full = process.argv.includes('--full');
const unit = process.argv.includes('--unit');
const test_env = { ...process.env, ...(full ? { PHXQUEUE_TEST_FULL: '1' } : {}) };

/** The tests of `npm run test:unit`: logic that needs no server, without the slow property tests. */
const UNIT_TESTS = [
  'layers',
  'common/!(disk)',
  'protocol/!(add_request|get_response|item_writer)',
  'rpc/server/http/http_reader',
  'wal/format/!(marks)',
  'paxos/{core,storage}/*',
  'paxos/bootstrap/{machine,node_records}',
  'store/{shared,state,numbered/add,numbered/queue}/!(add_check|queue_index|snapshot)',
  'store/{named/catalog,numbered/dead_letters,numbered/delayed}/state',
  'store/named/replicated/leases/!(collections|histories|limits)',
  'producer/routing/selector',
  'consumer/dispatch/lanes',
  'lock/{command,lock_table}',
  'scheduler/{balance,weights}',
].map((pattern) => `dist/test/${pattern}.test.js`);

/** These tests use the stream, so the full tier runs them again over HTTP. */
const SDK_TESTS = ['dist/test/sdk/client/*.test.js'];

install(root);
const python_missing = unit ? null : installPython();
// The compiler leaves the output of renamed and deleted tests behind.
rmSync(join(root, 'dist', 'test'), { recursive: true, force: true });
await build();
const results = unit ? [await ava(UNIT_TESTS)] : [await lint(), await ava(), await python(), await cargo()];
if (full) results.push(await ava(SDK_TESTS, { PHXQUEUE_TEST_TRANSPORT: 'http' }, 'The SDK over HTTP'));
const sum = (kind) => results.reduce((total, result) => total + result[kind], 0);
process.exitCode = sum('failed') === 0 ? 0 : 1;
console.log(`${sum('passed')} passed, ${sum('failed')} failed`);

async function lint() {
  console.log('\n== lint');
  const { status } = await run(process.execPath, [bin('@biomejs', 'biome', 'bin', 'biome'), 'check', '.']);
  return status === 0 ? { passed: 1, failed: 0 } : { passed: 0, failed: 1 };
}

async function ava(files = [], env = {}, title = 'TypeScript') {
  console.log(`\n== ${title}${full ? ', with the long campaigns' : ''}`);
  const { status, output } = await run(process.execPath, [bin('ava', 'entrypoints', 'cli.mjs'), ...files], {
    ...test_env,
    ...env,
  });
  const count = (mark) => output.match(new RegExp(`^ +${mark} `, 'gm'))?.length ?? 0;
  const failed = count('✘');
  // A crash or an import error fails the run without failing a test.
  return { passed: count('✔'), failed: status !== 0 && failed === 0 ? 1 : failed };
}

async function python() {
  console.log('\n== Python');
  if (python_missing !== null) {
    console.log(`skipped ruff, mypy, pytest and the TypeScript tests that run the Python client: ${python_missing}`);
    return { passed: 0, failed: 0 };
  }
  const client = join(root, 'clients', 'python');
  const checks = [
    await run(PYTHON, ['-m', 'ruff', 'check']),
    await run(PYTHON, ['-m', 'ruff', 'format', '--check']),
    await run(PYTHON, ['-m', 'mypy'], test_env, client),
  ];
  const { status, output } = await run(PYTHON, ['-m', 'pytest', '--quiet'], test_env, client);
  const count = (kind) => Number(new RegExp(`(\\d+) ${kind}`).exec(output.trim().split('\n').at(-1))?.[1] ?? 0);
  const failed_checks = checks.filter((check) => check.status !== 0).length;
  const failed_tests = Math.max(count('failed') + count('error'), Number(status !== 0));
  return { passed: checks.length - failed_checks + count('passed'), failed: failed_checks + failed_tests };
}

async function cargo() {
  console.log('\n== Rust');
  const reason = missingToolchain();
  if (reason !== null) {
    console.log(`skipped: ${reason}`);
    return { passed: 0, failed: 0 };
  }
  // The Node.js binding is excluded: it has no Rust tests, and its dependencies compile more slowly than the engine.
  const args = ['test', '--locked', '--quiet', '--workspace', '--no-default-features'];
  // Optimising pays off only for the long sweeps. The test profile keeps its assertions and overflow checks.
  const env = full ? { ...test_env, CARGO_PROFILE_TEST_OPT_LEVEL: '2' } : test_env;
  const { status, output } = await run('cargo', args, env);
  let passed = 0;
  let failed = 0;
  for (const [, ok, bad] of output.matchAll(/(\d+) passed; (\d+) failed/g)) {
    passed += Number(ok);
    failed += Number(bad);
  }
  return { passed, failed: status !== 0 && failed === 0 ? 1 : failed };
}

function bin(...parts) {
  return join(root, 'node_modules', ...parts);
}

/** Runs a program, and both prints and returns its output. */
function run(command, args, env = process.env, cwd = root) {
  return new Promise((resolve) => {
    const child = spawn(command, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
    let output = '';
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text) => {
        output += text;
        process.stdout.write(text);
      });
    }
    child.once('error', (error) => resolve({ status: -1, output: error.message }));
    child.once('close', (status) => resolve({ status, output }));
  });
}
