import test from 'ava';
import { BATCH_MESSAGES_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import { like } from '../../../support/like.js';
import { sendAll } from '../fixture.js';
import { connectThrough, latch, numbered, shareStore } from '../shared_store.js';

const store = shareStore();

test.serial('a send succeeds although 17,000 later messages of its client try to overtake it', async (t) => {
  const name = await store.newQueue();
  const overtaken = latch();
  let [started, finished] = [0, 0];
  const client = connectThrough(t, store.cluster, async (method, forward) => {
    if (method !== 'Send') return forward();
    started += 1;
    if (started === 1) return overtaken.opened.then(forward);
    return forward().finally(() => {
      finished += 1;
      if (finished === started - 1) overtaken.open();
    });
  });
  await client.catalog.getQueue(name);
  const batch = numbered(BATCH_MESSAGES_MAX).map(() => ({}));
  await Promise.all(numbered(18).map(() => sendAll(client, name, ...batch)));
  like(t, await store.client.admin.stats(name), { sent: 18_000 });
});
