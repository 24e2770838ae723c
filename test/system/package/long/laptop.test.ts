// What must work on Linux, macOS and Windows alike. PHXQUEUE_TEST_PACKAGE names an installed package to test instead of
// the checkout.
import { existsSync, mkdirSync, readdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import { connect } from '../../../../src/ts/client.js';
import { SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

const PACKAGE = resolve(process.env['PHXQUEUE_TEST_PACKAGE'] ?? '.');
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
const SENDS_BEFORE_KILL = 400;

function phxqueue(t: ExecutionContext, cwd: string, ...args: string[]): Run {
  const run = new Run(process.execPath, [join(PACKAGE, 'bin', 'phxqueue.mjs'), ...args], { cwd });
  t.teardown(() => kill(run));
  return run;
}

async function kill(run: Run): Promise<void> {
  run.child.kill('SIGKILL');
  await run.ended();
}

async function serve(t: ExecutionContext, cwd: string, ...flags: string[]) {
  const node = phxqueue(t, cwd, 'serve', '--listen', '127.0.0.1:0', ...flags);
  await node.prints('"msg":"ready"');
  const url: string = JSON.parse(/^.*"msg":"ready".*$/m.exec(node.stdout)?.[0] ?? '').url;
  const client = await connect(url, { logger: SILENT_LOGGER, timeoutMs: TEST_TIMEOUT_MS, failoverMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  return { node, url, client };
}

test.serial('a node keeps a second one out, and loses nothing in a kill under load or in a restore', async (t) => {
  const cwd = scratchFolder(t);
  const first = await serve(t, cwd);
  const second = await phxqueue(t, cwd, 'serve', '--listen', '127.0.0.1:0').ended();
  t.not(second.status, 0);
  t.regex(second.stdout + second.stderr, /is in use by another process/);

  const queue = await first.client.createQueue<string>('orders', { partitions: 1 });
  const confirmed: string[] = [];
  const send = async (key: string): Promise<void> => {
    for (let number = 0; number < SENDS_BEFORE_KILL; number += 1) {
      await queue.send(`${key} ${number}`, { key });
      if (confirmed.push(`${key} ${number}`) !== SENDS_BEFORE_KILL) continue;
      await kill(first.node);
      await first.client.close({ timeoutMs: 0 });
    }
  };
  await Promise.allSettled(KEYS.map(send));
  t.true(confirmed.length >= SENDS_BEFORE_KILL);

  const restarted = await serve(t, cwd);
  await phxqueue(t, cwd, 'backup', 'create', 'orders.backup', '--url', restarted.url).succeeded();
  await phxqueue(t, cwd, 'backup', 'restore', 'orders.backup', '--data', 'restored').succeeded();
  for (const { client } of [restarted, await serve(t, cwd, '--data', 'restored')]) {
    const stored: string[] = [];
    for await (const { body } of client.queue<string>('orders').peek()) stored.push(String(body));
    for (const key of KEYS) {
      const expected = confirmed.filter((body) => body.startsWith(key));
      // The send that the kill interrupted may be stored too.
      const interrupted = `${key} ${expected.length}`;
      t.deepEqual(
        stored.filter((body) => body.startsWith(key) && body !== interrupted),
        expected,
      );
    }
  }
  // The request and the node's answer both travel in files.
  t.regex((await phxqueue(t, cwd, 'key', 'recover', '--data', 'restored').ended()).stderr, /keys are off/);
});

test.serial('the command line writes certificates', async (t) => {
  const cwd = scratchFolder(t);
  await phxqueue(t, cwd, 'certs', 'init', '--nodes', 'db1').succeeded();
  t.true(existsSync(join(cwd, 'certs', 'db1.crt')));
});

test.serial('a test server deletes its data after its caller has ended without stopping it', async (t) => {
  const folder = join(scratchFolder(t), 'temporary');
  mkdirSync(folder);
  const program = `import(process.argv[1]).then((testing) => testing.startServer())
    .then(() => console.log(JSON.stringify(fs.readdirSync(os.tmpdir()).length)))`;
  const { href } = pathToFileURL(join(PACKAGE, 'dist/src/ts/testing.js'));
  const env = { TMPDIR: folder, TEMP: folder };
  const { stdout } = await new Run(process.execPath, ['-e', program, href], { env }).succeeded();
  t.true(Number(stdout) > 0);
  await until('the data is gone', () => readdirSync(folder).length === 0);
});
