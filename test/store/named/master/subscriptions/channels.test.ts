/** Subscriptions whose gateways divide their credit among channels, in virtual time. */
import test, { type ExecutionContext } from 'ava';
import { channelRequestId, channelRequestIds } from '../../../../../src/ts/common/stream/stream_channels.js';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { PhxError } from '../../../../../src/ts/errors.js';
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { SingleCaller } from '../../../../../src/ts/rpc/server/direct_caller.js';
import { handleWatch } from '../../../../../src/ts/store/delivery/watch.js';
import type { Delivery } from '../../../../../src/ts/store_client/queues/receiving/received_messages.js';
import { like } from '../../../../support/like.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { TOPIC_ID } from '../../../requests.js';
import { message, sendAll } from '../../fixture.js';

const COMMIT_MS = 50;
const sum = (counts: readonly number[]) => counts.reduce((total, count) => total + count, 0);

async function start(t: ExecutionContext, partitions = 4, { waits_max = 1_000 } = {}) {
  const virtual = startVirtual(t, 1, 4);
  const { clock, client, run, store, cluster } = virtual;
  Object.assign(store.queues.context.options.wait_limits, { waits_max });
  await run(client.catalog.createQueue('q', { partitions }));
  const { queue, group_id } = await run(client.catalog.withGroup('q', 'default', {}, async (found) => found));
  const {
    queue_uid,
    cluster_id,
    partitions: [address],
  } = queue;
  /** The first partition. */
  const target = { topic_id: TOPIC_ID, store_id: 1, queue_id: address?.queue_id ?? 0, queue_uid, cluster_id, group_id };
  let [workers, keys] = [0, 0];
  function work(slots: number, accepts = true, gateway = client) {
    const name = `w${workers++}`;
    let limit = slots;
    const onDelivery = (delivery: Delivery): void => {
      const { length } = delivery.reply.messages;
      worker.deliveries.push(delivery);
      if (accepts && delivery.channels) subscription.acceptChannels(delivery.channels);
      if (worker.reads) subscription.resume(length);
      if (worker.frees_slots) limit += length;
      subscription.raise(limit);
    };
    const fields = { max: slots, request_id: name, repeated: false, lease_ms: 600_000, onDelivery };
    const subscription = gateway.subscribe('q', { worker: { name, is_shared: false }, ...fields });
    const deliveries: Delivery[] = [];
    /** Returns the number of messages since the last call. */
    const take = () => sum(deliveries.splice(0).map(({ reply }) => reply.messages.length));
    const worker = { subscription, running: subscription.run(), deliveries, take, reads: true, frees_slots: true };
    return worker;
  }
  /** The messages of a tenant go to one partition. */
  const send = (length = 1, tenant = '') =>
    sendAll(client, 'q', ...Array.from({ length }, () => message('a', { key: `k${keys++}`, tenant })));
  async function sendAndWait(count = 1, tenant = '') {
    await run(send(count, tenant));
    await clock.advance(400);
  }
  /** Starts a worker, and gives it the deliveries after which its channels open. */
  async function warmWorker(slots: number, accepts = true) {
    const worker = work(slots, accepts);
    await sendAndWait();
    await sendAndWait();
    worker.take();
    return worker;
  }
  function slowDown(): void {
    store.log.intercept = () => sleep(clock, COMMIT_MS);
  }
  /** `onReply` may delay or lose the next reply to a Subscribe. */
  const faults: { onReply?: (() => unknown) | undefined } = {};
  /** During the outage, the first partition answers no receive. */
  const outage = { is_on: false };
  const calls = { of_channels: 0 };
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) => {
    const [, , method, body] = request;
    const lease = method === 'Subscribe' || method === 'Lease' ? decode('LeaseRequest', body) : undefined;
    const isDown = () => outage.is_on && lease?.target?.queue_id === target.queue_id;
    if (lease?.is_channel) calls.of_channels += 1;
    if (isDown()) throw new PhxError('RPC_CONNECT', 'connection refused');
    const reply = await call(...request);
    if (isDown()) throw new PhxError('RPC_TIMEOUT', 'the reply is lost');
    const { onReply } = faults;
    if (method !== 'Subscribe') return reply;
    faults.onReply = undefined;
    await onReply?.();
    return reply;
  };
  /** Resolves to the attempts of the messages that are ready in one partition. */
  const readyAttempts = async () => (await run(client.receive('q', { max: 100 }))).map(({ attempt }) => attempt);
  return { ...virtual, work, warmWorker, send, sendAndWait, slowDown, faults, outage, calls, target, readyAttempts };
}

for (const [partitions, slots, overlapping] of [
  [4, 100, 3],
  [4, 4, 1],
  [1, 100, 4],
  [1, 2, 2],
] as const) {
  test(`a delivery takes one commit with ${partitions} partitions and ${slots} slots`, async (t) => {
    const { clock, warmWorker, send, slowDown } = await start(t, partitions);
    const worker = await warmWorker(slots);
    slowDown();
    for (let round = 0; round < 8; round += 1) {
      for (let left = overlapping; left > 0; left -= 1) {
        void send();
        await clock.advance(5);
      }
      await clock.advance(COMMIT_MS + 5);
      t.is(worker.take(), overlapping);
    }
  });
}

for (const [kind, slots, accepts] of [
  ['ignores the offer', 100, false],
  ['has fewer slots than partitions', 3, true],
] as const) {
  test(`a worker that ${kind} gets every message without channels`, async (t) => {
    const { warmWorker, sendAndWait } = await start(t);
    const worker = await warmWorker(slots, accepts);
    worker.subscription.acceptChannels(1_000);
    for (let round = 0; round < 8; round += 1) await sendAndWait();
    t.false(worker.deliveries.some(({ channel }) => channel !== undefined));
    t.is(worker.take(), 8);
  });
}

for (const [slots, batch, tenant] of [
  [40, 60, 'hot'],
  [20, 1, 'hot'],
  [4, 1, 'hot'],
  [40, 60, ''],
] as const) {
  test(`sends of ${batch} to ${tenant ? 'one partition' : 'all partitions'} fill exactly ${slots} slots`, async (t) => {
    const { warmWorker, sendAndWait } = await start(t);
    const worker = await warmWorker(slots);
    worker.frees_slots = false;
    for (let sent = 0; sent < slots + 3; sent += batch) {
      await sendAndWait(batch, tenant);
      if (sent === 0) t.truthy(worker.deliveries[0]?.channel);
      t.is(worker.take(), Math.max(0, Math.min(batch, slots - sent)));
    }
  });
}

for (const [partitions, with_channels, gateways, burst] of [
  [1, 6, 1, 12],
  [1, 2, 1, 12],
  [4, 6, 1, 12],
  [4, 6, 1, 24],
  [4, 6, 6, 24],
  [4, 3, 2, 12],
  [4, 1, 1, 12],
] as const) {
  const workers = `six idle workers at ${gateways} gateways, ${with_channels} of them with channels,`;
  test(`${workers} share bursts of ${burst} on ${partitions} partitions`, async (t) => {
    const { clock, cluster, work, sendAndWait } = await start(t, partitions);
    const clients = Array.from({ length: gateways }, () => cluster.connect());
    const workers = Array.from({ length: 6 }, (_, at) =>
      work(partitions === 1 ? 100 : 10, at < with_channels, clients[at % gateways]),
    );
    await clock.advance(400);
    let has_used_channels = false;
    for (let round = 0; round < 8; round += 1) {
      await sendAndWait(burst, round % 2 === 0 ? '' : 'hot');
      has_used_channels ||= workers.some(({ deliveries }) => deliveries[0]?.channel !== undefined);
      const counts = workers.map(({ take }) => take());
      t.is(sum(counts), burst);

      // Each of several partitions may round a share up, also without channels.
      const rounding = partitions === 1 ? 0 : 3;
      // A worker whose channels close during the burst joins its gateway's watch, and may get a second allotment there.
      const allotments = with_channels === 1 ? 2 : 1;
      t.true(Math.max(...counts) <= allotments * (burst / 6) + rounding, `the workers got ${counts} in round ${round}`);
    }
    t.true(has_used_channels);
  });
}

test('an idle worker returns to a single wait', async (t) => {
  const { clock, store, warmWorker } = await start(t);
  await warmWorker(100);
  t.is(store.queues.lines.count, 12);
  await clock.advance(45_000);
  t.true(store.queues.lines.count <= 2);
});

test('a high rate of messages closes the channels', async (t) => {
  const { run, warmWorker, send } = await start(t);
  const worker = await warmWorker(1_000);
  for (let round = 0; round < 15; round += 1) await run(send(30));
  t.truthy(worker.deliveries[0]?.channel);
  t.is(worker.deliveries.at(-1)?.channel, undefined);
});

test('a channel gets the leases of a lost reply from the next master', async (t) => {
  const { warmWorker, sendAndWait, faults, store } = await start(t);
  const worker = await warmWorker(100);
  faults.onReply = () => {
    store.queues.stop();
    store.startProcess();
    throw new PhxError('RPC_TIMEOUT', 'the reply is lost');
  };
  await sendAndWait();
  like(t, worker.deliveries, { length: 1, 0: { reply: { messages: { length: 1, 0: { attempt: 1 } } } } });
  t.is(store.queues.lines.count, 12);
});

test('a channel without a reply keeps no slot idle, and its late leases lose no attempt', async (t) => {
  const { clock, warmWorker, sendAndWait, faults, readyAttempts } = await start(t);
  const worker = await warmWorker(20);
  worker.frees_slots = false;
  faults.onReply = () => sleep(clock, 3_000);
  await sendAndWait();
  await sendAndWait(20, 'hot');
  await clock.advance(500);
  t.is(worker.take(), 20);
  await clock.advance(3_000);
  t.deepEqual([worker.take(), await readyAttempts()], [0, [1]]);
});

test('a subscription that is cancelled while a channel has no reply says that messages may be leased', async (t) => {
  const { clock, run, warmWorker, sendAndWait, faults } = await start(t);
  const { subscription, running } = await warmWorker(20);
  faults.onReply = () => sleep(clock, 3_000);
  await sendAndWait();
  subscription.interrupt();
  like(t, await run(t.throwsAsync(running)), { reason: 'unavailable', outcome_unknown: true });
});

test('a cancelled subscription releases the leases that its channels were getting', async (t) => {
  const { run, warmWorker, send, faults, readyAttempts } = await start(t);
  const { subscription, running, take } = await warmWorker(20);
  faults.onReply = () => subscription.interrupt();
  await run(send());
  t.deepEqual([await run(running), take(), await readyAttempts()], [undefined, 0, [1]]);
});

test('channels release the leases that wait behind an unread delivery', async (t) => {
  const { clock, warmWorker, sendAndWait, readyAttempts } = await start(t);
  const worker = await warmWorker(20);
  worker.reads = false;
  await sendAndWait();
  await sendAndWait();
  await clock.advance(500);
  t.deepEqual([worker.take(), await readyAttempts()], [1, [1]]);
});

test('channels that their worker has cancelled before they opened lease nothing', async (t) => {
  const { clock, client, run, work, send, sendAndWait } = await start(t);
  const worker = work(4);
  for (const request_id of channelRequestIds('w0', 4)) await run(client.receive('q', { request_id, cancel: true }));
  await run(send());
  await clock.advance(400);
  await sendAndWait();
  like(t, worker.deliveries, { length: 2, 0: { channels: 4 }, 1: { channel: undefined } });
});

test('a message to isolate is the last delivery, and has no channel', async (t) => {
  const { clock, client, run, send, warmWorker } = await start(t);
  await run(send());
  await run(client.receive('q', { lease_ms: 100 }));
  await clock.advance(60_000);
  await run(client.receive('q', { lease_ms: 3_000 }));
  const { running } = await warmWorker(20);
  like(t, await run(running), { channel: undefined, reply: { messages: { 0: { isolate: true, attempt: 3 } } } });
});

test('a subscription outlasts the outage of one partition, and its lost leases lose no attempt', async (t) => {
  const { clock, warmWorker, sendAndWait, outage } = await start(t);
  const worker = await warmWorker(100);
  const errors: unknown[] = [];
  worker.running.catch((error) => errors.push(error));
  outage.is_on = true;
  await sendAndWait(12);
  await clock.advance(25_000);
  const before = worker.take();
  await sendAndWait(12);
  await clock.advance(1_000);
  const during = worker.take();
  t.deepEqual(errors, []);
  t.true(before < 12 && during > 0);
  outage.is_on = false;
  await clock.advance(5_000);
  t.true(worker.deliveries.every(({ reply }) => reply.messages.every(({ attempt }) => attempt === 1)));
  t.is(before + during + worker.take(), 24);
});

test('a subscription outlasts a release that keeps failing', async (t) => {
  const { clock, store, warmWorker, sendAndWait, readyAttempts } = await start(t);
  const worker = await warmWorker(20);
  const errors: unknown[] = [];
  worker.running.catch((error) => errors.push(error));
  worker.reads = false;
  store.log.refuse('settle');
  await sendAndWait();
  await sendAndWait();
  await clock.advance(35_000);
  store.log.refuse(null);
  await clock.advance(5_000);
  t.deepEqual([errors, await readyAttempts()], [[], [1]]);
});

test('a channel stops looking for its leases once the subscription has ended', async (t) => {
  const { clock, run, warmWorker, outage, calls } = await start(t);
  const { subscription, running } = await warmWorker(4);
  const failure = t.throwsAsync(running);
  outage.is_on = true;
  await clock.advance(25_000);
  subscription.interrupt();
  like(t, await run(failure), { reason: 'unavailable', outcome_unknown: true });
  await clock.advance(11_000);
  calls.of_channels = 0;
  await clock.advance(5_000);
  t.is(calls.of_channels, 0);
});

test("the search for a channel's delivery depends only on its own partition", async (t) => {
  const { clock, client, run, warmWorker, sendAndWait, outage } = await start(t);
  const { deliveries } = await warmWorker(100);
  await sendAndWait(12);
  const { channel = 0 } = deliveries.findLast(({ channel, index }) => channel && index > 0) ?? {};
  const search = (of: number) => client.receive('q', { request_id: channelRequestId('w0', of), cancel: true });
  outage.is_on = true;
  t.truthy((await run(Promise.race([search(channel), sleep(clock, 1_000).then(() => [])]))).length);
  like(t, await run(t.throwsAsync(search(5))), { reason: 'unavailable' });
});

test("a cancel finds the leases of an application's id with a # in any partition", async (t) => {
  const { client, run, send } = await start(t);
  for (const request_id of ['worker#1', 'worker#2/1']) {
    await run(send(1, 'hot'));
    await run(client.receive('q', { request_id }));
    t.is((await run(client.receive('q', { request_id, cancel: true }))).length, 1);
  }
});

test("channels that exceed half of a master's room for subscriptions stay closed for a while", async (t) => {
  const { warmWorker, sendAndWait, calls } = await start(t, 4, { waits_max: 20 });
  const worker = await warmWorker(100);
  for (let round = 0; round < 4; round += 1) await sendAndWait();
  t.deepEqual([worker.take(), calls.of_channels], [4, 12]);
});

test('a channel that has left does not make the master keep messages for a watch', async (t) => {
  const { clock, store, run, send, target } = await start(t, 1);
  const { context, lines } = store.queues;
  const request = { target, queue_ids: [target.queue_id], wait_ms: 1_000, waited_ms: 0, idle_workers: 2 };
  const watching = handleWatch(context, lines, target, request, new SingleCaller());
  const counts: unknown[] = [];
  const wait = { channel_of: 'w', credit: 1, per_key: 1 };
  const enter = () =>
    lines.waitForAllotment(target, wait, clock.monotonic_ms(), (allotment) => counts.push(allotment?.count));
  const leave = enter();
  leave();
  await run(Promise.all([send(), watching]));
  lines.leaseFinished(target);
  enter();
  t.deepEqual(counts, [undefined, 1]);
});
