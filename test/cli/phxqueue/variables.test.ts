// Runs the server commands with variables as environment files deliver them.
import { once } from 'node:events';
import { mkdirSync, readdirSync, renameSync } from 'node:fs';
import { Agent, get } from 'node:http';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { refusingUrl } from '../../sdk/client/fake_server.js';
import { fullTest } from '../../support/tiers.js';
import { PHXQUEUE, Run, type RunOptions, scratchFolder } from './fixture.js';

/** Starts a node on a free port, and resolves once it is ready. */
async function serve(t: ExecutionContext, { env, ...options }: RunOptions) {
  const run = new Run(PHXQUEUE, ['serve'], { env: { PHXQUEUE_LISTEN: '127.0.0.1:0', ...env }, ...options });
  t.teardown(() => void run.child.kill('SIGKILL'));
  await run.prints('"msg":"ready"');
  const url: string = run.json.find(({ msg }) => msg === 'ready').url;
  const stop = (): Promise<Run> => {
    run.child.kill('SIGTERM');
    return run.succeeded();
  };
  return { run, url, stop };
}

async function keepAliveOf(url: string): Promise<string | undefined> {
  const agent = new Agent({ keepAlive: true });
  const [response] = await once(get(`${url}/healthz`, { agent }), 'response');
  agent.destroy();
  return response.headers['keep-alive'];
}

fullTest('a node finds its data although the variables have quotes, comments or carriage returns', async (t) => {
  const cwd = scratchFolder(t);
  const first = await serve(t, { cwd, env: { PHXQUEUE_DATA: 'data' } });
  await fetch(`${first.url}/v1/queues/payments`, { method: 'PUT' });
  await first.stop();
  const env = {
    PHXQUEUE_DATA: '"~/data"\r',
    HOME: cwd,
    PHXQUEUE_LISTEN: '127.0.0.1:0 # any port\r',
    PHXQUEUE_LOG_LEVEL: 'INFO\r',
    PHXQUEUE_ENGINE: '',
    PHXQUEUE_REQUIRE_KEYS: 'no\r',
    PHXQUEUE_ADMIN_KEY: '""\r',
    PHXQUEUE_PEERS: '\r',
    PHXQUEUE_TLS_CERT: "''",
    PHXQUEUE_TLS_MODE: '',
  };
  const second = await serve(t, { cwd, env });
  t.is((await fetch(`${second.url}/v1/queues/payments`)).status, 200);
  t.regex((await second.stop()).stderr, /^warning: reading the data folder/);
  t.deepEqual(readdirSync(cwd), ['data']);

  // Release 0.2.0 stored the data under the value as it was typed.
  renameSync(join(cwd, 'data'), join(cwd, 'data\r'));
  mkdirSync(join(cwd, 'data'));
  const third = await serve(t, { cwd, env: { PHXQUEUE_DATA: 'data\r' } });
  t.is((await fetch(`${third.url}/v1/queues/payments`)).status, 200);
  t.regex((await third.stop()).stderr, /^warning: using the data folder "data\\r"/);
});

test.serial('a node ignores SIGUSR1 and SIGHUP, and announces the keep-alive that it was given', async (t) => {
  const env = { PHXQUEUE_KEEP_ALIVE: '620s', NODE_OPTIONS: '--inspect-port=127.0.0.1:0' };
  const node = await serve(t, { cwd: scratchFolder(t), env });
  node.run.child.kill('SIGUSR1');
  node.run.child.kill('SIGHUP');
  await node.run.prints('SIGHUP is ignored');
  t.is(await keepAliveOf(node.url), 'timeout=620');
  t.notRegex((await node.stop()).stderr, /Debugger listening/);
});

fullTest('a gateway announces the keep-alive that it was given', async (t) => {
  const args = ['gateway', '--listen', '127.0.0.1:0', '--peers', new URL(await refusingUrl(t)).host];
  const run = new Run(PHXQUEUE, [...args, '--keep-alive', '620s']);
  t.teardown(() => void run.child.kill('SIGKILL'));
  await run.prints('"msg":"listening"');
  t.is(await keepAliveOf(run.json.find(({ msg }) => msg === 'listening').url), 'timeout=620');
});

// Each flag has an invalid value, so the error shows that the command has used the flag, and no server starts.
for (const [args, env, error] of [
  ['serve --self 127.0.0.1:1 --join 127.0.0.1:1', { PHXQUEUE_PEERS: '127.0.0.1:1' }, /--join must name a node other/],
  ['serve --peers 127.0.0.1:1', { PHXQUEUE_JOIN: '127.0.0.1:2' }, /need --self/],
  ['gateway --peers no-port', { PHXQUEUE_CONFIG: 'a.conf', PHXQUEUE_TOPIC: 'a' }, /"no-port" is not a host/],
  ['gateway --config a.conf --listen no-port', { PHXQUEUE_PEERS: '127.0.0.1:1' }, /"no-port" is not a host/],
  ['serve --self 127.0.0.1:1', { PHXQUEUE_PEERS: '127.0.0.1:1, 127.0.0.1:1,\r' }, /lists 127.0.0.1:1 twice/],
  ['serve --listen 127.0.0.1:0', { PHXQUEUE_DATA: '""\r' }, /--data must name a folder/],
] as const) {
  test.serial(`"${args}" with ${JSON.stringify(env)} fails because of its own values`, async (t) => {
    const run = new Run(PHXQUEUE, args.split(' '), { env, cwd: scratchFolder(t) });
    t.teardown(() => void run.child.kill('SIGKILL'));
    t.is((await run.ended()).status, 2);
    t.regex(run.stderr, error);
  });
}
