/** Push delivery with API keys and with several gateways. */
import type { ServerResponse } from 'node:http';
import test from 'ava';
import { like } from '../../support/like.js';
import { assertEventually, until } from '../../support/waiting.js';
import { ADMIN, addKeyedGateway, startStore } from '../auth/fixture.js';
import { BEGAN, openOrders } from './cluster_setup.js';
import { startReceiver } from './fixture.js';

const PUSH = '/v1/queues/orders/groups/default/push';

test.serial('with API keys, refuses loopback when the URL is set and when it connects', async (t) => {
  const [store, receiver] = await Promise.all([startStore(t), startReceiver(t, undefined, 'localhost')]);
  const open = await addKeyedGateway(t, store, {});
  await until('the gateway has no keys', () => open.gateway.keys.isReady());
  await open.call(null, 'PUT /v1/queues/orders', {});
  like(t, await open.call(null, `PUT ${PUSH}`, { url: receiver.url }), { status: 200 });
  await open.call(null, 'POST /v1/queues/orders/messages', { messages: [{ body: '1' }] });
  await assertEventually(
    t,
    async () => (await open.call(null, 'GET /v1/queues/orders')).body.groups[0].acknowledged,
    1,
  );
  await open.gateway.close();

  const keyed = await addKeyedGateway(t, store);
  const refusal = 'with API keys, a loopback address needs --push-allow';
  like(t, (await keyed.call(ADMIN, `PUT ${PUSH}`, { url: receiver.url })).body, {
    detail: `url is refused: ${refusal}`,
  });
  await keyed.admin('POST /v1/queues/orders/messages', { messages: [{ body: '2' }] });
  await assertEventually(t, async () => (await keyed.admin(`GET ${PUSH}`)).last_error, refusal);
  t.is(receiver.requests.length, 1);
});

test.serial('one of two gateways pushes, and finishes its request before the other takes over', async (t) => {
  const open: ServerResponse[] = [];
  const receiver = await startReceiver(t, ({ text }, response) => (text === '1' ? void open.push(response) : 200));
  const store = await startStore(t);
  const gateways = [await addKeyedGateway(t, store, {}), await addKeyedGateway(t, store, {})];
  const orders = await openOrders(
    t,
    gateways.map(({ gateway }) => gateway),
  );
  await orders.group().push({ url: receiver.url, concurrency: 1 });
  await orders.sendBatch([1, 2].map((body) => ({ body, key: 'k' })));
  await receiver.request(1);
  const serving = gateways.filter(({ lines }) => lines.some((line) => BEGAN.test(line)));
  t.is(serving.length, 1);
  for (const { gateway } of gateways) {
    const isRefused = async ({ call }: (typeof gateways)[number]): Promise<boolean> =>
      (await call(null, 'PUT /v1/queues/missing/groups/default/push', { url: gateway.url })).status === 400;
    for (const each of gateways) await until("a gateway knows the other one's port", () => isRefused(each));
  }
  const closed = serving[0]?.gateway.close();
  open[0]?.end();
  await closed;
  await assertEventually(t, async () => (await orders.group().info()).acknowledged, 2);
  t.deepEqual(
    receiver.requests.map(({ text, headers }) => [text, headers['phxqueue-attempt']]),
    [
      ['1', '1'],
      ['2', '1'],
    ],
  );
});
