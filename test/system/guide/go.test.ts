/** Runs the examples of the Go guide. */
import { join } from 'node:path';
import test from 'ava';
import { HAS_GO } from '../../../harness/go.js';
import { nodeInProcess } from '../../support/node.js';
import { PHXQUEUE, Run } from '../../support/processes.js';
import { buildGoGuide } from './go_setup.js';
import { codeOf } from './snippets.js';

const PAGE = 'docs/guide/go.md';
// AVA runs no hook if all tests are skipped, so nothing would stop the node.
const url = HAS_GO ? await nodeInProcess() : '';
const goTest = HAS_GO ? test : test.skip;

goTest('all blocks compile, the program prints what the page shows, and its test passes', async (t) => {
  const folder = await buildGoGuide(t, PAGE);
  const program = await new Run(join(folder, 'program'), [], { env: { PHXQUEUE_URL: url } }).succeeded();
  t.deepEqual([program.stdout], codeOf(PAGE, 'text'));
  t.is(program.stderr, '');
  const tests = await new Run(join(folder, 'tests'), ['-test.v'], { env: { PHXQUEUE_BIN: PHXQUEUE } }).succeeded();
  t.regex(tests.stdout, /^--- PASS: Test/m);
});
