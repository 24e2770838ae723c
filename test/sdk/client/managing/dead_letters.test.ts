/** What a worker does with its `onDeadLetter`. The conformance suite checks which failures reach the hook. */
import { setTimeout as sleep } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { lineLogger } from '../../../../src/ts/common/diagnostics/logger.js';
import { untilIdle } from '../../../../src/ts/testing.js';
import { nodeInProcess } from '../../../support/node.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { newName, open, SETTINGS } from '../fixture.js';

const url = await nodeInProcess();
const DECLINED = new Error('declined');
const decline = (): never => {
  throw DECLINED;
};

async function queueWithMessage(t: ExecutionContext) {
  const lines: string[] = [];
  const client = await open(t, url, { logger: lineLogger((_, line) => lines.push(line)) });
  const queue = await client.createQueue<number>(newName(), { ...SETTINGS, maxAttempts: 1 });
  await queue.send(1);
  return { client, queue, lines };
}

// It is serial, because `untilIdle` looks at all queues.
test.serial('untilIdle waits for the hook, and for the messages that the hook sends', async (t) => {
  const { client, queue } = await queueWithMessage(t);
  const dead: number[] = [];
  queue.work(decline, {
    async onDeadLetter(_, { body }) {
      await sleep(100);
      if (body === 1) await queue.send(2);
      dead.push(body);
    },
  });
  await untilIdle(client, { timeoutMs: TEST_TIMEOUT_MS });
  t.deepEqual(dead, [1, 2]);
});

test('close waits for the hook, which gets the error itself and may still use the client', async (t) => {
  const { client, queue } = await queueWithMessage(t);
  const seen: unknown[] = [];
  let closing: Promise<void> | undefined;
  queue.work(decline, {
    async onDeadLetter(error) {
      closing = client.close();
      seen.push((await queue.group().info()).dead, error);
    },
  });
  await until('the hook has started', () => closing !== undefined);
  await closing;
  t.deepEqual(seen, [1, DECLINED]);
});

for (const [title, onDeadLetter, text] of [
  ['throws', decline, 'declined'],
  ['never ends', () => new Promise(() => undefined), 'did not finish within 200 ms'],
] as const) {
  test(`a hook that ${title} is logged, and the worker closes`, async (t) => {
    const { queue, lines } = await queueWithMessage(t);
    const worker = queue.work(decline, { onDeadLetter, timeoutMs: 200 });
    await until('the failure is logged', () => lines.some((line) => line.includes('onDeadLetter failed')));
    await worker.close();
    t.true(lines.at(-1)?.includes(text), lines.join('\n'));
  });
}
