// Runs the server commands with variables as environment files deliver them.
import test from 'ava';
import { scratchFolder } from '../../../support/folders.js';
import { PHXQUEUE, Run } from '../../../support/processes.js';
import { keepAliveOf, serve } from './variables_setup.js';

test.serial('a node ignores SIGUSR1 and SIGHUP, and announces the keep-alive that it was given', async (t) => {
  const env = { PHXQUEUE_KEEP_ALIVE: '620s', NODE_OPTIONS: '--inspect-port=127.0.0.1:0' };
  const node = await serve(t, { cwd: scratchFolder(t), env });
  node.run.child.kill('SIGUSR1');
  node.run.child.kill('SIGHUP');
  await node.run.prints('SIGHUP is ignored');
  t.is(await keepAliveOf(node.url), 'timeout=620');
  t.notRegex((await node.stop()).stderr, /Debugger listening/);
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
