// `npm run soak`: runs the searches until all have ended or the time is over. The next run on the same code continues.
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { installPython } from './python.mjs';
import { readArguments } from './test/arguments.mjs';
import { compiledPath, partOf, ROOT, testNames, testNamesIn } from './test/parts.mjs';
import { runFiles } from './test/pool.mjs';
import { cargo, pytest } from './test/programs.mjs';
import { environmentsOf, installAndBuild } from './test/setup.mjs';

const USAGE = 'usage: npm run soak -- [--minutes LIMIT] [--restart] [--no-build] [FILE or FOLDER in test/ ...]';
const OPTIONS = { minutes: { type: 'string' }, restart: { type: 'boolean' }, 'no-build': { type: 'boolean' } };
const PROGRESS_FILE = join(ROOT, 'target', 'soak.json');
/** The other programs that search, by their names in the progress file. */
const PROGRAMS = {
  'the long Python tests': (env) => (python_missing === null ? pytest('long', env) : []),
  'the Rust tests': (env) => cargo('soak', env),
};
/** The progress is saved after this many ordinary files, and within a search after the first test beyond this time. */
const FILES_PER_STEP = 12;
const STEP_MS = 60_000;

const { values, paths, refuse } = readArguments(USAGE, OPTIONS);
if (!(Number(values.minutes ?? 1) > 0)) refuse('--minutes must be a positive number');
const all = paths.length === 0 ? testNames() : testNamesIn(paths);
const searches = all.filter((name) => partOf(name) === 'soak');
// These files also run elsewhere. Here they draw random seeds, try more cases, and use the shipped log and programs.
const ordinary = all.filter((name) => partOf(name) !== 'soak');
const wanted = [...ordinary, ...searches, ...(paths.length === 0 ? Object.keys(PROGRAMS) : [])];

if (!values['no-build']) await installAndBuild();
const python_missing = installPython();
if (python_missing !== null) console.log(`skipped the tests that start Python: ${python_missing}`);
const end_ms = Date.now() + 60_000 * Number(values.minutes ?? Number.POSITIVE_INFINITY);
const options = { ...(await environmentsOf('soak')), silence_ms: 60 * 60_000 };
const progress = loadProgress();
// The searches take turns, so that a short soak tries some of each.
while (unfinished(wanted).length > 0 && hasTime()) {
  for (const name of unfinished(searches)) if (hasTime()) await continueSearch(name);
  const files = unfinished(ordinary).slice(0, FILES_PER_STEP);
  const program = unfinished(wanted).find((name) => name in PROGRAMS);
  if (!hasTime()) break;
  if (files.length > 0) record(files, [await runFiles(files.map(compiledPath), options)]);
  else if (program !== undefined) record([program], await PROGRAMS[program](options.env));
}
printSummary();

function hasTime() {
  return Date.now() < end_ms;
}

function unfinished(names) {
  return names.filter((name) => !progress.finished.includes(name));
}

/** Results hold for the code that produced them, so another commit, an edit or a chosen seed starts afresh. */
function loadProgress() {
  const git = (...args) => spawnSync('git', args, { cwd: ROOT, maxBuffer: 2 ** 30 }).stdout ?? '';
  const settings = Object.entries(process.env).filter(([name]) => name.startsWith('PHXQUEUE_TEST_'));
  const inputs = [git('rev-parse', 'HEAD'), git('diff', 'HEAD'), ...settings.sort()];
  const code = createHash('sha256').update(inputs.join()).digest('hex');
  const saved = existsSync(PROGRESS_FILE) && !values.restart ? JSON.parse(readFileSync(PROGRESS_FILE, 'utf8')) : {};
  return saved.code === code ? saved : { code, finished: [], titles: {}, passed: 0, skipped: 0, failures: [] };
}

async function continueSearch(name) {
  const done_titles = progress.titles[name] ?? [];
  const until_ms = Math.min(end_ms, Date.now() + STEP_MS);
  const report = await runFiles([compiledPath(name)], options, { done_titles, until_ms });
  progress.titles[name] = [...done_titles, ...report.titles];
  // A file that ends no test has crashed or hung, which the report has as a failure.
  const is_over = report.unfinished === 0 || report.titles.length === 0;
  record(is_over ? [name] : [], [{ ...report, skipped: is_over ? report.skipped : 0 }]);
}

function record(finished, results) {
  progress.finished.push(...finished);
  for (const { passed, skipped = 0, failures } of results) {
    progress.passed += passed;
    progress.skipped += skipped;
    progress.failures.push(...failures);
  }
  mkdirSync(dirname(PROGRESS_FILE), { recursive: true });
  writeFileSync(`${PROGRESS_FILE}.new`, JSON.stringify(progress));
  renameSync(`${PROGRESS_FILE}.new`, PROGRESS_FILE);
}

/** The summary covers the earlier runs too, so that a resumed soak hides no failure. */
function printSummary() {
  const { passed, skipped, failures } = progress;
  const left = unfinished(wanted).length;
  if (failures.length > 0) console.log(`\n== Failures\n${failures.join('\n\n')}`);
  if (left === 0) console.log('\nThese searches have ended. --restart repeats them.');
  else
    console.log(`\nThe time is over, with ${left} of ${wanted.length} files unfinished. The same command continues.`);
  console.log(`${skipped} skipped\n${passed} passed, ${failures.length} failed`);
  process.exitCode = failures.length === 0 ? 0 : 1;
}
