/** Checks that some test runs every code block of the guides. */
import { readFileSync } from 'node:fs';
import test from 'ava';
import { OWN_TESTS, sdkGuides } from './pages.js';
import { toExamples } from './programs.js';
import { codeBlocksOf } from './snippets.js';

const PROGRAM = { language: 'ts', code: 'await connect(url);\n' };

test('joins a program with its continuation and its output', (t) => {
  const blocks = [PROGRAM, { language: 'text', code: 'one\n' }, { language: 'ts', code: 'more();\n' }, PROGRAM];
  t.deepEqual(toExamples(blocks).programs, [
    { code: 'await connect(url);\nmore();\n', output: 'one\n' },
    { code: 'await connect(url);\n', output: '' },
  ]);
});

test('refuses a block in a language that it cannot run', (t) => {
  t.throws(() => toExamples([PROGRAM, { language: 'json', code: '{}' }]), { message: /no test runs this block/ });
});

test('refuses a block that continues no program', (t) => {
  t.throws(() => toExamples([{ language: 'ts', code: 'emails.send(1);' }]), { message: /no test runs this block/ });
});

test('every block of a guide to the SDK is a script or part of a program', (t) => {
  for (const page of sdkGuides()) t.notThrows(() => toExamples(codeBlocksOf(page)), page);
});

test('a page with tests of its own has only the blocks that they run', (t) => {
  for (const [page, { blocks, tests }] of Object.entries(OWN_TESTS)) {
    const languages = codeBlocksOf(page).map(({ language }) => language);
    t.is(languages.join(' '), blocks, `run each block of ${page} in ${tests.join(' or ')}, and list it in pages.ts`);
  }
});

test('each of those tests reads its page', (t) => {
  for (const [page, { tests }] of Object.entries(OWN_TESTS)) {
    for (const path of tests) t.true(readFileSync(path, 'utf8').includes(page), `${path} names ${page}`);
  }
});
