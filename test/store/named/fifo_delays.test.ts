/** The order of a key in a FIFO queue of SQS, when the queue's delay is lowered. */
import test, { type ExecutionContext } from 'ava';
import type { OutgoingMessage } from '../../../src/ts/store_client/queues/sending/sender.js';
import { startVirtual } from '../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from './fixture.js';

/** Sends "first" while the queue has `delay_ms`, and then sets the delay to 0. */
async function startLowered(t: ExecutionContext, name: string, delay_ms: number) {
  const { store, client, run } = startVirtual(t);
  const send = (body: string, fields: OutgoingMessage = {}) =>
    run(sendAll(client, name, message(body, { key: 'a', ...fields })));
  await run(client.catalog.createQueue(name, { delay_ms }));
  await send('first');
  await run(client.catalog.updateQueue(name, { delay_ms: 0 }));
  /** Acknowledges the next message, and resolves to its body. */
  const next = async (wait_ms = 0): Promise<string> => {
    const messages = await run(client.receive(name, { max: 1, wait_ms }));
    if (messages.length > 0) await run(client.leases.ack(name, receiptsOf(messages)));
    return messages.map(({ body }) => Buffer.from(body).toString()).join();
  };
  return { store, send, next };
}

test('new messages follow a delayed one of their key, also after a restart from a checkpoint', async (t) => {
  const { store, send, next } = await startLowered(t, 'jobs.fifo', 10_000);
  await send('second');
  store.checkpoint();
  store.restart();
  await send('third');
  t.is(await next(), '');
  t.deepEqual([await next(20_000), await next(), await next()], ['first', 'second', 'third']);
});

for (const [reason, name, delay_ms, fields] of [
  ['the queue is not a FIFO queue', 'jobs', 10_000, {}],
  ['that delay is longer than SQS allows', 'jobs.fifo', 1_000_000, {}],
  ['the message has a delay of its own', 'jobs.fifo', 10_000, { delay_ms: 0 }],
  ['the message has a time of its own', 'jobs.fifo', 10_000, { deliver_at_ms: 1 }],
] as const) {
  test(`a message overtakes a delayed one of its key if ${reason}`, async (t) => {
    const { send, next } = await startLowered(t, name, delay_ms);
    await send('second', fields);
    t.is(await next(), 'second');
  });
}
