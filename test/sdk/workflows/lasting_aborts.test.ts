/** Programs that cancel a job which has already failed. */
import test, { type ExecutionContext } from 'ava';
import { like } from '../../support/like.js';
import { nodeInProcess } from '../../support/node.js';
import { assertEventually } from '../../support/waiting.js';
import { newName, open, SETTINGS } from '../client/fixture.js';

const url = await nodeInProcess();
const ONCE = { ...SETTINGS, maxAttempts: 1 };
const ABORTED = { message: /was aborted/ };

/** Starts with an order that has died because these steps fail. The clean-up covers the steps from `charge` on. */
async function startDeadOrder(t: ExecutionContext, failing: string[], settings = {}) {
  const orders = await (await open(t, url)).createQueue(newName(), { ...ONCE, ...settings });
  const down = new Set(failing);
  const done: string[] = [];
  orders.work(
    async ({ step }) => {
      const act = (name: string) => {
        if (down.has(name)) throw new Error(`${name} is down`);
        done.push(name);
      };
      const run = (name: string, abortable = true) => step.run(name, () => act(name), { abortable });
      await run('hold');
      await run('invoice', false);
      try {
        await run('charge');
      } catch (error) {
        await run('free', false);
        throw error;
      }
    },
    { onAbort: 'throw', onError: () => undefined },
  );
  const { id } = await orders.send('order');
  await t.throwsAsync(orders.result(id), { message: /is down/ });
  return { orders, id, down, done };
}

test('a redrive keeps an abort, and first finishes the step that is not abortable', async (t) => {
  const { orders, id, down, done } = await startDeadOrder(t, ['invoice']);
  t.true((await orders.abort(id)).abortApplied);
  await t.throwsAsync(orders.result(id), { message: /invoice is down/ });
  like(t, await orders.abort(id), { abortApplied: true, groups: [{ state: 'dead', abortRequested: true }] });
  down.clear();
  await orders.redriveDeadLetters({ all: true });
  await t.throwsAsync(orders.result(id), ABORTED);
  t.deepEqual(done, ['hold', 'invoice', 'free']);
});

test('an abort ends a dead saga only once its clean-up has succeeded', async (t) => {
  const { orders, id, down, done } = await startDeadOrder(t, ['charge', 'free']);
  await orders.abort(id);
  await t.throwsAsync(orders.result(id), { message: /free is down/ });
  down.clear();
  await orders.redriveDeadLetters({ all: true });
  await t.throwsAsync(orders.result(id), ABORTED);
  t.deepEqual(done, ['hold', 'invoice', 'free']);
});

test('a redrive ends a saga whose abort came during a compensation that then failed', async (t) => {
  const orders = await (await open(t, url)).createQueue(newName(), ONCE);
  let frees = 0;
  orders.work(
    async ({ id, step }) => {
      const free = async () => {
        if (++frees > 1) return;
        await orders.abort(id);
        throw new Error('free is down');
      };
      try {
        await step.run('charge', () => Promise.reject(new Error('declined')));
      } catch (error) {
        await step.run('free', free, { abortable: false });
        throw error;
      }
    },
    { onAbort: 'throw', onError: () => undefined },
  );
  const { id } = await orders.send('order');
  await t.throwsAsync(orders.result(id), { message: /free is down/ });
  await orders.redriveDeadLetters({ all: true });
  await t.throwsAsync(orders.result(id), ABORTED);
  t.is(frees, 2);
});

test('the Cancel button of release 0.6.0 ends a saga that has failed and cleaned up', async (t) => {
  const { orders, id, done } = await startDeadOrder(t, ['charge']);
  const job = await orders.abort(id);
  if (job.groups.some((group) => group.state === 'dead')) await orders.cancel(job.id);
  await t.throwsAsync(orders.result(id), ABORTED);
  t.deepEqual(done, ['hold', 'invoice', 'free']);
});

for (const force of [false, true]) {
  test(`an abort does not apply in a dead-letter queue, but ends the letter when it returns (force: ${force})`, async (t) => {
    const failed = await (await open(t, url)).createQueue(newName(), SETTINGS);
    const { orders, id, down, done } = await startDeadOrder(t, ['hold'], { deadLetterQueue: failed.name });
    await assertEventually(t, async () => (await orders.get(id)).groups[0]?.state, 'settled');
    t.false((await orders.abort(id, { force })).abortApplied);
    down.clear();
    await orders.redriveDeadLetters({ ids: [id] });
    await assertEventually(t, async () => (await orders.get(id)).groups[0]?.outcome, 'aborted');
    t.deepEqual(done, []);
  });
}

test('an abort after the ack does not apply', async (t) => {
  const { orders, id, down } = await startDeadOrder(t, ['hold']);
  down.clear();
  await orders.redriveDeadLetters({ all: true });
  await orders.result(id);
  like(t, await orders.abort(id), { abortApplied: false, groups: [{ outcome: 'acknowledged' }] });
});

test('a redrive from an early step does not skip the clean-up of an aborted saga', async (t) => {
  const { orders, id, down, done } = await startDeadOrder(t, ['charge', 'free']);
  await orders.abort(id);
  await t.throwsAsync(orders.result(id), { message: /free is down/ });
  down.clear();
  await orders.redriveDeadLetters({ ids: [id] }, { fromStep: 'hold' });
  await t.throwsAsync(orders.result(id), ABORTED);
  t.deepEqual(done, ['hold', 'invoice', 'free']);
});
