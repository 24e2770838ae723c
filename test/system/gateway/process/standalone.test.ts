/** Runs `phxqueue gateway` as a process. */
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { ServeCluster } from '../../../../harness/serve_cluster.js';
import { newQueue, sqsClient } from '../../../gateway/sqs/fixture.js';
import { StoreCluster } from '../../../store/store_fixture.js';
import { like } from '../../../support/like.js';
import { PHXQUEUE, Run } from '../../../support/processes.js';

async function startCommand(t: ExecutionContext, args: string[], env = {}) {
  const run = new Run(PHXQUEUE, ['gateway', '--listen', '127.0.0.1:0', ...args], { env });
  t.teardown(() => run.child.kill('SIGKILL'));
  await run.prints('"msg":"listening"');
  const [url = ''] = /http:[^"]+/.exec(run.stdout) ?? [];
  const call = async (method: string, path: string, body: string | null = null) =>
    JSON.parse(await (await fetch(url + path, { method, body })).text());
  return { run, url, call };
}

test.serial('a gateway with --peers starts before the cluster, serves it, and stops on SIGTERM', async (t) => {
  const cluster = await ServeCluster.start({ nodes: 0 });
  t.teardown(() => cluster.close());
  const [node, absent] = [await cluster.newNode(), await cluster.newNode()];
  const { run, url, call } = await startCommand(t, [], { PHXQUEUE_PEERS: `${absent.address},${node.address}` });
  t.is((await fetch(`${url}/healthz`)).status, 200);
  t.is((await fetch(`${url}/readyz`)).status, 503);

  node.start(['--peers', node.address, '--self', node.address]);
  await run.prints('"msg":"ready"');
  await run.prints(`"members":["${node.address}"]`);
  like(t, await call('PUT', '/v1/queues/orders'), { name: 'orders' });
  const { id } = await call('POST', '/v1/queues/orders/send', 'hello');
  const received = await fetch(`${node.url}/v1/queues/orders/receive`, { method: 'POST' });
  like(t, await received.json(), { messages: [{ id, body: 'hello' }] });
  t.regex(await (await fetch(`${url}/metrics`)).text(), /^process_cpu_seconds_total.*route="sendRaw"/ms);
  const sqs_queue = await newQueue(sqsClient(url));
  await sqs_queue.send('through SQS');
  t.is((await sqs_queue.next()).Body, 'through SQS');

  run.child.kill('SIGTERM');
  t.regex((await run.succeeded()).stdout, /"msg":"stopped"/);
});

test.serial('a gateway with --config serves the pubs of the files', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const { run, call } = await startCommand(t, ['--config', join(cluster.folder, 'global.conf')]);
  await run.prints('"msg":"ready"');
  await call('PUT', '/v1/queues/pub-1/groups/audit');
  const { id } = await call('POST', '/v1/queues/pub-1/send', 'an item');
  const received = await call('POST', '/v1/queues/pub-1/receive', '{"group":"audit","wait_ms":60000}');
  like(t, received, { messages: [{ id, body: 'an item' }] });
});

test.serial('phxqueue gateway explains wrong flags', async (t) => {
  const cases: [args: string, status: number, message: RegExp][] = [
    ['--peers 127.0.0.1:1 --config etc/globalconfig.conf', 2, /either --peers or --config/],
    ['--peers 127.0.0.1', 2, /--peers: "127\.0\.0\.1" is not a host and a port/],
    ['--peers 127.0.0.1:1 --listen 0.0.0.0:0', 2, /--insecure/],
    ['--config etc/globalconfig.conf --topic missing', 1, /^error: .*missing/],
  ];
  for (const [args, status, message] of cases) {
    const run = await new Run(PHXQUEUE, ['gateway', ...args.split(' ')]).ended();
    t.regex(run.stderr, message);
    t.is(run.status, status);
  }
});
