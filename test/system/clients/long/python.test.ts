/** Tests the Python client's installs, its failover, and TLS with an API key. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { HAS_PYTHON, PYTHON } from '../../../../harness/python.js';
import { ServeCluster } from '../../../../harness/serve_cluster.js';
import { makeCertificates } from '../../../support/certificates.js';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { codeOf } from '../../guide/snippets.js';
import { runFirstProgram, start } from '../python_setup.js';

const INSTALL_MS_MAX = 1_200_000;
const slowTest = HAS_PYTHON ? test.serial : test.serial.skip;
/** These tests need a package registry, and the second one installs the last commit. */
const installTest = existsSync('.git') ? slowTest : test.serial.skip;

/** Installs the client in a new virtual environment outside the checkout, and returns its interpreter. */
async function install(t: ExecutionContext, source: string): Promise<string> {
  t.timeout(INSTALL_MS_MAX);
  const cwd = scratchFolder(t);
  const python = join(cwd, 'venv/bin/python');
  await new Run(PYTHON, ['-m', 'venv', '--without-pip', 'venv'], { cwd }).succeeded();
  await new Run(PYTHON, ['-m', 'pip', '--python', python, 'install', '--no-compile', source], { cwd }).succeeded();
  const describe = 'import importlib.metadata as m; print(m.version("phxqueue"), *m.files("phxqueue"))';
  const [version, ...files] = (await new Run(python, ['-c', describe], { cwd }).succeeded()).stdout.trim().split(' ');
  t.is(version, JSON.parse(readFileSync('package.json', 'utf8')).version);
  t.true(files.includes('phxqueue/py.typed') && files.some((file) => file.endsWith('/LICENSE')));
  return python;
}

installTest('a wheel runs the program of the README in an empty folder', async (t) => {
  t.timeout(INSTALL_MS_MAX);
  const wheels = scratchFolder(t);
  await new Run(PYTHON, ['-m', 'pip', 'wheel', '--no-deps', '--wheel-dir', wheels, './clients/python']).succeeded();
  await runFirstProgram(t, await install(t, join(wheels, readdirSync(wheels)[0] ?? '')));
});

installTest("each of the guide's installs runs the program of the README in an empty folder", async (t) => {
  const commands = codeOf('docs/guide/python.md', 'sh').join('').trim().split('\n');
  for (const command of commands) {
    const source = /^pip install "(.+)"$/.exec(command)?.[1] ?? '';
    await runFirstProgram(t, await install(t, source.replace(/^\.|\/path\/to\/clone/, resolve('.'))));
  }
});

slowTest('kill -9 of each node in turn fails no send, and loses, repeats and reorders nothing', async (t) => {
  const cluster = await ServeCluster.start({ nodes: 3 });
  t.teardown(() => cluster.close());
  const run = new Run(PYTHON, ['-u', 'clients/python/tests/keyed_load.py', ...cluster.urls], { input: null });
  t.teardown(() => run.child.kill('SIGKILL'));
  let phases = 0;
  const progress = (): Promise<void> => {
    phases += 1;
    run.child.stdin.write('\n');
    return run.prints(`phase ${phases}\n`);
  };
  // The client starts at the first URL and moves on to the next, so each kill hits the node that it uses.
  for (const node of cluster.nodes) {
    await progress();
    await node.kill();
    await progress();
    await node.start().ready();
  }
  run.child.stdin.end();
  t.regex((await run.succeeded()).stdout, /^\d+ messages, each once and in order$/m);
});

slowTest('the client uses a private certificate authority and an API key, and explains their absence', async (t) => {
  const { ca_file, gateway } = await makeCertificates(scratchFolder(t));
  const key = 'ab'.repeat(32);
  const args = ['--require-keys', '--api-tls-cert', gateway.cert_file, '--api-tls-key', gateway.key_file];
  const cluster = await ServeCluster.start({ args, env: { PHXQUEUE_ADMIN_KEY: key } });
  t.teardown(() => cluster.close());
  const program = `
import ssl, phxqueue
tls = ssl.create_default_context(cafile="${ca_file}")
for options in ({}, {"tls": tls}, {"tls": tls, "api_key": "${key}"}):
    try:
        with phxqueue.connect("${cluster.url.replace('http:', 'https:')}", failover_ms=${TEST_TIMEOUT_MS}, **options) as client:
            queue = client.create_queue("secure", keep_results=True)
            queue.work(lambda message: message.body * 2)
            print(queue.result(queue.send(21).id))
    except phxqueue.PhxQueueError as error:
        print(error)`;
  t.regex((await start(t, program).succeeded()).stdout, /^unreachable: .*cafile=.*\nunauthorized: .*\n42\n$/);
});
