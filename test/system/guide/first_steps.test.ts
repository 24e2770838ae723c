// Runs the README, the getting-started page and examples/. test/system/package/long/installs.test.ts runs `npm start`.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { transform } from 'esbuild';
import { HAS_PYTHON, PYTHON } from '../../../harness/python.js';
import { startServer } from '../../../src/ts/testing.js';
import { scratchFolder } from '../../support/folders.js';
import { Run } from '../../support/processes.js';
import { until } from '../../support/waiting.js';
import { pythonBlocksOf, snippetsOf } from './snippets.js';

/** Starts a server, and returns functions that start programs against it. */
async function setUp(t: ExecutionContext) {
  const { url, stop } = await startServer();
  t.teardown(stop);
  const start = (command: string, ...args: string[]) => {
    const local = args.map((arg) => arg.replaceAll('http://127.0.0.1:7400', url));
    const run = new Run(command, local, { env: { PHXQUEUE_URL: url, PORT: '0' } });
    t.teardown(() => run.child.kill('SIGKILL'));
    return run;
  };
  return {
    url,
    start,
    node: (code: string) => start(process.execPath, '--input-type=module', '--eval', code),
    shell: (code: string) => start('sh', '-ec', code),
  };
}

/** Returns the code blocks of a page, other than those that clone the repository or run npm. */
function blocksOf(page: string): string[] {
  return snippetsOf(page)
    .map(({ code }) => code)
    .filter((code) => !/^(?:git clone|np[mx]) /.test(code));
}

test('the program and the curl commands of the README each deliver a message', async (t) => {
  const { node, shell } = await setUp(t);
  const [program = '', curl = '', ...rest] = blocksOf('README.md');
  t.deepEqual(rest, []);
  t.true(program.trim().split('\n').length <= 8);
  await node(program).prints('sending to ada@example.com');
  t.regex((await shell(curl).succeeded()).stdout, /"body":"Hello, world"/);
});

test('the getting-started page blocks an account until its dead letter is dropped', async (t) => {
  const { url, node, shell } = await setUp(t);
  const isBlocked = async () => /"blocked_keys":1/.test(await (await fetch(`${url}/v1/queues/payments`)).text());
  const page = 'docs/getting-started.md';
  const [sender = '', handler = '', redrive = '', drop = '', ...rest] = blocksOf(page);
  t.deepEqual(rest, []);
  for (let run = 0; run < 2; run += 1) await node(sender).succeeded();
  const worker = node(handler);
  await worker.prints('attempt 3\n');
  await until('the account is blocked', isBlocked, 100);
  const [, documented = ''] = /^```text\n(.*?)^```/ms.exec(readFileSync(page, 'utf8')) ?? [];
  t.is(worker.stdout, documented);

  t.regex((await shell(redrive).succeeded()).stdout, /negative amount/);
  await worker.prints(`${documented}b: -1 cents, attempt 1`);
  await until('the account is blocked again', isBlocked, 100);
  t.notRegex(worker.stdout, /900/);
  await shell(drop).succeeded();
  await worker.prints('b: 900 cents, attempt 1\n');
  worker.child.kill('SIGINT');
  await worker.succeeded();
});

const pythonTest = HAS_PYTHON ? test : test.skip;

pythonTest('the order service bills an order once, and the Python worker ships it', async (t) => {
  const { start, node, shell } = await setUp(t);
  const service = node((await transform(readFileSync('examples/order_service.ts', 'utf8'), { loader: 'ts' })).code);
  await service.prints('\n');
  const url = service.stdout.trim().replace('listening on ', '');
  const worker = start(PYTHON, '-u', '-c', ...pythonBlocksOf('examples/README.md'));
  const [order = ''] = blocksOf('examples/README.md').map((code) => code.replace('http://127.0.0.1:3000', url));

  t.is((await shell(order).succeeded()).stdout, 'accepted\n');
  t.is((await shell(order).succeeded()).stdout, 'already accepted\n');
  t.is((await fetch(url, { method: 'POST', body: '{' })).status, 400);
  await fetch(url, { method: 'POST', body: JSON.stringify({ id: '1002', customer: 'c-42', cents: 0 }) });
  await fetch(url, { method: 'POST', body: JSON.stringify({ id: '1003', customer: 'c-42', cents: 5 }) });

  await Promise.all([service.prints('order 1003\n'), worker.prints('order 1003 to c-42\n')]);
  t.deepEqual(service.stdout.match(/^billed .+/gm), [
    'billed c-42 350 cents for order 1001',
    'billed c-42 5 cents for order 1003',
  ]);
  t.deepEqual(worker.stdout.match(/\d{4}/g), ['1001', '1002', '1003']);
  service.child.kill('SIGTERM');
  worker.child.kill('SIGINT');
  await Promise.all([service.succeeded(), worker.ended()]);
  t.regex(worker.stderr, /KeyboardInterrupt\n$/);
});

test('the order service passes the type checker', (t) => {
  const project = join(scratchFolder(t), 'tsconfig.json');
  const typeRoots = [resolve('node_modules/@types')];
  const compilerOptions = {
    module: 'nodenext',
    strict: true,
    noEmit: true,
    skipLibCheck: true,
    types: ['node'],
    typeRoots,
  };
  writeFileSync(project, JSON.stringify({ compilerOptions, files: [resolve('examples/order_service.ts')] }));
  t.is(execFileSync(process.execPath, ['node_modules/typescript/bin/tsc', '-p', project], { encoding: 'utf8' }), '');
});
