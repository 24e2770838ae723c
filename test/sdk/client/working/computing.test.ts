// A job that computes takes no time from the others. This file blocks the event loop, so it needs a process of its own.
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import type { Message } from '../../../../src/ts/index.js';
import { start } from '../../workflows/scripted.js';
import { gate } from '../fixture.js';
import { scripted } from '../scripted_worker.js';

const LIMIT_MS = 1_000;
const block = (duration_ms: number) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, duration_ms);

test.serial('a handler and a step outlast two blocks that are each longer than their time limits', async (t) => {
  const [server, began, replied] = [await scripted(t), gate(), gate()];
  const render = async () => {
    await began.opened;
    block(LIMIT_MS);
    await delay(1);
    block(LIMIT_MS);
    void delay(10).then(() => replied.open());
  };
  const rendering = gate();
  server.offer('reports', { id: 'report' });
  server.client.queue('reports').work(() => Promise.all([render(), rendering.open()]));
  await rendering.opened;
  const send = () => Promise.all([replied.opened, delay(1).then(() => began.open())]).then(() => 'sent');
  const options = { timeoutMs: LIMIT_MS };
  const { worker, calls, errors } = await start(t, ({ step }) => step.run('mail', send, options), { options });
  await worker.close();
  t.deepEqual([calls, errors], [['steps mail', 'ack'], []]);
});

for (const [title, ids, blocks_max] of [
  ['a handler that computes alone gets no time back', ['a'], 2],
  ['handlers that all compute still time out', ['a', 'b'], 4],
] as const) {
  test.serial(title, async (t) => {
    const server = await scripted(t);
    const compute = async ({ signal }: Message) => {
      for (let blocks = 0; blocks < blocks_max && !signal.aborted; blocks += 1) {
        block(300);
        await delay(1);
      }
      await delay(1);
    };
    server.offer('q', ...ids.map((id) => ({ id })));
    server.client.queue('q').work(compute, { concurrency: 2, timeoutMs: 500, onError: server.onError });
    await Promise.all(ids.map((id) => server.sees(`nack ${id}`)));
    t.deepEqual(
      server.errors.sort(),
      ids.map((id) => `handler_timeout ${id}`),
    );
  });
}
