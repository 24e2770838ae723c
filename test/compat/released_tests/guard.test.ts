/** The guard in long/released_tests.test.ts notices each way in which a suite can go wrong. */
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { HAS_GO } from '../../../harness/go.js';
import { HAS_PYTHON } from '../../../harness/python.js';
import { scratchFolder } from '../../support/folders.js';
import { CURRENT } from '../deployment.js';
import { filesIn, replaceGoClient } from './overlay.js';
import { type Moves, type Patch, rewrite } from './rewrite.js';
import { runAva, runGoTest, runPytest } from './runners.js';
import { testsIn } from './suites.js';
import { problemsOf, type Report } from './verdict.js';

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

const COMPILED = 'dist/test/a.test.js';
const pythonTest = HAS_PYTHON ? test.serial : test.serial.skip;
const goTest = HAS_GO ? test.serial : test.serial.skip;

function patchOf(outdated: string, replacement: string): Patch {
  return { file: COMPILED, outdated, replacement, wrong_result: 'the sum was too large' };
}

function avaReport(t: ExecutionContext, code: string, patches: Patch[] = []): Promise<Report> {
  const root = projectWith(t, { [COMPILED]: `import test from 'ava'; ${code}`, 'package.json': '{"type":"module"}' });
  rewrite(root, [COMPILED], patches, {});
  return runAva(root, ['test/a.test.ts']);
}

function headlines(report: Report, passed_min = 1) {
  return problemsOf(report, passed_min).map((problem) => problem.split('\n')[0]);
}

test.serial('a patched test must pass its other assertions, and enough tests must pass', async (t) => {
  const code = `
    test('x', (t) => t.is(1 + 1, 3));
    test('y', (t) => { t.is(2 + 2, 5); t.fail(); });
    test.skip('z', () => {});`;
  const report = await avaReport(t, code, [patchOf('1, 3', '1, 2'), patchOf('2, 5', '2, 4')]);
  t.deepEqual(headlines(report), ['failed: test/a.test.ts: y']);
  t.deepEqual(headlines(report, 2), ['failed: test/a.test.ts: y', 'too few tests passed: 1 instead of 2']);
});

test.serial('a file that does not load or has no test fails', async (t) => {
  for (const code of ["import './missing.js';", ''])
    t.regex(headlines(await avaReport(t, code)).join(), /^test\/a\.test\.ts did not load/);
});

pythonTest('failures and files that do not load count in pytest too', async (t) => {
  const root = projectWith(t, { 'tests/test_a.py': 'def test_x(): pass' });
  const problemsWith = async (code: string) => {
    writeFileSync(join(root, 'tests/test_b.py'), code);
    return headlines(await runPytest(root, testsIn(root, 'tests'))).join();
  };
  t.is(await problemsWith('def test_y(): assert False'), 'failed: tests/test_b.py: test_y');
  t.is(await problemsWith(''), 'tests/test_b.py did not load any test');
  t.regex(await problemsWith('import missing'), /^pytest did not load/);
});

goTest('failures, skips and packages that do not compile count in Go too', async (t) => {
  const root = projectWith(t, { 'client/go.mod': 'module client' });
  const problemsWith = async (body: string): Promise<string> => {
    const source = `package client\nimport "testing"\nfunc TestX(t *testing.T) {}\nfunc TestY(t *testing.T) { ${body} }`;
    writeFileSync(join(root, 'client/a_test.go'), source);
    return headlines(await runGoTest(root, testsIn(root, 'client')), 2).join();
  };
  t.regex(await problemsWith('t.Fail()'), /^failed: client: TestY,/);
  t.is(await problemsWith('t.Skip()'), 'too few tests passed: 1 instead of 2');
  t.regex(await problemsWith('Removed()'), /^client did not load/);
});

test("the Go client's sources are the current ones, and its tests are those of the release", (t) => {
  const released = ['client.go', 'removed.go', 'client_test.go'];
  const root = projectWith(t, Object.fromEntries(released.map((name) => [`clients/go/${name}`, 'released'])));
  replaceGoClient(root);
  const sourcesIn = (checkout: string): string[] => filesIn(checkout, ['clients/go'], /(?<!_test)\.go$/);
  const read = (checkout: string, name: string): string => readFileSync(join(checkout, 'clients/go', name), 'utf8');
  t.deepEqual(sourcesIn(root), sourcesIn(CURRENT));
  t.is(read(root, 'client.go'), read(CURRENT, 'client.go'));
  t.deepEqual(testsIn(root, 'clients/go'), ['clients/go/client_test.go']);
  t.is(read(root, 'client_test.go'), 'released');
});

test('a suite leaves out the subfolders of other parts', (t) => {
  const paths = ['a', 'more/b', 'long/c', 'system/d', 'system/soak/e'];
  const root = projectWith(t, Object.fromEntries(paths.map((path) => [`test/${path}.test.ts`, ''])));
  t.deepEqual(testsIn(root, 'test'), ['test/a.test.ts', 'test/more/b.test.ts']);
  t.deepEqual(testsIn(root, 'test/system'), ['test/system/d.test.ts']);
});

function rewritten(t: ExecutionContext, text: string, patches: Patch[], moves: Moves = {}): string {
  const root = projectWith(t, { [COMPILED]: text, 'other.js': '', 'src/ts/time/clock.ts': '' });
  rewrite(root, [COMPILED, 'other.js'], patches, moves);
  return readFileSync(join(root, COMPILED), 'utf8');
}

test('a patch replaces literal text, which must occur exactly once in its file', (t) => {
  const text = 'is(a.b, 111)';
  t.is(rewritten(t, text, [patchOf('(a.', '($&.')]), 'is($&.b, 111)');
  t.throws(() => rewritten(t, text, [patchOf('2', '3')]), { message: /lacks this text: 2/ });
  for (const outdated of ['1', '11', ''])
    t.throws(() => rewritten(t, text, [patchOf(outdated, '3')]), { message: /repeats this text/ });
  const of_product = { ...patchOf('', '3'), file: 'src/ts/time/clock.ts' };
  t.throws(() => rewritten(t, text, [of_product]), { message: /no such test/ });
});

test('a patch of a private name may replace every occurrence, but needs at least one', (t) => {
  const patch: Patch = { file: COMPILED, private_name: 'renamed', is_repeated: true, outdated: 'a', replacement: 'b' };
  t.is(rewritten(t, 'a(a)', [patch]), 'b(b)');
  t.throws(() => rewritten(t, 'c', [patch]), { message: /lacks this text: a/ });
});

test('the paths of a TypeScript module follow its move, after the patches', (t) => {
  const moves = { 'src/ts/common/timers.ts': 'src/ts/time/clock.ts' };
  const using = (module: string, name: string): string => `
    import { ${name} } from '../src/ts/${module}.js';
    import '../src/ts/common/timers_of_leases.js';
    read('src/ts/${module}.ts', 'dist/src/ts/${module}.js');`;
  const patch = patchOf("wait } from '../src/ts/common", "sleep } from '../src/ts/common");
  t.is(rewritten(t, using('common/timers', 'wait'), [patch], moves), using('time/clock', 'sleep'));
});

test('a move needs a private module and an existing target', (t) => {
  const move = (from: string, to: string) => () => rewritten(t, '', [], { [from]: to });
  t.throws(move('src/ts/common/timers.ts', 'src/ts/time/missing.ts'), { message: /does not exist/ });
  for (const from of ['src/ts/common', 'src/ts/client.ts', 'clients/python/src/phxqueue/testing.py'])
    t.throws(move(from, 'src/ts/time/clock.ts'), { message: /not the file of a private module/ });
});

const PYTHON_IMPORTS = `
import phxqueue._io
from phxqueue import VERSION, _io, _io_limits, _steps as steps
from phxqueue._io import size
from phxqueue._steps import NAME

def test_x(monkeypatch):
    monkeypatch.setattr("phxqueue._io.SIZE", 2)
    assert size() == _io.SIZE == phxqueue._io.SIZE == 2
    assert (VERSION, _io_limits.MAX, steps.NAME, NAME) == (7, 3, "api", "api")
`;

pythonTest('a Python module can move into a package, also into one with its own name', async (t) => {
  const [folder, file] = ['clients/python/src/phxqueue', 'tests/test_a.py'];
  const root = projectWith(t, {
    [file]: PYTHON_IMPORTS,
    [`${folder}/__init__.py`]: 'VERSION = 7',
    [`${folder}/_io_limits.py`]: 'MAX = 3',
    [`${folder}/_net/__init__.py`]: 'SIZE = 1\ndef size(): return SIZE',
    [`${folder}/_steps/api.py`]: 'NAME = "api"',
  });
  rewrite(root, [file], [], {
    [`${folder}/_io.py`]: `${folder}/_net/__init__.py`,
    [`${folder}/_steps.py`]: `${folder}/_steps/api.py`,
  });
  t.deepEqual(problemsOf(await runPytest(root, [file]), 1), []);
});
