/** Tests what a real store tells its operators about named queues. */

import test from 'ava';
import { decode, encode } from '../../../../../src/ts/protocol/messages.js';
import { StrictOrder } from '../../../../../src/ts/protocol/queues/strict_order.js';
import { RpcClient } from '../../../../../src/ts/rpc/client/client.js';
import { Ledger } from '../../../../../src/ts/store/queue/tables/ledger.js';
import { like } from '../../../../support/like.js';
import { TEST_TIMEOUT_MS } from '../../../../support/waiting.js';
import { message, receiptsOf, receiveAll, sendAll, startQueues } from '../../fixture.js';

test.serial('the metrics add up the partitions of each queue and group, and end with the queue', async (t) => {
  const { cluster, client } = await startQueues(t);
  await client.catalog.createQueue('jobs', {
    partitions: 2,
    groups: ['default', 'audit'],
    lease_ms: 3_600_000,
    strict_order: StrictOrder.NEVER,
  });
  const messages = Array.from({ length: 10 }, (_, index) =>
    message('a', { key: `k${index}`, tenant: `t${index % 3}` }),
  );
  const [, ...ids] = await sendAll(client, 'jobs', message('later', { delay_ms: 3_600_000 }), ...messages);
  await client.admin.cancelMessage('jobs', ids[0] ?? '');
  const receipts = receiptsOf(await receiveAll(client, 'jobs', 7));
  await client.leases.ack('jobs', receipts.slice(0, 4));
  await client.leases.nack('jobs', receipts.slice(4, 6), { dead: true });
  const scrape = async () => {
    const page = await (await fetch(`http://127.0.0.1:${cluster.store(0).admin_port}/metrics`)).text();
    const series = page.matchAll(/^phxqueue_(\w+)\{queue="jobs"(?:,group="(\w+)")?\} (\S+)$/gm);
    return Object.fromEntries(
      [...series].map(([, name, group, value]) => [`${name} ${group ?? ''}`.trim(), Number(value)]),
    );
  };
  const values = await scrape();
  like(t, values, {
    queue_sent_total: 11,
    queue_unconsumed_bytes: (await client.admin.stats('jobs')).bytes,
    queue_expired_without_group_total: 0,
    'group_ready audit': 9,
    'group_deliverable audit': 9,
    'group_tenants audit': 3,
    'group_ready default': 2,
    'group_in_flight default': 1,
    'group_delayed default': 1,
    'group_dead default': 2,
    'group_received_total default': 7,
    'group_acknowledged_total default': 4,
    'group_dead_lettered_total default': 2,
    'group_expired_total default': 0,
    'group_discarded_total default': 1,
  });
  const age_ms = (await client.admin.stats('jobs')).groups[1]?.oldest_ready_age_ms ?? 0;
  const age_s = values['group_oldest_ready_age_seconds audit'] ?? 0;
  t.true(age_s > 0 && age_s <= age_ms / 1_000);
  t.true((await cluster.metric(0, 'phxqueue_store_queue_state_bytes')) > 0);
  t.false('group_blocked_keys audit' in values);
  await client.catalog.putGroup('jobs', 'default', { strict_order: StrictOrder.ALWAYS });
  await client.leases.nack('jobs', receipts.slice(6), { dead: true });
  like(t, await scrape(), { 'group_blocked_keys default': 1 });
  await client.catalog.deleteQueue('jobs');
  t.deepEqual(await scrape(), {});
  t.is(await cluster.metric(0, 'phxqueue_store_queue_state_bytes'), 0);
});

test.serial('Reconcile is clean until a message leaves a group without being accounted for', async (t) => {
  const { cluster, client } = await startQueues(t);
  const rpc = new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS, socket_timeout_ms: TEST_TIMEOUT_MS });
  t.teardown(() => rpc.close());
  const reconcile = async () => {
    const request = encode('StringValue', { value: '' });
    const replies = await Promise.all(cluster.addresses.map((each) => rpc.call(each, 'store', 'Reconcile', request)));
    return replies.map(({ body }) => JSON.parse(decode('StringValue', body).value));
  };
  const consumeOne = async () => client.leases.ack('jobs', receiptsOf(await receiveAll(client, 'jobs', 1)));
  await client.catalog.createQueue('jobs');
  await sendAll(client, 'jobs', message('a'), message('b'));
  await consumeOne();
  like(t, await reconcile(), [{ clean: true }]);

  const { settleAll } = Ledger.prototype;
  Ledger.prototype.settleAll = () => undefined;
  t.teardown(() => {
    Ledger.prototype.settleAll = settleAll;
  });
  await consumeOne();
  like(t, await reconcile(), [{ clean: false, findings: [{ kind: 'settlement', consumer_group: 1 }] }]);
  t.is(await cluster.metric(0, 'phxqueue_store_reconciliation_findings_total'), 1);
});
