/** An application whose shared library has its own copy of the package, as in a monorepo. */
import test from 'ava';
import { createClient, NonRetryableError, PhxQueueError } from '../../../../src/ts/client.js';
import { skipWaits, startServer, untilIdle } from '../../../../src/ts/testing.js';
import { loadCopy } from '../../../support/second_copy.js';

const library = await loadCopy();
const server = await startServer();
test.after.always(() => server.stop());

test.serial("a workflow catches the library's error by its class in every run", async (t) => {
  class CardDeclined extends library.NonRetryableError {}
  const client = createClient(server.url);
  t.teardown(() => client.close());
  const payments = await client.createQueue<number>('payments', { keepResults: true });
  let charges = 0;
  payments.work(async ({ step }) => {
    try {
      return await step.run('charge', () => Promise.reject(new CardDeclined(`charge ${++charges}`)));
    } catch (error) {
      if (!(error instanceof CardDeclined)) throw error;
      await step.sleep('cool-off', 86_400_000);
      return error.message;
    }
  });
  const { id } = await payments.send(900);
  await untilIdle(client);
  await skipWaits(payments);
  t.is(await payments.result(id), 'charge 1');
});

test.serial("an application uses its own errors and test helpers with the library's client", async (t) => {
  const client = library.createClient(server.url);
  t.teardown(() => client.close());
  const orders = await client.createQueue<number>('orders');
  const receipts = await client.createQueue<number>('receipts');
  const received: number[] = [];
  orders.work(
    (message) => {
      if (message.body < 0) throw new NonRetryableError('negative amount');
      message.sendOnAck(receipts, message.body);
    },
    { onError: () => {} },
  );
  receipts.work(({ body }) => void received.push(body));
  const { id } = await orders.send(-1);
  await orders.send(900, { delayMs: 86_400_000 });
  await skipWaits(orders);
  await untilIdle(client);
  t.deepEqual(received, [900]);
  t.is((await orders.get(id)).groups[0]?.state, 'dead');
  await t.throwsAsync(client.queue('missing').send(1), { instanceOf: PhxQueueError, code: 'queue_not_found' });
});
