/** Follows the README and the getting-started page, of this checkout or of a release. */
import { readFileSync } from 'node:fs';
import type { ExecutionContext } from 'ava';
import { startServer } from '../../../src/ts/testing.js';
import { Run } from '../../support/processes.js';
import { until } from '../../support/waiting.js';
import { snippetsOf, textOf } from './snippets.js';

/** Starts a server, and returns functions that start programs against it. */
export async function setUp(t: ExecutionContext) {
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
export function blocksOf(page: string): string[] {
  return snippetsOf(page)
    .map(({ code }) => code)
    .filter((code) => !/^(?:git clone|np[mx]) /.test(code));
}

/** Runs the program and the `curl` commands of a README. */
export async function assertReadme(t: ExecutionContext, page: string, received: RegExp): Promise<void> {
  const { node, shell } = await setUp(t);
  const [program = '', curl = '', ...rest] = blocksOf(page);
  t.deepEqual(rest, []);
  t.true(program.trim().split('\n').length <= 8);
  const worker = node(program);
  await worker.prints('sending to ada@example.com');
  worker.child.kill('SIGINT');
  await worker.ended();
  t.regex((await shell(curl).succeeded()).stdout, received);
}

/** Follows a getting-started page. */
export async function assertGettingStarted(t: ExecutionContext, page: string): Promise<void> {
  const { url, node, shell } = await setUp(t);
  const isBlocked = async () => /"blocked_keys":1/.test(await (await fetch(`${url}/v1/queues/payments`)).text());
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
  const { exitCode, signalCode } = (await worker.ended()).child;
  // A program with a listener of its own ends normally, once it has closed its client.
  t.is(signalCode ?? exitCode, textOf(page).includes("process.once('SIGINT'") ? 0 : 'SIGINT');
}
