import test from 'ava';
import { encode } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { NO_CURSOR, STORE_ID, TOPIC_ID } from '../../../store/requests.js';
import { until } from '../../../support/waiting.js';
import { deploy, SETTLE_WITHIN_MS } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

/** Long enough that only the pause, and not a busy machine, lets a master's lease expire. */
const LEASE_MS = 2_000;
/** The number of Gets that queue up in the paused store's sockets. It reads them as soon as it resumes. */
const WAITING_GETS = 20;
const QUEUES = 10;
/** No consumer uses this consumer group, so the test's own Gets do not disturb the load. */
const OTHER_CONSUMER_GROUP = 2;

test.serial('a paused master is replaced, and does not act as master when it resumes', async (t) => {
  // Prevents leadership from returning to the paused replica during the test.
  const topic = { store_adjust_master_rate_time_interval_s: 600 };
  const deployment = await deploy(t, { lease_ms: LEASE_MS, topic });
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = deployment;
  const client = new RpcClient();
  t.teardown(() => client.close());
  const get = async (store: number, n: number): Promise<number> => {
    const request = { topic_id: TOPIC_ID, store_id: STORE_ID, queue_id: n % QUEUES, limit: 1 };
    const cursors = { prev_cursor_id: NO_CURSOR, next_cursor_id: NO_CURSOR };
    const body = encode('GetRequest', { ...request, ...cursors, consumer_group_id: OTHER_CONSUMER_GROUP });
    const timeout_ms = SETTLE_WITHIN_MS;
    return (await client.call(cluster.storeAddress(store), 'store', 'Get', body, { timeout_ms })).result;
  };
  const stop_load = new AbortController();
  t.teardown(() => stop_load.abort());
  const running = load.run(Number.MAX_SAFE_INTEGER, stop_load.signal);
  t.true(await ledger.reached(300, SETTLE_WITHIN_MS));
  let paused = 0;
  await until('the master serves', async () => {
    paused = await cluster.master();
    return (await get(paused, 0)) === RetCode.OK;
  });
  cluster.stores[paused]?.signal('SIGSTOP');
  t.true(await ledger.reached(ledger.balance().consumed + 300, SETTLE_WITHIN_MS), 'the other replicas serve');
  const others = cluster.stores.map((_, store) => store).filter((store) => store !== paused);
  const waiting = Array.from({ length: WAITING_GETS }, (_, n) => get(paused, n));
  const countMasters = async (): Promise<number> =>
    (await Promise.all(others.map((store) => get(store, 0)))).filter((result) => result === RetCode.OK).length;
  let masters = 0;
  // A stall can end the new master's lease for a moment.
  await until('one of the others leads', async () => {
    masters = await countMasters();
    return masters > 0;
  });
  t.is(masters, 1);
  cluster.stores[paused]?.signal('SIGCONT');
  for (const result of await Promise.all(waiting)) t.not(result, RetCode.OK, 'the former master serves no Get');
  stop_load.abort();
  await running;
  t.not(await cluster.master(), paused);
  await assertReconciled(t, deployment, load.report().acknowledged);
});
