// `npm test [-- --unit | --full [PART...]]`: installs, builds and runs a tier of tests. The last line is
// `N passed, N failed`.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from './build.mjs';
import { missingToolchain } from './build_native.mjs';
import { installPython, PYTHON } from './python.mjs';
import { runFiles } from './test/pool.mjs';

/** The tests of `npm run test:unit`: logic that needs no server, without the slow property tests. */
const UNIT_TESTS = [
  'layers',
  'common/(?!disk$)\\w+',
  'protocol/(?!(add_request|get_response|item_writer)$)\\w+',
  'rpc/server/http/http_reader',
  'wal/format/(?!marks$)\\w+',
  'paxos/(core|storage)/\\w+',
  'paxos/bootstrap/(machine|node_records)',
  'store/(shared|state|numbered/add|numbered/queue)/(?!(add_check|queue_index|snapshot)$)\\w+',
  'store/(named/catalog|numbered/dead_letters|numbered/delayed)/state',
  'store/named/replicated/leases/(?!(collections|histories|limits)$)\\w+',
  'store/named/replicated/workflows/\\w+',
  'producer/routing/selector',
  'consumer/dispatch/lanes',
  'lock/(command|lock_table)',
  'scheduler/(balance|weights)',
].map((pattern) => new RegExp(`^${pattern}$`));

/** The parts of the full tier. A test file belongs to the first part that matches its path in test/. */
const PARTS = {
  sim: /^sim(_core)?\/(?!mutants)/,
  'sim-queues': /^sim_queues\/(?!mutants)/,
  mutants: /^sim(_core)?\//,
  'mutants-queues': /^sim_queues\//,
  'sim-moves': /^sim_moves\//,
  disturbed: /\/disturbed$/,
  cluster: /^cluster\//,
  campaign: /^campaign\//,
  limits: /^serve\/(full_disk|isolation|many_queues|memory|memory_budget|paxos_first|workflow_memory)$/,
  serve: /^serve\//,
  operations: /^(backup|restore|security|tls|deploy)\//,
  compat: /^compat\//,
  package: /^package\//,
  gateway: /^(gateway|console|cli)\//,
  clients: /^(sdk|clients|postgres|guide)\//,
  store: /^store\//,
  log: /^(wal|paxos|replica)\//,
  rest: /./,
};

/** Each of these parts runs the queue simulator again, on the next range of seeds. */
const MORE_SEEDS = ['sim-queues-2', 'sim-queues-3', 'sim-queues-4'];
const PART_NAMES = [...Object.keys(PARTS), ...MORE_SEEDS];

/** These tests use the stream, so the full tier runs them again over HTTP. */
const SDK_TESTS = /^sdk\/client\/\w+$/;
/**
 * The Rust tests that only the full tier runs: the crash exploration of all workloads but `recover`, and the test that
 * checks the exploration itself by planting bugs in the file layer.
 */
const FULL_RUST_TESTS = ['append', 'rotate', 'compact', 'snapshot', 'mistakes_of_the_file_layer_are_found'];
const SLOWEST_FILES = 20;
const FAILURE_LINES_MAX = 40;

const root = fileURLToPath(new URL('..', import.meta.url));
const tests = join(root, 'dist', 'test');
const full = process.argv.includes('--full');
const unit = process.argv.includes('--unit');
const parts = process.argv.slice(2).filter((argument) => !argument.startsWith('--'));
if (parts.some((part) => !full || !PART_NAMES.includes(part))) {
  console.error(`usage: npm run test:full -- [PART...], where a part is one of ${PART_NAMES.join(', ')}`);
  process.exit(2);
}
const runs = (part) => !unit && (parts.length === 0 || parts.includes(part));
const test_env = { ...process.env, ...(full ? { PHXQUEUE_TEST_FULL: '1' } : {}) };

// pip runs beside npm and the build. If it fails, `installPython` below tries again and reports the reason.
const pip = unit
  ? null
  : once(spawn(process.execPath, [join(root, 'scripts', 'python.mjs')], { stdio: 'ignore' }), 'exit');
// The compiler leaves the output of renamed and deleted tests behind.
rmSync(tests, { recursive: true, force: true });
// The build installs the packages, so that cargo runs beside npm.
await build({ installs: true });
await pip;
const python_missing = unit ? null : installPython();
// The full tier starts the programs as they are shipped.
if (!full && !unit) {
  const option = await (await import('./test/bundles.mjs')).buildBundles();
  test_env.NODE_OPTIONS = `${test_env.NODE_OPTIONS ?? ''} ${option}`.trim();
}
// Node.js parses these certificates at every start, for 0.2 s. The full tier needs them for the package registries.
if (!full) delete test_env.NODE_EXTRA_CA_CERTS;
// Many container images set this variable. Each Python process would then compile its packages again.
delete test_env.PYTHONDONTWRITEBYTECODE;
// The linters go first, because some tests write files into the checkout.
const results = runs('rest') ? await lint() : [];
const other_work = pythonAndRust();
const [reports, others] = await Promise.all([typeScript(), other_work]);
results.push(...reports.map(({ passed, failures }) => ({ passed, failed: failures.length })), ...others);
printSummary();

function printSummary() {
  console.log('\n== The slowest files');
  const times = reports.flatMap((report) => report.times).sort((one, other) => other.time_ms - one.time_ms);
  for (const { name, time_ms } of times.slice(0, SLOWEST_FILES)) {
    console.log(`${(time_ms / 1_000).toFixed(1).padStart(7)} s  ${name}`);
  }
  const failures = [...reports.flatMap((report) => report.failures), ...results.flatMap(({ text }) => text ?? [])];
  if (failures.length > 0) console.log(`\n== Failures\n${failures.join('\n\n')}`);
  const sum = (list, kind) => list.reduce((total, result) => total + result[kind], 0);
  console.log(`\n${sum(reports, 'skipped')} TypeScript tests skipped; ${(process.uptime() / 60).toFixed(1)} minutes`);
  process.exitCode = sum(results, 'failed') === 0 ? 0 : 1;
  console.log(`${sum(results, 'passed')} passed, ${sum(results, 'failed')} failed`);
}

async function lint() {
  const checks = [await run('Biome', process.execPath, [bin('@biomejs', 'biome', 'bin', 'biome'), 'check', '.'])];
  if (python_missing === null) {
    checks.push(await run('ruff check', PYTHON, ['-m', 'ruff', 'check']));
    checks.push(await run('ruff format', PYTHON, ['-m', 'ruff', 'format', '--check']));
  }
  return checks.map((check) => resultOf(check, Number(check.status === 0)));
}

async function typeScript() {
  const names = readdirSync(tests, { recursive: true })
    .flatMap((path) => /^(.+)\.test\.js$/.exec(path)?.[1] ?? [])
    .sort();
  const partOf = (name) => Object.keys(PARTS).find((part) => PARTS[part].test(name));
  const isChosen = (name) => (unit ? UNIT_TESTS.some((pattern) => pattern.test(name)) : runs(partOf(name)));
  const runNames = (title, isIncluded, env) => {
    console.log(`\n== ${title}`);
    const files = names.filter(isIncluded).map((name) => join(tests, `${name}.test.js`));
    return runFiles(files, { env, other_work, silence_ms: (full ? 60 : 10) * 60_000 });
  };
  const all = [await runNames('TypeScript', isChosen, test_env)];
  if (full && runs('clients')) {
    const env = { ...test_env, PHXQUEUE_TEST_TRANSPORT: 'http' };
    all.push(await runNames('The SDK over HTTP', (name) => SDK_TESTS.test(name), env));
  }
  for (const [at, part] of MORE_SEEDS.entries()) {
    const env = { ...test_env, PHXQUEUE_TEST_SEED_RANGE: String(at + 1) };
    if (full && runs(part)) all.push(await runNames(part, (name) => name === 'sim_queues/simulation', env));
  }
  return all;
}

async function pythonAndRust() {
  return [...(runs('clients') ? await python() : []), ...(runs('log') ? await cargo() : [])];
}

async function python() {
  if (python_missing !== null) {
    console.log(`skipped ruff, mypy, pytest and the TypeScript tests that run the Python client: ${python_missing}`);
    return [];
  }
  const client = join(root, 'clients', 'python');
  const mypy = await run('mypy', PYTHON, ['-m', 'mypy'], test_env, client);
  const pytest = await run('pytest', PYTHON, ['-m', 'pytest', '--quiet'], test_env, client);
  const last_line = pytest.output.trim().split('\n').at(-1);
  const count = (kind) => Number(new RegExp(`(\\d+) ${kind}`).exec(last_line)?.[1] ?? 0);
  return [
    resultOf(mypy, Number(mypy.status === 0)),
    resultOf(pytest, count('passed'), count('failed') + count('error')),
  ];
}

async function cargo() {
  const reason = missingToolchain();
  if (reason !== null) {
    console.log(`skipped the Rust tests: ${reason}`);
    return [];
  }
  // The Node.js binding is excluded: it has no Rust tests, and its dependencies compile more slowly than the engine.
  const args = ['test', '--locked', '--quiet', '--workspace', '--no-default-features'];
  if (!full) args.push('--', '--exact', ...FULL_RUST_TESTS.flatMap((name) => ['--skip', name]));
  // Optimising pays off only for the long sweeps. The test profile keeps its assertions and overflow checks.
  // A failure names its line without debug information, which slows the compiler down.
  const profile = full ? { CARGO_PROFILE_TEST_OPT_LEVEL: '2' } : { CARGO_PROFILE_TEST_DEBUG: 'false' };
  const outcome = await run('Rust', 'cargo', args, { ...test_env, ...profile, CARGO_INCREMENTAL: '0' });
  let passed = 0;
  let failed = 0;
  for (const [, ok, bad] of outcome.output.matchAll(/(\d+) passed; (\d+) failed/g)) {
    passed += Number(ok);
    failed += Number(bad);
  }
  return [resultOf(outcome, passed, failed)];
}

function bin(...parts) {
  return join(root, 'node_modules', ...parts);
}

/** A program that exits with an error counts as a failure, even if it names no failed test. */
function resultOf({ title, status, output }, passed, failed = 0) {
  if (status === 0) return { passed, failed };
  // A CI service may keep only the end of the log, so the summary repeats the end of the program's output.
  const lines = output.trim().split('\n').slice(-FAILURE_LINES_MAX);
  return { passed, failed: Math.max(failed, 1), text: [`  ✘ ${title}`, ...lines].join('\n      ') };
}

/** Runs a program. It prints the output at the end, because the TypeScript tests may be printing meanwhile. */
async function run(title, command, args, env = process.env, cwd = root) {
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
