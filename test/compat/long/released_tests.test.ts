/**
 * A program written against a release keeps working: the previous release's own tests pass with the current build.
 * They use every processor, so this file needs an idle machine.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { HAS_GO } from '../../../harness/go.js';
import { POSTGRES } from '../../../harness/postgres.js';
import { HAS_PYTHON } from '../../../harness/python.js';
import { createOverlay } from '../released_tests/overlay.js';
import { type Runner, runAva, runGoTest, runPytest } from '../released_tests/runners.js';
import {
  CLI,
  GO_CLIENT,
  INBOX,
  PARTS,
  PREVIOUS,
  PYTHON_CLIENT,
  SDK,
  type Suite,
  testsIn,
} from '../released_tests/suites.js';
import { countOf, problemsOf } from '../released_tests/verdict.js';

const SUITE_MS_MAX = 45 * 60_000;
const ADVICE = 'Fix the code, or see test/compat/released_tests/changes.ts.';

const root = mkdtempSync(join(tmpdir(), 'phxqueue-released-'));
const env = await createOverlay(PREVIOUS, root);
test.after.always(() => rmSync(root, { recursive: true, force: true }));

/** The suites of one runner take turns, so that pytest runs beside one pool, as in the release's `npm test`. */
const turns = new Map<Runner, Promise<unknown>>();

function suiteTests(name: string, suite: Suite, run: Runner, missing?: string): void {
  const note = missing ? ` (${missing} is not installed)` : '';
  for (const part of PARTS) {
    if (suite[part] === undefined) continue;
    const { folder, passed_min } = suite[part];
    (missing ? test.skip : test)(`${name} passes the ${part} tests of release ${PREVIOUS}${note}`, async (t) => {
      t.timeout(SUITE_MS_MAX);
      const running = Promise.allSettled([turns.get(run)]).then(() => run(root, testsIn(root, folder), env));
      turns.set(run, running);
      const report = await running;
      t.log((['passed', 'failed', 'skipped'] as const).map((kind) => `${countOf(report, kind)} ${kind}`).join(', '));
      const problems = problemsOf(report, passed_min);
      t.is(problems.length, 0, [...problems, ADVICE].join('\n\n'));
    });
  }
}

const missing_postgres = POSTGRES === undefined ? 'PostgreSQL' : undefined;

suiteTests('the SDK', SDK, runAva);
suiteTests('the inbox', INBOX, runAva, missing_postgres);
suiteTests('the Python client', PYTHON_CLIENT, runPytest, HAS_PYTHON ? missing_postgres : 'Python');
suiteTests('the Go client', GO_CLIENT, runGoTest, HAS_GO ? undefined : 'Go');
suiteTests('the command line', CLI, runAva);
