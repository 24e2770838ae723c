import test from 'ava';
import { like } from '../../../support/like.js';
import { receiptsOf, sendAll } from '../fixture.js';
import { connectThrough, numbered, shareStore } from '../shared_store.js';

const store = shareStore();

test.serial(
  'a bulk redrive takes several steps for 11,000 dead letters, and reports a failure between them',
  async (t) => {
    const { client } = store;
    const name = await store.newQueue();
    const killAll = async (batches: number) => {
      for (const _ of numbered(batches)) {
        await client.leases.nack(name, receiptsOf(await client.receive(name, { max: 1_000 })), { dead: true });
      }
    };
    for (const _ of numbered(11)) await sendAll(client, name, ...numbered(1_000).map(() => ({})));
    await killAll(11);
    t.is(await client.admin.redrive(name, 'default', { all: true }), 11_000);
    await killAll(11);
    let steps = 0;
    const failing = connectThrough(t, store.cluster, async (method, forward) => {
      if (method === 'DropMessages') steps += 1;
      if (steps < 2) return forward();
      // The refusal says for certain that this step changed nothing.
      return { result: -22, body: new Uint8Array(0) };
    });
    like(t, await t.throwsAsync(failing.admin.drop(name, 'default', { all: true })), { outcome_unknown: true });
    like(t, await store.countsOf(name), { dead: 10_000 }, 'the first step drops 1,000');
  },
);
