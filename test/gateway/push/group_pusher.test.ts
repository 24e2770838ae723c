/** The worker of a group that pushes, between a scripted store and a receiver on loopback. */
import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/logger.js';
import { AddressFilter } from '../../../src/ts/gateway/push/address_filter.js';
import { GroupPusher, type PusherContext } from '../../../src/ts/gateway/push/group_pusher.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { startReceiver } from './fixture.js';

const ignore = () => undefined;

/** Starts a pusher whose first receive gets `count` messages, as after a prefetch. `calls` lists its calls to the store. */
function startPusher(t: ExecutionContext, url: string, count: number, setPaused?: () => Promise<void>) {
  const calls: string[] = [];
  const message = { key: '', headers: [], body: Buffer.from('1'), attempt: 1, first_received_at_ms: 1 };
  const messages = Array.from({ length: count }, (_, at) => ({ ...message, id: `${at}`, receipt: `${at}` }));
  const settle = async (_queue: string, receipts: string[]) => void calls.push(...receipts.map(() => 'settle'));
  const client = {
    now_ms: Date.now,
    catalog: { setPaused },
    leases: { ack: settle, nack: settle, release: settle, extend: async () => [] },
    async receive(_queue: string, { signal }: { signal: AbortSignal }) {
      calls.push('receive');
      if (messages.length === 0) await once(signal, 'abort');
      return messages.splice(0);
    },
  };
  const metrics = { setDown: ignore, countRequest: ignore, remove: ignore };
  const context = { client, metrics, logger: SILENT_LOGGER, load: { messages: 0, bytes: 0 } };
  const settings = { url, concurrency: 2, timeout_ms: TEST_TIMEOUT_MS, credentials: { secret: 'whsec_AAAA' } };
  const pusher = new GroupPusher(
    context as unknown as PusherContext,
    decode('PushAssignment', Buffer.alloc(0)),
    decode('PushSettings', encode('PushSettings', settings)),
    new AddressFilter({ allow: [], has_keys: false, cluster_addresses: [], cluster_ports: [] }),
  );
  t.teardown(() => {
    pusher.stop();
    return pusher.stopped;
  });
  const countOf = (call: string): number => calls.filter((each) => each === call).length;
  return { countOf };
}

test('messages that are leased ahead get no request beyond the concurrency, and are given back', async (t) => {
  const open: ServerResponse[] = [];
  const { url } = await startReceiver(t, (_request, response) => void open.push(response));
  const { countOf } = startPusher(t, url, 6);
  await until('each message is posted or given back', () => open.length + countOf('settle') === 6);
  t.true(open.length <= 2, `${open.length} requests are open at once`);
  for (const response of open) response.end();
});

test('nothing is leased while a group is being paused after a 410', async (t) => {
  const { url } = await startReceiver(t, () => 410);
  const receives: number[] = [];
  const { countOf } = startPusher(t, url, 1, async () => {
    receives.push(countOf('receive'));
    await new Promise((resolve) => setTimeout(resolve, 50));
    receives.push(countOf('receive'));
  });
  await until('the message is given back', () => countOf('settle') === 1);
  t.is(receives[1], receives[0]);
});
