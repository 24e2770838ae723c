/** Restores one state twice, and compares what the two clusters issue afterwards. */
import test, { type ExecutionContext } from 'ava';
import { parseMessageId, parseReceipt } from '../../src/ts/protocol/queues/ids.js';
import { counterRaiser, newClusterId } from '../../src/ts/restore/target.js';
import { StoreRenewal } from '../../src/ts/store/host/backup/renewal.js';
import { like } from '../support/like.js';
import { startVirtual } from '../support/virtual_store.js';

const RESTORED_MS = Date.UTC(2026, 0, 1);

/** Virtual stores are deterministic, so each call starts from the same state. */
async function restoreAndUse(t: ExecutionContext, restored_ms: number) {
  const { client, store, run } = startVirtual(t);
  await run(client.catalog.createQueue('old'));
  new StoreRenewal(1, 1, counterRaiser(newClusterId(restored_ms))).renew(store.machine.group(0));
  store.checkpoint();
  store.restart();
  const { queue: created } = await run(client.catalog.createQueue('new'));
  const { queue: old } = await run(client.catalog.putGroup('old', 'extra'));
  const deliver = async (queue: typeof old, group: string) => {
    await run(client.send(queue.name, [{ body: Buffer.from('pay') }]));
    const [{ id = '', receipt = '' } = {}] = await run(client.receive(queue.name, { group }));
    t.deepEqual(await run(client.leases.ack(queue.name, [receipt])), [null]);
    return [parseMessageId(queue, id)?.id ?? 0, parseReceipt(queue, receipt)?.lease ?? 0];
  };
  const counters = [...(await deliver(created, 'default')), ...(await deliver(old, 'extra'))];
  return { ids: [created.queue_uid, old.last_group_id], counters };
}

test('two restores of one backup issue different queue ids, group ids, message ids and leases', async (t) => {
  const [first, second] = [await restoreAndUse(t, RESTORED_MS), await restoreAndUse(t, RESTORED_MS + 1)];
  for (const [at, id] of first.ids.entries()) t.true(Math.abs(id - (second.ids[at] ?? id)) > 2 ** 16);
  for (const [at, counter] of first.counters.entries()) t.true((second.counters[at] ?? 0) > counter);
});

test('queue ids fit in 32 bits after 300 restores in a row', async (t) => {
  const { client, store, run } = startVirtual(t);
  await run(client.catalog.createQueue('old'));
  for (let day = 0; day < 300; day += 1) {
    new StoreRenewal(1, 1, counterRaiser(newClusterId(RESTORED_MS + day * 86_400_000))).renew(store.machine.group(0));
  }
  store.checkpoint();
  store.restart();
  const { queue } = await run(client.catalog.createQueue('new'));
  t.true(queue.queue_uid > 300 * 2 ** 16 && queue.queue_uid < 2 ** 32);
  like(t, await run(client.send('new', [{ body: Buffer.from('pay') }])), [{ duplicate: false }]);
});
