// The cases of closing.test.ts in a runtime whose stack traces name no function.
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import './closing.test.js';
import { gate } from '../fixture.js';
import { scripted } from '../scripted_worker.js';

Error.prepareStackTrace = (error) => String(error);

test('a close with callbacks waits for a slow handler that has started it', async (t) => {
  const { client, offer, actions } = await scripted(t);
  const closed = gate<string[]>();
  client.queue('q').work(async () => {
    void client.close().finally(() => closed.open([...actions]));
    await delay(1_200);
  });
  offer('q', { id: 'a' });
  t.deepEqual(await closed.opened, ['ack a']);
});

test('a close that another function awaits waits for a slow handler that has started that function', async (t) => {
  const { client, offer, actions } = await scripted(t);
  const closed = gate<string[]>();
  const shutDown = async (): Promise<void> => {
    await client.close();
    closed.open([...actions]);
  };
  client.queue('q').work(async () => {
    void shutDown();
    await delay(1_200);
  });
  offer('q', { id: 'a' });
  t.deepEqual(await closed.opened, ['ack a']);
});
