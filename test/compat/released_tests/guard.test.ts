/** The guard in long/released_tests.test.ts notices each way in which a suite can go wrong. */
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { HAS_PYTHON } from '../../../harness/python.js';
import { scratchFolder } from '../../support/folders.js';
import { CURRENT } from '../deployment.js';
import { runAva, runPytest } from './runners.js';
import { type Expected, problemsOf, type Report } from './verdict.js';

function projectWith(t: ExecutionContext, files: Record<string, string>): string {
  const root = scratchFolder(t);
  symlinkSync(join(CURRENT, 'node_modules'), join(root, 'node_modules'));
  cpSync(join(CURRENT, 'scripts/test'), join(root, 'scripts/test'), { recursive: true });
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
  return root;
}

function avaReport(t: ExecutionContext, code: string): Promise<Report> {
  const files = { 'test/a.test.ts': '', 'dist/test/a.test.js': `import test from 'ava'; ${code}` };
  return runAva(projectWith(t, { ...files, 'package.json': '{"type":"module"}' }), ['test']);
}

function headlines(report: Report, expected: Partial<Expected> = {}) {
  const problems = problemsOf(report, { passed_min: 1, corrected: {}, private_names: {}, ...expected });
  return problems.map((problem) => problem.split('\n')[0]);
}

test.serial('exactly the listed tests must fail, and enough others must pass', async (t) => {
  const report = await avaReport(t, "test('x', (t) => t.fail()); test('y', (t) => t.pass()); test.skip('z', () => {})");
  const corrected = { 'test/a.test.ts: x': 'a reason' };
  t.deepEqual(headlines(report), ['failed, but is not listed: test/a.test.ts: x']);
  t.deepEqual(headlines(report, { corrected }), []);
  t.deepEqual(headlines(report, { private_names: corrected }), []);
  t.deepEqual(headlines(report, { corrected, passed_min: 2 }), ['too few tests passed: 1 instead of 2']);
  for (const name of ['y', 'z', 'unknown'].map((title) => `test/a.test.ts: ${title}`)) {
    const private_names = { [name]: 'a name' };
    t.deepEqual(headlines(report, { corrected, private_names }), [`is listed, but did not fail: ${name}`]);
  }
});

test.serial('no list excuses a file that does not load or has no test', async (t) => {
  for (const code of ["import './missing.js';", '']) {
    const report = await avaReport(t, code);
    const corrected = Object.fromEntries(report.results.map((result) => [result.test, 'a reason']));
    t.regex(headlines(report, { corrected }).join(), /^test\/a\.test\.ts did not load/);
  }
});

(HAS_PYTHON ? test.serial : test.serial.skip)('failures and files that do not load count in pytest too', async (t) => {
  const problemsWith = async (code: string) => {
    const root = projectWith(t, { 'tests/test_a.py': 'def test_x(): pass', 'tests/test_b.py': code });
    return headlines(await runPytest(root, ['tests'])).join();
  };
  t.is(await problemsWith('def test_y(): assert False'), 'failed, but is not listed: tests/test_b.py: test_y');
  t.is(await problemsWith(''), 'tests/test_b.py did not load any test');
  t.regex(await problemsWith('import missing'), /^pytest did not load/);
});
