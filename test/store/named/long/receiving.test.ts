import test from 'ava';
import { bodiesOf, message, sendAll } from '../fixture.js';
import { numbered, shareStore } from '../shared_store.js';

const store = shareStore();

test.serial('a receive that does not wait finds a message behind 25,000 of a blocked key', async (t) => {
  const { client } = store;
  const name = await store.newQueue();
  const batch = numbered(1_000).map(() => ({ key: 'blocked' }));
  for (const _ of numbered(25)) await sendAll(client, name, ...batch);
  await client.receive(name);
  await sendAll(client, name, message('free'));
  t.deepEqual(bodiesOf(await client.receive(name)), ['free']);
});
