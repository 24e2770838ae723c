/** The pool of `npm test` must report every way in which a file can fail. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import { like } from '../../support/like.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

const { runFiles } = await import(pathToFileURL('scripts/test/pool.mjs').href);

/** Such files run one at a time, so each takes the process of the last one unless it needs a new one. */
const IN_TURN = `// needs an idle ${'machine'}\n`;
/** Passes if the file is the given one among those that its process has run. */
const isFile = (number: number): string =>
  `test('file', (t) => t.is((globalThis.files = (globalThis.files ?? 0) + 1), ${number}));`;

/** Runs one test file for each text. The files can import `count` from a helper that adds 1 to it. */
async function run(t: ExecutionContext, texts: readonly string[], options: object = {}, resumption: object = {}) {
  const folder = mkdtempSync(resolve('dist/test/system/harness/pool-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, 'helper.js'), 'let calls = 0; export const count = () => ++calls;');
  const files = texts.map((text, at) => {
    const file = join(folder, `${at}.js`);
    writeFileSync(file, `import test from 'ava';\nimport { count } from './helper.js';\n${text}`);
    return file;
  });
  const report: { passed: number; skipped: number; failures: string[] } = await runFiles(
    files,
    {
      env: process.env,
      silence_ms: TEST_TIMEOUT_MS,
      print: () => undefined,
      ...options,
    },
    resumption,
  );
  return report;
}

test.serial('files that share a process get fresh helpers and run their own hooks', async (t) => {
  const text = "test.before(count); test('a', (t) => t.is(count(), 2)); test.skip('b', (t) => t.fail());";
  const texts = [1, 2, 3].map((number) => IN_TURN + text + isFile(number));
  like(t, await run(t, texts), { passed: 6, skipped: 3, failures: { length: 0 } });
});

test.serial('a file does not inherit the umask of an earlier one', async (t) => {
  // With this import, as with a call inside the product, the pool does not see that the file changes its process.
  const text = "import { umask } from 'node:process'; test('a', (t) => t.not(umask(0o057), 0o057));";
  const texts = [1, 2].map((number) => IN_TURN + text + isFile(number));
  like(t, await run(t, texts), { passed: 4, failures: { length: 0 } });
});

test.serial('a file does not inherit the mocks of an earlier one', async (t) => {
  const text = `import { mock } from 'node:test';
    test('a', (t) => {
      t.is(Math.sign(5), 1);
      for (const value of [2, 3]) mock.method(Math, 'sign', () => value);
    });`;
  const texts = [1, 2].map((number) => IN_TURN + text + isFile(number));
  like(t, await run(t, texts), { passed: 4, failures: [] });
});

test.serial('a file can ask for a new process', async (t) => {
  // The pool would give this file a new process too, if it contained the whole phrase.
  const texts = ['', `// needs a process ${'of its own'}\n`].map((request) => IN_TURN + request + isFile(1));
  like(t, await run(t, texts), { passed: 2, failures: { length: 0 } });
});

test.serial('a file that replaces a clock or the resolver gets a new process', async (t) => {
  const changes = [
    `Date.${'now'} = () => 0;`,
    `import { mock } from 'node:test'; mock.${'method'}(Date, 'now');`,
    `import dns from 'node:dns'; Reflect.${'set'}(dns, 'lookup', null);`,
  ];
  const texts = ['', ...changes].map((change) => IN_TURN + change + isFile(1));
  like(t, await run(t, texts), { passed: 4, failures: { length: 0 } });
});

test.serial('a file that asks for an idle machine runs after all other files and work', async (t) => {
  const events: string[] = [];
  const print = (line: string): void => void events.push(line.split(' › ').at(-1)?.split(' ')[0] ?? '');
  const other_work = (async () => {
    await until('the other file has passed', () => events.includes('shared'));
    // A pool that does not wait starts the last file meanwhile.
    await delay(500);
    events.push('work');
  })();
  const passing = (title: string): string => `test('${title}', (t) => t.pass());`;
  await run(t, [IN_TURN + passing('exclusive'), passing('shared')], { other_work, print });
  t.deepEqual(events, ['shared', 'work', 'exclusive']);
});

test.serial(
  'a file that asks for the shipped programs gets their environment, and passes it to no other',
  async (t) => {
    const expecting = (value: string): string => `${IN_TURN}test('a', (t) => t.is(process.env.KIND, ${value}));`;
    const texts = [expecting('undefined'), `${expecting("'shipped'")} // needs the shipped ${'programs'}`];
    const report = await run(t, [...texts, ...texts], { shipped_env: { ...process.env, KIND: 'shipped' } });
    like(t, report, { passed: 4, failures: [] });
  },
);

test.serial('reports failed tests and hooks, stray errors, exits and empty files', async (t) => {
  const passing = "test('a', (t) => t.pass());";
  const cases: [string, RegExp][] = [
    ["test('a', (t) => t.is(1, 2));", /Difference/],
    ["test('a', () => new Promise(() => {}));", /never resolved/],
    [`${passing} test.after.always(() => { throw new Error('in a hook'); });`, /in a hook/],
    [`${passing} Promise.reject(new Error('stray'));`, /unhandled rejection/],
    [`${passing} test.after(() => void setTimeout(() => { throw new Error('late'); }, 50));`, /late/],
    ["test('a', () => process.exit(0));", /ended with 0/],
    ['', /declares no tests/],
  ];
  const texts = cases.map(([text]) => text);
  const { failures } = await run(t, texts);
  t.is(failures.length, cases.length);
  for (const [at, [, pattern]] of cases.entries()) {
    t.regex(failures.find((failure) => failure.includes(`/${at}.js ›`)) ?? '', pattern);
  }
});

test.serial('fails a file that does not end', async (t) => {
  const { failures } = await run(t, ["test('a', (t) => { setInterval(count, 100); t.pass(); });"], {
    silence_ms: 1_000,
  });
  t.regex(failures.join(), /left a server|timed out/);
});

test.serial(
  'a file starts no test after the time limit, and a later run leaves out those that have ended',
  async (t) => {
    const text = "for (const title of ['a*', 'ab', 'c']) test.serial(title, (t) => t.pass());";
    like(t, await run(t, [text], {}, { until_ms: 0 }), { titles: ['a*'], unfinished: 2, failures: [] });
    like(t, await run(t, [text], {}, { done_titles: ['a*'] }), { titles: ['ab', 'c'], unfinished: 0, failures: [] });
  },
);

test('the compiler keeps the comments by which files ask for a way to run', (t) => {
  // It drops the comments above an `import type`.
  const request = /needs (?:an idle machine|the shipped programs|a process of its own)/;
  const asks = (path: string): boolean =>
    request.test(readFileSync(new URL(`../../../../${path}`, import.meta.url), 'utf8'));
  const names = readdirSync(new URL('../../../../test', import.meta.url), { recursive: true, encoding: 'utf8' });
  const asking = names.filter((name) => name.endsWith('.ts') && asks(`test/${name}`));
  t.not(asking.length, 0);
  t.deepEqual(
    asking.filter((name) => !asks(`dist/test/${name.replace(/ts$/, 'js')}`)),
    [],
  );
});
