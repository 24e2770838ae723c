import test, { type ExecutionContext } from 'ava';
import { like } from '../../../../support/like.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { message, receiptsOf, receiveAll, sendAll } from '../../fixture.js';
import { checkWaiting, leaveWaiting } from './traffic.js';

/** A queue that has lost the second of its three messages, after it was last reconciled. */
async function withLostMessage(t: ExecutionContext) {
  const rig = startVirtual(t);
  const { clock, store, client, run } = rig;
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('a'), message('b'), message('c')));
  await clock.advance(2_000);
  store.partition('jobs').messages.remove(2);
  return rig;
}

const FINDING = { kind: 'settlement', consumer_group: 1, expected: { items: 3 }, found: { items: 2 } };

test('retries, dead letters, redrives, replays, purges and a restart cause no finding', async (t) => {
  const { cluster, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = 1_000_000;
  await run(checkWaiting(t, client, await run(leaveWaiting(client))));
  await run(client.admin.replay('stuck', 'default', 0));
  await run(client.admin.purge('delayed', 'default'));
  store.queues.reconcile();
  store.checkpoint();
  store.restart();
  store.queues.reconcile();
  t.deepEqual(store.findings, []);
});

test('the sweep finds a lost message once its partition changes', async (t) => {
  const { clock, store, client, run } = await withLostMessage(t);
  await run(client.leases.ack('jobs', receiptsOf(await run(receiveAll(client, 'jobs', 1)))));
  await clock.advance(1_000);
  like(t, store.findings.splice(0), [FINDING]);
});

test('a reconciliation on request finds a lost message in an idle partition', async (t) => {
  const { store } = await withLostMessage(t);
  store.queues.reconcile();
  like(t, store.findings.splice(0), [FINDING]);
});
