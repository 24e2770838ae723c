/** Runs test files with AVA, pytest or `go test`, and reads their results. */
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { PYTHON } from '../../../harness/python.js';
import { Run } from '../../support/processes.js';
import { CURRENT } from '../deployment.js';
import type { Report, Result } from './verdict.js';

/** Runs some test files, given by their paths in `root`. */
export type Runner = (root: string, files: readonly string[], env?: NodeJS.ProcessEnv) => Promise<Report>;

const OUTCOMES: Record<string, Result['outcome']> = { '✔': 'passed', '✘': 'failed', '-': 'skipped' };
const UNFINISHED = 'did not load or did not finish';
const SILENCE_MS = 10 * 60_000;
const OUTPUT_CHARS_MAX = 4_000;

function describeEnd(name: string, { status, stdout, stderr }: Pick<Run, 'status' | 'stdout' | 'stderr'>): string {
  return `${name} ${UNFINISHED} (status ${status}):\n${(stdout + stderr).slice(-OUTPUT_CHARS_MAX)}`;
}

/** Runs the compiled files in the pool of `npm test`, of which `root` must have a copy. */
export const runAva: Runner = async (root, files, env = {}) => {
  const { runFiles } = await import(pathToFileURL(join(root, 'scripts/test/pool.mjs')).href);
  const compiled = files.map((file) => join(root, 'dist', file.replace(/ts$/, 'js')));
  const printed: string[] = [];
  const options = { env: { ...process.env, ...env }, silence_ms: SILENCE_MS, print: printed.push.bind(printed) };
  const { titles }: { titles: string[] } = await runFiles(compiled, options);
  const [results, errors]: [Result[], string[]] = [[], []];
  for (const details of printed) {
    const [, mark = '', name, title = ''] = /^ {2}(\S) (?:\[skip\] )?(\S+) › (.*)/.exec(details) ?? [];
    const [outcome, file] = [OUTCOMES[mark], `test/${name}.test.ts`];
    // The pool prints a crash like a failed test.
    if (outcome === 'failed' && !titles.includes(title)) errors.push(`${file} ${UNFINISHED}:\n${details}`);
    else if (outcome !== undefined) results.push({ test: `${file}: ${title}`, outcome, details });
  }
  return { results, errors };
};

/** Runs pytest with the Python client in `root`. */
export const runPytest: Runner = async (root, files, env = {}) => {
  const path = join(root, 'results.jsonl');
  rmSync(path, { force: true });
  const modules = [join(root, 'clients/python/src'), join(CURRENT, 'test/compat/released_tests')];
  const args = ['-m', 'pytest', '--quiet', '-p', 'record_results', `--rootdir=${root}`, ...files];
  const run = await new Run(PYTHON, args, {
    cwd: root,
    env: { ...env, PYTHONPATH: modules.join(delimiter), RESULTS_FILE: path },
  }).ended();
  const lines = existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n') : [];
  const results = lines.map((line): Result => JSON.parse(line));
  const is_explained = run.status === 0 || (run.status === 1 && results.some(({ outcome }) => outcome === 'failed'));
  const has_summary = /^\d+ \w+.* in [\d.]+s/m.test(run.stdout);
  if (!is_explained || !has_summary) return { results, errors: [describeEnd('pytest', run)] };
  const silent = files.filter((file) => !results.some(({ test }) => test.startsWith(`${file}: `)));
  return { results, errors: silent.map((file) => `${file} did not load any test`) };
};

/** A line of `go test -json`. Only the events of a test have `Test`. */
interface GoEvent {
  readonly Action: string;
  readonly Test?: string;
  readonly Output?: string;
}

const GO_OUTCOMES: Record<string, Result['outcome']> = { pass: 'passed', fail: 'failed', skip: 'skipped' };

/** Runs the Go packages that contain the files, one after the other. Their nodes are those of `root`. */
export const runGoTest: Runner = async (root, files, env = {}) => {
  const reports: Report[] = [];
  for (const folder of new Set(files.map((file) => dirname(file)))) {
    // Go's cache of results does not notice a changed server.
    const run = await new Run('go', ['test', '-json', '-count=1', '-vet=off', '.'], {
      cwd: join(root, folder),
      env: { ...env, PHXQUEUE_BIN: join(root, 'bin', 'phxqueue') },
    }).ended();
    reports.push(goReport(folder, run));
  }
  return { results: reports.flatMap(({ results }) => results), errors: reports.flatMap(({ errors }) => errors) };
};

function goReport(folder: string, { status, stdout, stderr }: Run): Report {
  const lines = stdout.split('\n').filter((line) => line.startsWith('{'));
  const events = lines.map((line): GoEvent => JSON.parse(line));
  const outputOf = (some: readonly GoEvent[]): string => some.map(({ Output = '' }) => Output).join('');
  const results = events.flatMap(({ Action, Test }): Result[] => {
    const outcome = GO_OUTCOMES[Action];
    if (Test === undefined || outcome === undefined) return [];
    return [{ test: `${folder}: ${Test}`, outcome, details: outputOf(events.filter((event) => event.Test === Test)) }];
  });
  const is_explained = status === 0 ? results.length > 0 : results.some(({ outcome }) => outcome === 'failed');
  return { results, errors: is_explained ? [] : [describeEnd(folder, { status, stdout: outputOf(events), stderr })] };
}
