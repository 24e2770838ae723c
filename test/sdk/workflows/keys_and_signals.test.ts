/** An order that an operator redrives, and one that its customer cancels. */
import test from 'ava';
import { NonRetryableError } from '../../../src/ts/index.js';
import { nodeInProcess } from '../../support/node.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { gate, newName, open, SETTINGS } from '../client/fixture.js';

const url = await nodeInProcess();

test('a redrive from a quick step does not repeat the slow charge beside it', async (t) => {
  const orders = await (await open(t, url)).createQueue(newName(), { ...SETTINGS, keepResults: true });
  const keys = { address: new Set<string>(), charge: new Set<string>(), label: new Set<string>() };
  orders.work(
    async ({ step }) => {
      const run = (name: keyof typeof keys, after?: Promise<unknown>) =>
        step.run(name, async ({ idempotencyKey }) => {
          await after;
          keys[name].add(idempotencyKey);
        });
      await run('charge', run('address'));
      await run('label');
      if (keys.address.size === 1) throw new NonRetryableError('no such street');
    },
    { onError: () => undefined },
  );
  const { id } = await orders.send(1);
  await assertEventually(t, async () => (await orders.get(id)).groups[0]?.state, 'dead');
  await orders.redriveDeadLetters({ ids: [id] }, { fromStep: 'address' });
  await orders.result(id);
  t.deepEqual([keys.address.size, keys.charge.size, keys.label.size], [2, 1, 2]);
});

test('a customer learns that a confirmation was read, and that a cancellation during the shipment was not', async (t) => {
  const orders = await (await open(t, url)).createQueue(newName(), SETTINGS);
  const shipped = gate();
  orders.work(async ({ step }) => {
    await step.waitForAny('decision', ['confirm', 'cancel']);
    await step.run('ship', () => shipped.opened);
  });
  const { id } = await orders.send(1);
  const options = { untilRead: true, timeoutMs: TEST_TIMEOUT_MS };
  await orders.signal(id, 'confirm', true, options);
  const refused = t.throwsAsync(orders.signal(id, 'cancel', true, options), { code: 'message_finished' });
  await assertEventually(t, async () => (await orders.get(id)).groups[0]?.signals?.length, 1);
  shipped.open();
  await refused;
});
