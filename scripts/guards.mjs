// `npm run guards`: runs the quick tests under V8's coverage, and lists the guards that none of them takes.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Command } from 'commander';
import { installPython, PYTHON } from './python.mjs';
import { collectCoverage, guardsOf } from './test/coverage.mjs';
import { CI_PARTS, compiledPath, partOf, testNames } from './test/parts.mjs';
import { runFiles } from './test/pool.mjs';

const FOLDERS = [
  'store/queue',
  'store/features',
  'store/delivery',
  'store/cluster',
  'store/host',
  'paxos',
  'gateway',
  'sdk',
  'postgres',
];
/** The name under which `--tests` selects the Python client's tests, which start nodes too. */
const PYTEST = 'pytest';
const TEXT_MAX = 160;

const root = fileURLToPath(new URL('..', import.meta.url));
const SOURCES = join(root, 'src', 'ts');
const COMPILED = join(root, 'dist', 'src', 'ts');
/** The guards that have been taken, each as its module and its name. */
const SAVED = join(root, 'target', 'guards.json');

const command = new Command('npm run guards --')
  .description('Lists the guards that no test of CI takes. Run `npm run build` first.')
  .argument('[folders...]', 'folders in src/ts', FOLDERS)
  .option('--tests <regex>', `runs only the tests whose path in test/ matches; "${PYTEST}" names the Python tests`, '')
  .option('--add', 'also counts the guards that earlier runs have taken')
  .option('--saved', 'runs no test, and lists what the earlier runs have left')
  .parse();
const options = command.opts();
const [folders] = command.processedArgs;
for (const folder of folders) {
  if (!existsSync(join(COMPILED, folder))) command.error(`dist/src/ts has no folder ${folder}; is the checkout built?`);
}
if (options.saved && !existsSync(SAVED)) command.error('no run has been saved; leave out --saved');
const tests = [...testNames().filter((name) => CI_PARTS.includes(partOf(name))), PYTEST].filter((name) =>
  name.match(options.tests),
);
if (tests.length === 0) command.error(`no test matches ${options.tests}`);

// Exiting deletes the reports of an interrupted run.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));
// A run records the default folders too, so that runs for different folders add up.
const recorded = [...FOLDERS, ...folders];
const coverage = options.saved
  ? { result: [] }
  : await collectCoverage(
      recorded.map((folder) => join(COMPILED, folder)),
      runTests,
    );
const has_earlier = (options.add || options.saved) && existsSync(SAVED);
const taken = new Set(has_earlier ? JSON.parse(readFileSync(SAVED, 'utf8')) : []);
const guards = new Map();
for (const module of new Set((options.saved ? folders : recorded).flatMap(modulesIn))) {
  guards.set(module, await guardsOf(join(COMPILED, `${module}.js`), coverage));
  for (const { name, is_taken } of guards.get(module)) if (is_taken) taken.add(`${module} ${name}`);
}
mkdirSync(dirname(SAVED), { recursive: true });
writeFileSync(SAVED, JSON.stringify([...taken]));
console.log(`\n${folders.map(printGuards).join('\n')}`);

/** Prints the guards of a folder that are left, and returns its line of the summary. */
function printGuards(folder) {
  const all = modulesIn(folder).flatMap((module) => guards.get(module).map((guard) => ({ module, ...guard })));
  const left = all.filter(({ module, name }) => !taken.has(`${module} ${name}`));
  for (const { module, line, text } of left) console.log(`src/ts/${module}.ts:${line}  ${text.slice(0, TEXT_MAX)}`);
  return `${folder}: ${left.length} of ${all.length} guards not taken`;
}

async function runTests(env) {
  // As in `npm test`, this saves 0.2 s at each start.
  delete env.NODE_EXTRA_CA_CERTS;
  const files = tests.filter((name) => name !== PYTEST).map(compiledPath);
  const { passed, failures } = await runFiles(files, { env, silence_ms: 10 * 60_000, print: console.error });
  let failed = failures.length;
  if (tests.includes(PYTEST)) failed += await pytest(env);
  console.error(`${passed} passed, ${failed} failed${failed > 0 ? ', so the list may be too long' : ''}`);
  process.exitCode = failed === 0 ? 0 : 1;
}

/** Resolves to 1 if a test fails, and otherwise to 0. */
async function pytest(env) {
  const missing = installPython();
  if (missing !== null) {
    console.error(`skipped pytest: ${missing}`);
    return 0;
  }
  const cwd = join(root, 'clients', 'python');
  const [status] = await once(
    spawn(PYTHON, ['-m', 'pytest', '--quiet', '--ignore-glob=*/long'], { cwd, env, stdio: ['ignore', 2, 2] }),
    'exit',
  );
  return Number(status !== 0);
}

/** The sources decide, because the compiler leaves the output of deleted files behind. */
function modulesIn(folder) {
  const names = namesIn(join(SOURCES, folder), '.ts').filter((name) => !name.endsWith('.d'));
  return names.map((name) => join(folder, name));
}

function namesIn(folder, suffix) {
  const paths = readdirSync(folder, { recursive: true }).filter((path) => path.endsWith(suffix));
  return paths.map((path) => path.slice(0, -suffix.length)).sort();
}
