/** The outbox and the inbox with the clients, queues and messages of another copy of the package. */
import type { ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { createClient, type Message } from '../../../src/ts/index.js';
import { inbox, outbox } from '../../../src/ts/postgres.js';
import { begin, installedPool, postgresTest, receiveOne, startRelay, untilRelayed } from '../../postgres/fixture.js';
import { newName, readyBodies, SETTINGS } from '../../sdk/client/fixture.js';
import { nodeInProcess } from '../../support/node.js';
import { loadCopy } from '../../support/second_copy.js';
import { assertEventually } from '../../support/waiting.js';

const other = await loadCopy();
const url = await nodeInProcess();

async function setUp(t: ExecutionContext) {
  const pool = await installedPool(t);
  const client = other.createClient(url, { logger: SILENT_LOGGER });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  return { pool, client, queue: await client.createQueue<number>(newName(), SETTINGS) };
}

postgresTest("a relay sends through another copy's client, which then knows the outbox ids", async (t) => {
  const { pool, client, queue } = await setUp(t);
  t.throws(() => outbox.relay({ pool, client: createClient(undefined) }), { message: /no URL/ });
  startRelay(t, pool, client);
  const { outboxId } = await outbox.send(pool, queue, 7);
  await untilRelayed(pool);
  t.is((await queue.get(outboxId)).body, 7);
});

postgresTest("a claim inside the step of another copy's message is that step's", async (t) => {
  const { pool, queue } = await setUp(t);
  await queue.send(1);
  const message = await receiveOne(queue);
  const claim = async (): Promise<boolean> => {
    const tx = await begin(t, pool);
    return inbox.claim(tx, message).finally(() => tx.query('commit'));
  };
  for (const name of ['one', 'two']) t.true(await message.step.run(name, claim));
  t.true(await claim());
  await message.release();
  t.false(await other.inbox.claim(await begin(t, pool), await receiveOne(queue)));
});

postgresTest("a rollback of inbox.once drops the follow-ups of another copy's message", async (t) => {
  const { pool, client, queue } = await setUp(t);
  const receipts = await client.createQueue<number>(newName(), SETTINGS);
  // Both copies then use the same senders of follow-ups.
  await queue.work(other.inbox.once(pool, async () => undefined)).close();
  let calls = 0;
  const book = inbox.once(pool, async (message: Message<number>) => {
    message.sendOnAck(receipts, ++calls, { key: 'one' });
    if (calls === 1) throw new Error('deadlock');
  });
  queue.work((message) => book(message).catch(() => book(message)));
  await queue.result((await queue.send(1)).id);
  await assertEventually(t, () => readyBodies(receipts), [2]);
});
