/**
 * Goal: what is to be delivered later is in its queue once, when it is due, although the masters are killed while items are kept aside
 * and while they are appended. Method: real processes, items due all along, a master killed again and again; then every queue is read,
 * and the stores themselves say whether in and out agree.
 */
import test from 'ava';
import { Producer } from '../../src/ts/producer/producer.js';
import { PATIENT_PRODUCER, until } from '../support/patience.js';
import { drained } from './drained.js';
import { prepare, says } from './fixture.js';
import { assertReconciled } from './reconciled.js';

const QUEUES = 4;
const KEYS = 40;
const KILLS = 4;
const POLL_MS = 2;
/** Items are due so much later at most. */
const DELAY_MS_MAX = 3_000;

test.serial('each item that was to be delivered later is there once, whoever is killed', async (t) => {
  const { cluster, ledger } = await prepare(t, { consumers: 0, queues: QUEUES, groups: 2 });
  await cluster.start();
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, ...PATIENT_PRODUCER });
  t.teardown(() => producer.close());
  const sent: string[] = [];
  const enqueue = async (uin: number, delay_ms: number): Promise<void> => {
    const buffer = `${uin}:${sent.length}`;
    sent.push(buffer);
    await producer.enqueue({ pub_id: 1, handle_id: 1, uin, buffer, delay_ms });
  };
  // So that the store is seen to take each item once, in each queue.
  for (let uin = 1; uin <= KEYS; uin += 1) await enqueue(uin, 0);
  for (let kill = 0; kill < KILLS; kill += 1) {
    const killed = await cluster.master(kill % 2);
    const rounds = { ended: 0 };
    const running = Promise.all(
      Array.from({ length: KEYS }, async (_, i) => {
        for (let n = 0; n < 20; n += 1) {
          await enqueue(i + 1, 1 + ((sent.length * 7_919) % DELAY_MS_MAX));
          rounds.ended += 1;
        }
      }),
    );
    await until('some rounds have ended', () => rounds.ended >= KEYS * 5, POLL_MS);
    await cluster.stores[killed]?.kill();
    cluster.stores[killed]?.start();
    await running;
    t.true(await says(cluster, killed, /^ok/), 'the killed store is back');
  }
  const found = await drained(global_config_path, QUEUES, sent.length);
  t.is(found.length, sent.length);
  t.deepEqual([...found].sort(), [...sent].sort());
  await assertReconciled(t, { cluster, ledger }, 0);
  // Only now have those that follow certainly applied everything.
  for (const store of [0, 1, 2]) t.is(await cluster.metric(store, 'phxqueue_store_delayed_items'), 0);
});
