/** A long subscription on the SDK's stream, against a gateway and a store in this process. */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { FrameKind } from '../../../../src/ts/common/stream/stream_frames.js';
import { Transport } from '../../../../src/ts/sdk/transport/transport.js';
import { shareGateway } from '../../../gateway/fixture.js';
import { like } from '../../../support/like.js';
import { until } from '../../../support/waiting.js';
import { tcpProxy } from '../tcp_proxy.js';

const api = shareGateway({ groups: 1 });
const STREAM = { transport: 'stream' } as const;
const untilWaiting = (count: number) =>
  until(`${count} receives wait`, async () => (await api.cluster.metric(0, 'phxqueue_store_watches')) === count);

test.beforeEach(() => untilWaiting(0));

test.serial('a subscription that has outlasted its time limit still survives a broken stream', async (t) => {
  const [proxy, name] = [await tcpProxy(t, api.url), await api.newQueue()];
  const transport = new Transport(proxy.url, { timeoutMs: 5_000, ...STREAM });
  t.teardown(() => transport.close());
  const subscription = { credit: () => 1, onDelivery: () => 0, onCredit: undefined };
  const receiving = { subscription, max: 1, subscribed_ms: 0, leased_ms: 0 };
  const receiving_reply = transport.call(
    { kind: FrameKind.SUBSCRIBE, queue: name },
    {
      body: { request_id: 'once' },
      repeatable: true,
      receiving,
    },
  );
  await untilWaiting(1);
  await delay(transport.timeout_ms);
  proxy.cut();
  await until('the client has a new stream', () => proxy.requests.length === 2);
  await api.call('POST', `/v1/queues/${name}/messages`, { messages: [{ body: 'late' }] });
  like(t, await receiving_reply, { messages: [{ body: 'late' }] });
});
