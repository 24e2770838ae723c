import test, { type ExecutionContext } from 'ava';
import type { Message, Queue } from '../../../../src/ts/index.js';
import { like } from '../../../support/like.js';
import { nodeInProcess } from '../../../support/node.js';
import { until } from '../../../support/waiting.js';
import { gate, newName, open, range, SETTINGS } from '../fixture.js';

const url = await nodeInProcess();

function untilCount(queue: Queue<number>, name: 'acknowledged' | 'inFlight', count: number) {
  return until(`${name} is ${count}`, async () => (await queue.group().info())[name] === count);
}

/** Counts the deliveries so far. Unlike `inFlight`, the count does not fall when a worker gives messages back. */
async function receivedCount(queue: Queue<number>): Promise<number> {
  return (await queue.group().info()).received ?? 0;
}

function untilReceived(queue: Queue<number>, count: number) {
  return until(`${count} messages are received`, async () => (await receivedCount(queue)) >= count);
}

for (const transport of ['auto', 'http'] as const) {
  const newQueue = async (t: ExecutionContext, backlog: number, settings: object = {}): Promise<Queue<number>> => {
    const client = await open(t, url, { transport });
    const queue = await client.createQueue<number>(newName(), { ...SETTINGS, ...settings });
    await queue.sendBatch(range(backlog).map((body) => ({ body })));
    return queue;
  };

  for (const perKey of [1, 4]) {
    test(`${transport}: keys keep their order through failures, within the concurrency, with perKey ${perKey}`, async (t) => {
      const queue = await newQueue(t, 0, { partitions: 2, maxAttempts: 3 });
      await queue.sendBatch(range(60).map((body) => ({ body, key: `${body % 5}` })));
      const attemptsOf = (body: number): number => (body % 7 === 0 ? 2 + (body % 2) : 1);
      const seen = range(5).map((): string[] => []);
      let [running, running_max] = [0, 0];
      const prefetched = gate();
      const handler = async ({ body, attempt }: Message<number>): Promise<void> => {
        running_max = Math.max(running_max, ++running);
        await prefetched.opened;
        await new Promise(setImmediate);
        running -= 1;
        seen[body % 5]?.push(`${body}/${attempt}`);
        if (attempt < attemptsOf(body)) throw new Error('not yet');
      };
      queue.work(handler, { concurrency: 2, prefetch: 16, perKey });
      await untilReceived(queue, 3);
      prefetched.open();
      await untilCount(queue, 'acknowledged', 60);
      const runsOf = (body: number): string[] => range(attemptsOf(body)).map((at) => `${body}/${at + 1}`);
      const expected = range(5).map((key) => range(12).flatMap((at) => runsOf(key + 5 * at)));
      t.deepEqual(seen, expected);
      t.true(running_max <= 2);
    });
  }

  test(`${transport}: a slow job keeps no message from an idle worker, although its own has credit left`, async (t) => {
    const queue = await newQueue(t, 4);
    const [started, finish] = [gate(), gate()];
    queue.work(() => Promise.all([started.open(), finish.opened]), { prefetch: 500 });
    await started.opened;
    await untilReceived(queue, 4);
    await untilCount(queue, 'inFlight', 1);
    await queue.send(4);
    like(t, await queue.group().info(), { inFlight: 1, ready: 4 });
    const attempts: number[] = [];
    queue.work(({ attempt }) => attempts.push(attempt));
    await untilCount(queue, 'acknowledged', 4);
    t.deepEqual(attempts, [1, 1, 1, 1]);
  });

  test(`${transport}: close costs the waiting messages no attempt`, async (t) => {
    const queue = await newQueue(t, 4);
    const [started, finish] = [gate(), gate()];
    const worker = queue.work(() => Promise.all([started.open(), finish.opened]), { prefetch: 8 });
    await started.opened;
    await untilReceived(queue, 4);
    const closed = worker.close();
    finish.open();
    await closed;
    const left = (await queue.receive({ max: 9 })).map(({ body, attempt }) => `${body}/${attempt}`);
    t.deepEqual(left.sort(), ['1/1', '2/1', '3/1']);
  });

  test(`${transport}: with maxAttempts 1, every message runs, and none waits beside a handler`, async (t) => {
    const queue = await newQueue(t, 6, { maxAttempts: 1 });
    const ready: unknown[] = [];
    queue.work(async () => ready.push((await queue.group().info()).ready), { prefetch: 8 });
    await untilCount(queue, 'acknowledged', 6);
    t.deepEqual(ready, [5, 4, 3, 2, 1, 0]);
    t.true((await receivedCount(queue)) > 6, 'the worker has prefetched messages and given them back');
  });

  test(`${transport}: a workflow that suspends leaves its slot to the next message`, async (t) => {
    const queue = await newQueue(t, 3);
    const prefetched = gate();
    const handler = async ({ body, step }: Message<number>): Promise<void> => {
      await prefetched.opened;
      if (body === 0) await step.sleep('long', 3_600_000);
    };
    queue.work(handler, { prefetch: 8 });
    await untilReceived(queue, 3);
    prefetched.open();
    await t.notThrowsAsync(untilCount(queue, 'acknowledged', 2));
  });
}
