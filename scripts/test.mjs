// `npm test` and `npm run test:full`: installs, builds and runs tests. The last line is `N passed, N failed`.
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { installPython } from './python.mjs';
import { readArguments } from './test/arguments.mjs';
import { compiledPath, PARTS, partOf, ROOT, testNames, testNamesIn } from './test/parts.mjs';
import { runnable } from './test/platforms.mjs';
import { runFiles } from './test/pool.mjs';
import { cargo, lint, mypy, pytest } from './test/programs.mjs';
import { environmentsOf, installAndBuild } from './test/setup.mjs';

const USAGE = `usage: npm test -- [--no-build] [FILE or FOLDER in test/ ...]
       npm run test:full -- [--no-build] [--part ${PARTS.join('|')}] [FILE or FOLDER in test/ ...]`;
const OPTIONS = {
  full: { type: 'boolean' },
  part: { type: 'string', multiple: true },
  'no-build': { type: 'boolean' },
};
/** These tests use the stream, so the long part runs them again over HTTP. */
const SDK_TESTS = /^(?:system\/)?sdk\/client\//;
const SLOWEST_FILES = 20;

const { values, paths, refuse } = readArguments(USAGE, OPTIONS);
for (const part of values.part ?? []) if (!PARTS.includes(part)) refuse(`there is no part ${part}`);
const is_whole = paths.length === 0;
const names = is_whole ? testNames() : testNamesIn(paths);
const parts = values.part ?? (values.full || !is_whole ? PARTS : ['quick']);
if (!names.some((name) => parts.includes(partOf(name)))) {
  refuse(`these tests belong to the part ${partOf(names[0])}. The soak runs with: npm run soak`);
}
if (!is_whole && names.some((name) => partOf(name) === 'soak')) console.log('The files in soak/ need: npm run soak');

if (!values['no-build']) await installAndBuild();
if (is_whole && parts.includes('long')) await (await import('../dist/test/compat/release_build.js')).buildReleases();
const build_s = process.uptime();
const python_missing = installPython();
if (python_missing !== null) console.log(`skipped ruff, mypy and the tests of the Python client: ${python_missing}`);
const results = [];
for (const part of parts) await runPart(part);
printSummary();

async function runPart(part) {
  const files = runnable(names.filter((name) => partOf(name) === part)).map(compiledPath);
  if (files.length === 0) return;
  // The linters go first, because some tests write files into the checkout.
  if (is_whole && part === 'quick') results.push(...(await lint(python_missing === null)));
  const { env, shipped_env } = await environmentsOf(part);
  const silence_ms = (part === 'long' ? 60 : 10) * 60_000;
  console.log(`\n== TypeScript, ${part}`);
  const other_work = is_whole ? runPythonAndRust(part, env) : undefined;
  results.push(await runFiles(files, { env, shipped_env, other_work, silence_ms }));
  if (is_whole && part === 'long') {
    console.log('\n== The SDK over HTTP');
    const sdk_files = names.filter((name) => SDK_TESTS.test(name)).map(compiledPath);
    for (const each of [env, shipped_env]) each.PHXQUEUE_TEST_TRANSPORT = 'http';
    results.push(await runFiles(sdk_files, { env, shipped_env, silence_ms }));
  }
}

async function runPythonAndRust(part, env) {
  const python = async () => {
    if (python_missing !== null) return;
    results.push(...(await pytest(part, env)));
    if (part === 'quick') results.push(...(await mypy(env)));
  };
  const [rust] = await Promise.all([cargo(part, env), python()]);
  results.push(...rust);
}

function printSummary() {
  const times = results
    .flatMap((result) => result.times ?? [])
    .sort((one, other) => other.time_ms - one.time_ms)
    .map(({ name, time_ms }) => `${(time_ms / 1_000).toFixed(1).padStart(7)} s  ${name}\n`);
  mkdirSync(join(ROOT, 'target'), { recursive: true });
  writeFileSync(join(ROOT, 'target', 'test_times.txt'), times.join(''));
  console.log(`\n== The slowest files (target/test_times.txt has all)\n${times.slice(0, SLOWEST_FILES).join('')}`);
  const failures = results.flatMap((result) => result.failures);
  if (failures.length > 0) console.log(`== Failures\n${failures.join('\n\n')}\n`);
  const sum = (countOf) => results.reduce((total, result) => total + countOf(result), 0);
  const minutes = ((process.uptime() - build_s) / 60).toFixed(1);
  console.log(`${sum(({ skipped = 0 }) => skipped)} TypeScript tests skipped; ${minutes} minutes after the build`);
  console.log(`${sum(({ passed }) => passed)} passed, ${sum((each) => each.failed ?? each.failures.length)} failed`);
  process.exitCode = failures.length === 0 ? 0 : 1;
}
