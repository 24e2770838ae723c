/** A node that is cut off from a majority. test/system/serve/long/cut_off.test.ts has the same on real nodes. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { FEATURE_LEVEL_MAX } from '../../src/ts/common/queue_api/feature_levels.js';
import { sleep } from '../../src/ts/common/time/environment.js';
import { hasReason } from '../../src/ts/protocol/queues/errors.js';
import { blankEntry } from '../../src/ts/store/cluster/catalog/master/directory.js';
import type { OwnStore } from '../../src/ts/store_client/queues/connection/direct_calls.js';
import { Reachability } from '../../src/ts/store_client/queues/connection/reachability.js';
import { QueueClient } from '../../src/ts/store_client/queues/queue_client.js';
import { message, receiptsOf, sendAll } from '../store/named/fixture.js';
import { TOPIC_ID } from '../store/requests.js';
import { like } from '../support/like.js';
import { VirtualClock } from '../support/virtual_clock.js';
import { startVirtual } from '../support/virtual_store.js';

const isRefusal = (error: unknown): boolean =>
  hasReason(error, 'unavailable') && error.message.includes('cannot reach a majority of store 1');
const addressOf = (port: number) => ({ ip: '127.0.0.1', port });

/** Watches from the node on port 1 of a store, for which only the peers in `state.answering` answer. */
function watch(t: ExecutionContext, nodes: number, answering: number[]) {
  const clock = new VirtualClock();
  const state = { answering, is_ready: false, echoes: 0 };
  const reachability = new Reachability({
    own: addressOf(1),
    stores: () => [{ store_id: 1, addrs: Array.from({ length: nodes }, (_, at) => addressOf(at + 1)) }],
    isReady: () => state.is_ready,
    async echo({ port }) {
      state.echoes += 1;
      if (!state.answering.includes(port)) await sleep(clock, 2_000).then(() => Promise.reject(new Error('silent')));
    },
    environment: clock,
    logger: SILENT_LOGGER,
  });
  t.teardown(() => reachability.close());
  const isCutOffAfter = (wait_ms: number) => clock.finish(sleep(clock, wait_ms)).then(() => reachability.isCutOff(1));
  return { state, reachability, isCutOffAfter };
}

test('a node is cut off once most of its store has been silent for a second, and until it answers', async (t) => {
  const { state, reachability, isCutOffAfter } = watch(t, 5, [2]);
  const reports: unknown[] = [];
  reachability.onCutOff((silent) => reports.push(silent));
  t.false(await isCutOffAfter(900));
  t.true(await isCutOffAfter(400));
  state.answering = [2, 3];
  t.false(await isCutOffAfter(2_500));
  t.deepEqual(reports, [[3, 4, 5].map(addressOf)]);
});

test('a node that reaches a majority is not cut off, however long the election takes', async (t) => {
  t.false(await watch(t, 3, [2]).isCutOffAfter(10_000));
});

test('a node that is ready is not cut off, and asks no peer', async (t) => {
  const { state, reachability, isCutOffAfter } = watch(t, 3, []);
  t.true(await isCutOffAfter(2_000));
  Object.assign(state, { is_ready: true, echoes: 0 });
  t.false(reachability.isCutOff(1));
  t.false(await isCutOffAfter(5_000));
  t.is(state.echoes, 0);
});

test('a ready node that is woken after losing its masters is cut off a second later', async (t) => {
  const { state, reachability, isCutOffAfter } = watch(t, 3, []);
  state.is_ready = true;
  await isCutOffAfter(200);
  state.is_ready = false;
  for (let change = 0; change < 20; change += 1) reachability.wake();
  t.false(await isCutOffAfter(900));
  t.true(await isCutOffAfter(200));
});

/** Creates the queue "jobs" with one leased message. `cutOff` separates the client from the store. */
async function startClient(t: ExecutionContext, partitions: number) {
  const { cluster, clock, store, run } = startVirtual(t);
  const reachability = { isCutOff: () => !store.is_reachable, onCutOff: () => undefined };
  const topology = () => ({ topic_id: TOPIC_ID, stores: cluster.stores, catalog_store: 1, reachability });
  const client = new QueueClient({ topology, rpc: cluster.rpc, environment: clock });
  await run(client.catalog.createQueue('jobs', { partitions, lease_ms: 3_600_000 }));
  const [id = ''] = await run(sendAll(client, 'jobs', message('a')));
  const receipts = receiptsOf(await run(client.receive('jobs')));
  const cutOff = (): void => {
    store.is_reachable = false;
    store.queues.endWatches();
  };
  /** Resolves to the error of an operation, which must come long before any time limit. */
  async function refusalOf(operation: Promise<unknown>): Promise<unknown> {
    const late = sleep(clock, 2_000).then(() => 'still waiting');
    return run(Promise.race([operation.catch((error: unknown) => error), late]));
  }
  return { client, clock, run, id, receipts, cutOff, refusalOf };
}

for (const partitions of [1, 2]) {
  test(`a send, an ack and a read are refused as a whole with ${partitions} partitions`, async (t) => {
    const { client, receipts, cutOff, refusalOf } = await startClient(t, partitions);
    cutOff();
    const send = await refusalOf(client.send('jobs', [message('b'), message('c')]));
    t.true(isRefusal(send));
    like(t, send, { outcome_unknown: false });
    t.true(isRefusal(await refusalOf(client.leases.ack('jobs', receipts))));
    t.true(isRefusal(await refusalOf(client.catalog.getQueue('jobs'))));
  });

  test(`a waiting receive and a wait for an outcome are refused with ${partitions} partitions`, async (t) => {
    const { client, clock, run, id, cutOff, refusalOf } = await startClient(t, partitions);
    const receive = client.receive('jobs', { wait_ms: 60_000 });
    const outcome = client.status.awaitOutcome('jobs', id, { group: 'default', wait_ms: 60_000 });
    for (const wait of [receive, outcome]) wait.catch(() => undefined);
    await run(sleep(clock, 500));
    cutOff();
    t.true(isRefusal(await refusalOf(receive)));
    t.true(isRefusal(await refusalOf(outcome)));
  });
}

for (const master of ['this node', 'a silent peer']) {
  test(`a send that waits for ${master} ends as soon as the node is cut off`, async (t) => {
    const server = createServer((socket) => t.teardown(() => socket.destroy())).listen(0, '127.0.0.1');
    t.teardown(() => void server.close());
    await once(server, 'listening');
    const address = { paxos_port: 0, ...addressOf((server.address() as AddressInfo).port) };
    const call = () => ({ leave: () => undefined });
    const own: OwnStore = { address, leads: () => master === 'this node', call, subscribe: () => undefined };
    let [is_cut_off, notify] = [false, (_silent: (typeof address)[]): void => undefined];
    const onCutOff = (listener: typeof notify): void => {
      notify = listener;
    };
    const reachability = { isCutOff: () => is_cut_off, onCutOff };
    const stores = [{ store_id: 1, addrs: [address], scale: 1 }];
    const client = new QueueClient({
      topology: () => ({ topic_id: TOPIC_ID, stores, reachability }),
      ownStore: () => own,
    });
    t.teardown(() => client.close());
    client.levels.note(1, FEATURE_LEVEL_MAX);
    const queue = { ...blankEntry('jobs'), queue_uid: 1, partitions: [{ store_id: 1, queue_id: 0 }] };
    const send = client.sendChecked(queue, [message('a')], {}).catch((error: unknown) => error);
    await (master === 'this node' ? nextTurn() : once(server, 'connection'));
    is_cut_off = true;
    notify([address]);
    // The client's own time limit would end the attempt only after this timer.
    t.true(isRefusal(await Promise.race([send, delay(2_000, 'still waiting', { ref: false })])));
  });
}
