import test from 'ava';
import { connect } from '../../store/named/fixture.js';
import { until } from '../../support/waiting.js';
import { addKeyedGateway, startStore } from '../auth/fixture.js';
import { startReceiver } from './fixture.js';

test('a gateway that stops gives up its groups without waiting for its claims to expire', async (t) => {
  const [store, { url, request }] = await Promise.all([startStore(t), startReceiver(t)]);
  const { gateway, call, lines } = await addKeyedGateway(t, store, {});
  const { catalog } = connect(t, store);
  const isServed = async () => (await catalog.getPush('orders', 'default')).report !== undefined;
  await until('the gateway is ready', () => gateway.keys.isReady());
  await catalog.createQueue('orders');
  await call(null, 'PUT /v1/queues/orders/groups/default/push', { url });
  await until('the gateway reports on the group', isServed);
  await call(null, 'POST /v1/queues/orders/messages', { messages: [{ body: 'a' }] });
  await request(1);
  await gateway.close();
  t.false(await isServed());
  t.notRegex(lines.join('\n'), /up again/, 'the receiver was never down');
});
