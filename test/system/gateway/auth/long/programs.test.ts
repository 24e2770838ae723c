/** Uses keys through the real programs. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { ServeCluster } from '../../../../../harness/serve_cluster.js';
import { newSecret } from '../../../../../src/ts/protocol/queues/keys.js';
import { send } from '../../../../gateway/auth/fixture.js';
import { PHXQUEUE, Run } from '../../../../support/processes.js';
import { until } from '../../../../support/waiting.js';

const whoami = (url: string, secret: string) => send(url, 'GET /v1/whoami', { authorization: `Bearer ${secret}` });

test.serial('a gateway turns keys on for the cluster with the key from its environment', async (t) => {
  const admin = newSecret();
  const cluster = await ServeCluster.start({ nodes: 0 });
  t.teardown(() => cluster.close());
  const node = await cluster.newNode();
  await node.start(['--peers', node.address, '--self', node.address]).ready();
  const args = ['gateway', '--peers', node.address, '--listen', '127.0.0.1:0', '--behind-tls-proxy', '--insecure'];
  const gateway = new Run(PHXQUEUE, args, { env: { PHXQUEUE_ADMIN_KEY: admin } });
  t.teardown(() => gateway.child.kill('SIGKILL'));
  await gateway.prints('"msg":"ready"');
  await until('the node needs keys', async () => (await send(node.url, 'GET /v1/queues', {})).status === 401);
  t.is((await whoami(node.url, admin)).status, 200);
  t.false(existsSync(join(node.data, 'admin.key')));
  t.false(gateway.stdout.includes(admin));
});
