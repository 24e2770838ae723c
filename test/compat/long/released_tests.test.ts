/**
 * A program written against a release keeps working: the previous release's own tests pass with the current build.
 * They use every processor, so this file needs an idle machine.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { POSTGRES } from '../../../harness/postgres.js';
import { HAS_PYTHON } from '../../../harness/python.js';
import { createOverlay } from '../released_tests/overlay.js';
import { type Runner, runAva, runPytest } from '../released_tests/runners.js';
import { CLI, INBOX, PREVIOUS, PYTHON_CLIENT, SDK, type Suite } from '../released_tests/suites.js';
import { countOf, problemsOf } from '../released_tests/verdict.js';

const SUITE_MS_MAX = 45 * 60_000;

const root = mkdtempSync(join(tmpdir(), 'phxqueue-released-'));
const env = await createOverlay(PREVIOUS, root);
test.after.always(() => rmSync(root, { recursive: true, force: true }));

/** The suites of one runner take turns, so that pytest runs beside one pool, as in the release's `npm test`. */
const turns = new Map<Runner, Promise<unknown>>();

function suiteTest(name: string, suite: Suite, run: Runner, missing?: string): void {
  const title = `${name} passes the tests of release ${PREVIOUS}${missing ? ` (${missing} is not installed)` : ''}`;
  (missing ? test.skip : test)(title, async (t) => {
    t.timeout(SUITE_MS_MAX);
    const running = Promise.allSettled([turns.get(run)]).then(() => run(root, suite.folders, env));
    turns.set(run, running);
    const report = await running;
    t.log((['passed', 'failed', 'skipped'] as const).map((kind) => `${countOf(report, kind)} ${kind}`).join(', '));
    const problems = problemsOf(report, suite);
    t.is(problems.length, 0, [...problems, 'The lists are in test/compat/released_tests/suites.ts.'].join('\n\n'));
  });
}

const missing_postgres = POSTGRES === undefined ? 'PostgreSQL' : undefined;

suiteTest('the SDK', SDK, runAva);
suiteTest('the inbox', INBOX, runAva, missing_postgres);
suiteTest('the Python client', PYTHON_CLIENT, runPytest, HAS_PYTHON ? missing_postgres : 'Python');
suiteTest('the command line', CLI, runAva);
