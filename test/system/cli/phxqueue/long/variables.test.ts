// Runs the server commands with variables as environment files deliver them.
import { mkdirSync, readdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { refusingUrl } from '../../../../sdk/client/fake_server.js';
import { scratchFolder } from '../../../../support/folders.js';
import { PHXQUEUE, Run } from '../../../../support/processes.js';
import { keepAliveOf, serve } from '../variables_setup.js';

test.serial('a node finds its data although the variables have quotes, comments or carriage returns', async (t) => {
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

test.serial('a gateway announces the keep-alive that it was given', async (t) => {
  const args = ['gateway', '--listen', '127.0.0.1:0', '--peers', new URL(await refusingUrl(t)).host];
  const run = new Run(PHXQUEUE, [...args, '--keep-alive', '620s']);
  t.teardown(() => void run.child.kill('SIGKILL'));
  await run.prints('"msg":"listening"');
  t.is(await keepAliveOf(run.json.find(({ msg }) => msg === 'listening').url), 'timeout=620');
});
