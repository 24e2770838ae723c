import test from 'ava';
import { historyBytes, historySum } from '../../../../src/ts/store/features/history/state/history.js';
import { fairQuota, historyQuotas } from '../../../../src/ts/store/host/memory/history_quotas.js';
import { HISTORY_FRACTION } from '../../../../src/ts/store/host/memory/memory_budget.js';
import { SEND_STATE_BYTES_MAX } from '../../../../src/ts/store/queue/limits.js';
import { MIB, startVirtual } from '../../../support/virtual_store.js';
import { passThrough } from '../master/background/traffic.js';
import { sendMany, sendUntilFull, settleAll } from './fixture.js';

test('fairQuota caps only the sizes that exceed an equal part of what the smaller ones leave', (t) => {
  t.is(fairQuota([], 0), Number.POSITIVE_INFINITY);
  t.is(fairQuota([10, 20, 70], 100), Number.POSITIVE_INFINITY);
  t.is(fairQuota([500, 9, 60], 100), 45);
  t.is(fairQuota([0, 5], 0), 0);
});

test('many partitions give a queue no larger quota of the history', async (t) => {
  const { cluster, clock, client, run } = startVirtual(t);
  cluster.history_bytes_max = MIB;
  await run(client.catalog.createQueue('narrow'));
  await run(client.catalog.createQueue('wide', { partitions: 8 }));
  await run(sendMany(client, 'narrow', 3_000));
  await run(sendMany(client, 'wide', 12_000, (at) => ({ key: `k${at}` })));
  for (const name of ['narrow', 'wide']) await run(settleAll(client, name));
  await clock.advance(2_000);
  t.is(await run(client.admin.replay('narrow', 'default', 0)), 3_000);
  t.true((await run(client.admin.stats('wide'))).history_bytes < MIB);
  await t.throwsAsync(run(client.admin.replay('wide', 'default', 0)), { message: /size limit/ });
});

test('neither the backlog nor the history of a large queue costs a small one its history', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = 2 ** 40;
  store.memory_limits.state_bytes_max = 2 * MIB;
  for (const name of ['large', 'small']) await run(client.catalog.createQueue(name));
  await run(sendMany(client, 'small', 2_000));
  await run(settleAll(client, 'small'));
  await run(sendUntilFull(client, 'large'));
  await clock.advance(2_000);
  await run(settleAll(client, 'large'));
  await clock.advance(4_000);
  const { total } = store.queues.context.memory.accounts;
  const history_bytes_max = HISTORY_FRACTION * 2 * MIB;
  t.true(
    total.history_bytes <= history_bytes_max && total.history_bytes > 0.9 * history_bytes_max,
    `${total.history_bytes} bytes`,
  );
  t.is(await run(client.admin.replay('small', 'default', 0)), 2_000);
});

test('the history of a nearly full Paxos group shrinks to 8 MiB of memory, at the cost of the largest', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = 2 ** 40;
  for (const [name, count] of Object.entries({ small: 1_000, large: 160_000 })) {
    await run(client.catalog.createQueue(name));
    await run(sendMany(client, name, count));
    await run(client.admin.purge(name, 'default'));
  }
  await clock.advance(1_000);
  // This stands for millions of messages.
  store.state.state_bytes += 0.9 * SEND_STATE_BYTES_MAX;
  await clock.advance(5_000);
  t.is(historySum(store.partition('small')).count, 1_000);
  t.is(store.partition('large').history_cut?.limit, 'state');
  const { history_bytes } = store.queues.context.memory.accounts.total;
  t.true(history_bytes <= 8 * MIB && history_bytes > 7 * MIB);
});

test('a nearly full disk shrinks the history to 8 MiB, at the cost of the largest', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = 256 * MIB;
  for (const [name, mebibytes] of Object.entries({ small: 0.5, large: 12 })) {
    await run(client.catalog.createQueue(name));
    await run(passThrough(client, name, mebibytes));
  }
  await clock.advance(2_000);
  t.true(historyBytes(store.partition('large')) > 12 * MIB);
  store.is_nearly_full = true;
  await clock.advance(2_000);
  t.true(historyBytes(store.partition('large')) < 7.5 * MIB);
  t.is(store.partition('large').history_cut?.limit, 'disk');
  t.is(await run(client.admin.replay('small', 'default', 0)), 8);
});

test('a partition without history gets no limit when the memory for the history of its queue runs out', async (t) => {
  const { cluster, store, client, run } = startVirtual(t);
  cluster.history_bytes_max = 2 ** 40;
  await run(client.catalog.createQueue('jobs', { partitions: 2 }));
  await run(sendMany(client, 'jobs', 1_000, () => ({ key: 'k' })));
  await run(client.admin.purge('jobs', 'default'));
  store.memory_limits.state_bytes_max = 10_000;
  const limited = [...historyQuotas(store.queues.context).keys()];
  t.deepEqual(
    limited.map((partition) => historySum(partition).count),
    [1_000],
  );
});
