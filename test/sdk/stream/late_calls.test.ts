/** A call from before its queue's creation. A node cannot tell a delayed call from one whose client's clock is behind. */
import test, { type ExecutionContext } from 'ava';
import { FrameKind } from '../../../src/ts/common/stream/stream_frames.js';
import type { Queue } from '../../../src/ts/index.js';
import { Transport } from '../../../src/ts/sdk/transport/transport.js';
import { advanceTime } from '../../../src/ts/sdk/waits_in_tests.js';
import { nodeInProcess } from '../../support/node.js';
import { newName, open } from '../client/fixture.js';
import { relay } from './relay.js';

const url = await nodeInProcess({ test_clock: true });

/** Creates a queue with one message, an hour ahead of a new client's clock. */
async function newerQueue(t: ExecutionContext) {
  const [proxy, admin] = [await relay(t, url), await open(t, url)];
  const client = await open(t, proxy.url, { transport: 'stream' });
  await advanceTime(admin, 3_600_000);
  const created = await admin.createQueue<string>(newName());
  await created.send('first');
  const statuses = () => proxy.replies.flat().map(({ status }) => status);
  return { proxy, statuses, queue: client.queue<string>(created.name) };
}

const CALLS: Record<string, (queue: Queue<string>) => Promise<unknown>> = {
  send: (queue) => queue.send('second'),
  receive: (queue) => queue.receive(),
  subscription: (queue) => new Promise((resolve, onError) => void queue.work(resolve, { onError })),
};

for (const [name, call] of Object.entries(CALLS)) {
  test.serial(`a queue refuses a ${name} from before its creation, and the client corrects its clock`, async (t) => {
    const { statuses, queue } = await newerQueue(t);
    await call(queue);
    t.deepEqual(statuses().slice(0, 2), [503, 200]);
  });
}

test.serial('a queue takes a new repetition from a client whose clock is behind', async (t) => {
  const { proxy, statuses, queue } = await newerQueue(t);
  const transport = new Transport(proxy.url, { transport: 'stream' });
  t.teardown(() => transport.close());
  const options = { body: { max: 1 }, repeatable: true, earlierMs: performance.now() };
  await transport.call({ kind: FrameKind.RECEIVE, queue: queue.name }, options);
  t.deepEqual(statuses(), [200]);
});

test.serial('a send on a handle states no time', async (t) => {
  const { proxy, queue } = await newerQueue(t);
  for (const body of ['by name', 'on a handle']) await queue.send(body);
  const { handle, sent_ms } = proxy.calls.flat().at(-1) ?? {};
  t.deepEqual([handle, sent_ms], [1, undefined]);
});
