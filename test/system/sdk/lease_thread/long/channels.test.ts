/** A worker that blocks its event loop while its channels deliver. */
import test from 'ava';
import { open } from '../../../../sdk/client/fixture.js';
import { relay } from '../../../../sdk/stream/relay.js';
import { nodeInProcess } from '../../../../support/node.js';
import { until } from '../../../../support/waiting.js';
import { setUp } from '../fixture.js';

const url = await nodeInProcess();

test('the thread keeps the started message of a channel, and releases the unread ones', async (t) => {
  const proxy = await relay(t, url);
  const { queue, start, outlast, finish } = await setUp(t, await open(t, url), proxy.url, { partitions: 4 });
  const worker = start('queue.work(handle, { concurrency: 100 })');
  let sent = 0;
  const send = (body: string) => queue.send(body, { key: `k${sent++}` });
  const onChannels = () => proxy.replies.flat().filter(({ channel }) => channel).length;
  await until('the worker subscribes', () => proxy.calls.length > 0);
  await until('the channels have delivered', () => send('early').then(() => onChannels() >= 20));
  await until('all are acknowledged', async () => (await queue.group().info()).acknowledged === sent);
  await send('block');
  await worker.prints('block 1');
  const read = onChannels();
  await Promise.all(Array.from({ length: 8 }, () => send('unread')));
  await outlast(worker);
  t.true(onChannels() > read);
  await finish(worker, sent);
  t.is(worker.stdout.match(/block/g)?.length, 1);
});
