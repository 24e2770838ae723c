/** Runs the tests in a folder with AVA or pytest, and reads their results. */
import { existsSync, readFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { PYTHON } from '../../../harness/python.js';
import { Run } from '../../support/processes.js';
import { CURRENT } from '../deployment.js';
import { filesIn } from './overlay.js';
import type { Report, Result } from './verdict.js';

/** Runs the test files below some folders of `root`. */
export type Runner = (root: string, folders: readonly string[], env?: NodeJS.ProcessEnv) => Promise<Report>;

const FILES_AT_ONCE = 2;
const OUTPUT_CHARS_MAX = 4_000;

function describeEnd(name: string, { status, stdout, stderr }: Run): string {
  return `${name} did not load or did not finish (status ${status}):\n${(stdout + stderr).slice(-OUTPUT_CHARS_MAX)}`;
}

async function runAvaFile(root: string, file: string, env: NodeJS.ProcessEnv): Promise<Report> {
  const args = [join(root, 'node_modules/.bin/ava'), '--tap', join('dist', file.replace(/ts$/, 'js'))];
  const run = await new Run(process.execPath, args, { cwd: root, env }).ended();
  const entries = run.stdout.matchAll(/^(not )?ok \d+ - (.*?)( # SKIP)?$((?:\n(?:[ #].*)?$)*)/gm);
  const results = [...entries].map(([, not, title, skip, details = '']): Result => {
    const outcome = not ? 'failed' : 'passed';
    return { test: `${file}: ${title}`, outcome: skip ? 'skipped' : outcome, details };
  });
  // AVA prints a crash like a failed test, but leaves it out of the plan. It does not print a test that never ended.
  const is_complete = results.length > 0 && run.stdout.includes(`\n1..${results.length}\n`);
  const is_explained = run.status === 0 || results.some(({ outcome }) => outcome === 'failed');
  return { results, errors: is_complete && is_explained ? [] : [describeEnd(file, run)] };
}

/** Starts AVA once for each compiled file, because its output does not always name the file of a crash. */
export const runAva: Runner = async (root, folders, env = {}) => {
  const files = filesIn(root, folders, /\.test\.ts$/).values();
  const reports: Report[] = [];
  const work = async () => {
    for (const file of files) reports.push(await runAvaFile(root, file, env));
  };
  await Promise.all(Array.from({ length: FILES_AT_ONCE }, work));
  return { results: reports.flatMap(({ results }) => results), errors: reports.flatMap(({ errors }) => errors) };
};

/** Runs pytest with the Python client in `root`. */
export const runPytest: Runner = async (root, folders, env = {}) => {
  const path = join(root, 'results.jsonl');
  const modules = [join(root, 'clients/python/src'), join(CURRENT, 'test/compat/released_tests')];
  const args = ['-m', 'pytest', '--quiet', '-p', 'record_results', `--rootdir=${root}`, ...folders];
  const run = await new Run(PYTHON, args, {
    cwd: root,
    env: { ...env, PYTHONPATH: modules.join(delimiter), RESULTS_FILE: path },
  }).ended();
  const lines = existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n') : [];
  const results = lines.map((line): Result => JSON.parse(line));
  const is_explained = run.status === 0 || (run.status === 1 && results.some(({ outcome }) => outcome === 'failed'));
  const has_summary = /^\d+ \w+.* in [\d.]+s/m.test(run.stdout);
  if (!is_explained || !has_summary) return { results, errors: [describeEnd('pytest', run)] };
  const files = filesIn(root, folders, /\btest_\w+\.py$/);
  const silent = files.filter((file) => !results.some(({ test }) => test.startsWith(`${file}: `)));
  return { results, errors: silent.map((file) => `${file} did not load any test`) };
};
