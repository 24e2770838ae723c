/** A node of store 2 with `--catalog-grace`, while store 1 is down. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { addStore, startFirstNode } from '../../../../harness/serve_stores.js';
import { connect } from '../../../../src/ts/sdk/client.js';
import { request } from '../../../serve/fixture.js';
import { startCluster } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

async function startTwoStores(t: ExecutionContext, grace: string) {
  t.timeout(3 * TEST_TIMEOUT_MS);
  const cluster = await startCluster(t, { nodes: 0, env: { PHXQUEUE_CATALOG_GRACE: grace } });
  await startFirstNode(cluster);
  await addStore(cluster);
  const [first, second] = [cluster.node(0), cluster.node(1)];
  await request([first], 'PUT', '/v1/queues/orders', { stores: [2], partitions: 2 });
  // The node must record that API keys are off before a test kills it. It reports readiness after that write.
  await until('the API is ready', async () => (await fetch(`${second.url}/readyz`)).ok);
  return { first, second };
}

test.serial(
  'with the grace "forever", an application starts and works, also after a restart of its node',
  async (t) => {
    const { first, second } = await startTwoStores(t, 'forever');
    await first.kill();
    await second.kill();
    second.start();
    await second.ready();
    const client = await connect(second.url);
    t.teardown(() => client.close());
    const orders = await client.createQueue<string>('orders', { partitions: 2 });
    await orders.group('default').create();
    const handled = new Promise((resolve) => orders.work(({ body }) => resolve(body)));
    await orders.send('a');
    t.is(await handled, 'a');
  },
);

test.serial('a node refuses requests once a short grace has ended', async (t) => {
  const { first, second } = await startTwoStores(t, '5s');
  await first.kill();
  await second.logged(/cannot refresh the API keys/);
  t.is((await fetch(`${second.url}/v1/queues/orders/send`, { method: 'POST', body: 'late' })).status, 503);
});

test.serial('a node keeps pushing the groups that it serves', async (t) => {
  const { first, second } = await startTwoStores(t, '1h');
  const bodies: string[] = [];
  const receiver = createServer((push, reply) => {
    push.on('data', (chunk) => bodies.push(String(chunk))).on('end', () => reply.end());
  });
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => receiver.close().closeAllConnections());
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/`;
  const served = ({ output }: typeof first) => output.filter((line) => /began to push/.test(line)).length;
  let queues = 0;
  // Either node may claim a new group, but only up to an even share.
  await until('the second node serves the newest queue', async () => {
    queues += 1;
    await request([first], 'PUT', `/v1/queues/pushed-${queues}`, { stores: [2], partitions: 2 });
    await request([second], 'PUT', `/v1/queues/pushed-${queues}/groups/default/push`, { url });
    await until('a node serves it', () => served(first) + served(second) >= queues);
    return served(second) > 0;
  });
  await first.kill();
  // This reply comes only once store 1 counts as down, which is later than the end of the claim.
  await request([second], 'GET', '/v1/queues?limit=1&counts=false');
  await request([second], 'POST', `/v1/queues/pushed-${queues}/messages`, { messages: [{ body: 'a' }] });
  await until('the message is pushed', () => bodies.length > 0);
  t.deepEqual(bodies, ['a']);
});
