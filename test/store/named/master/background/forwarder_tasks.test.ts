/** The forwarder's batches, turns and pauses, and what ends its work. */
import test, { type ExecutionContext } from 'ava';
import { decode, encode, type QueueEntry } from '../../../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { blankEntry } from '../../../../../src/ts/store/cluster/catalog/master/directory.js';
import { Forwarder } from '../../../../../src/ts/store/delivery/forwarding/forwarder.js';
import { targetOf } from '../../../../../src/ts/store/host/context.js';
import { RecordReader } from '../../../../../src/ts/store/host/record_reader.js';
import type { NewQueueSettings } from '../../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { holdSends, startVirtual } from '../../../../support/virtual_store.js';
import { message, receiptsOf, receiveAll, sendAll } from '../../fixture.js';
import { keyOfPartition } from '../../shared_store.js';
import { depose, recordCalls, SWEEP_MS, warningsOf, watchTimers } from './fixture.js';

/** The batches that a replica forwards to one queue at once. */
const BATCHES_MAX = 16;
const CACHED_QUEUES_MAX = 10_000;
const PAUSE_MS_MAX = 1_000;
const RECORD = encode('QueueMessage', message('follow-up'));

/** The queue "target" in store 1, and the queue "jobs" in store 2. */
async function startForwarding(t: ExecutionContext, partitions = 1, settings: NewQueueSettings = {}) {
  const { cluster, clock, store: target, run } = startVirtual(t);
  const source = cluster.addStore(2);
  const client = cluster.connect();
  const { queue } = await run(client.catalog.createQueue('target', { partitions, stores: [1] }));
  const create = (name: string) => run(client.catalog.createQueue(name, { ...settings, stores: [2] }));
  await create('jobs');
  const calls = recordCalls(cluster);
  const full = new Set<number>();
  const { handlers } = target.queues;
  const { Send } = handlers;
  const sendUnlessFull: typeof Send = (...call) => {
    if (full.has(queue.partitions.findIndex(({ queue_id }) => queue_id === call[0].queue_id)))
      throw new QueueError('queue_full', 'the partition is full');
    return Send(...call);
  };
  Object.assign(handlers, { Send: sendUnlessFull });
  const apply: typeof source.queues.context.apply = (...command) => run(source.queues.context.apply(...command));
  return {
    cluster,
    clock,
    client,
    run,
    source,
    target,
    create,
    apply,
    /** The partitions of "target" that refuse sends. */
    full,
    jobs: targetOf(source.partition('jobs')),
    attempts: () => calls('Send').filter(({ store_id }) => store_id === target.store_id),
    lookups: () => calls('GetQueue').length,
    stored: () => [...target.state.values()].reduce((sum, { messages }) => sum + messages.count, 0),
    /** Acknowledges a new message of a queue, with one send for each of these partitions of "target". */
    async ackWithSends(name = 'jobs', indexes = [0]) {
      await run(sendAll(client, name, message('job')));
      const group = targetOf(source.partition(name), 1);
      const leased = await apply(group, 'lease', { max: 1, per_key: 1 });
      const ids = leased.map(({ id }) => id);
      const settlement = { action: SettleAction.ACK, ids, leases: leased.map(({ lease }) => lease) };
      const { queue_uid } = queue;
      const sends = indexes.map((partition) => ({ queue_uid, queue: 'target', partition, record: RECORD }));
      await apply(group, 'ack_with_sends', { settlement, send_counts: [sends.length], sends });
    },
    /** Gives a queue some dead letters for one partition of "target". */
    async reject(name: string, count: number, index = 0) {
      const tenant = keyOfPartition(queue, index);
      const messages = Array.from({ length: count }, () => message('job', { tenant }));
      await run(sendAll(client, name, ...messages));
      await run(client.leases.nack(name, receiptsOf(await run(receiveAll(client, name, count))), { dead: true }));
    },
  };
}

type Forwarding = Awaited<ReturnType<typeof startForwarding>>;

const TO_TARGET = { dead_letter_queue: 'target' };

test('the dead letters of a queue without a dead_letter_queue cause no call', async (t) => {
  const { clock, reject, lookups } = await startForwarding(t);
  await reject('jobs', 1);
  const before = lookups();
  await clock.advance(SWEEP_MS);
  t.is(lookups(), before);
});

test('each batch of dead letters is twice as large as the last', async (t) => {
  const { clock, reject, attempts } = await startForwarding(t, 1, TO_TARGET);
  await reject('jobs', 7);
  await clock.advance(100);
  t.deepEqual(
    attempts().map(({ body }) => decode('SendRequest', body).messages.length),
    [1, 2, 4],
  );
});

test('a waiting send to a known queue leaves without a pause and without a lookup', async (t) => {
  const { clock, ackWithSends, attempts, lookups } = await startForwarding(t);
  await ackWithSends();
  await clock.advance(100);
  const before = lookups();
  await ackWithSends();
  t.is(attempts().length, 2);
  t.is(lookups(), before);
});

test('a full partition gets one attempt a second for its dead letters and waiting sends together', async (t) => {
  const { clock, full, reject, ackWithSends, attempts } = await startForwarding(t, 1, TO_TARGET);
  full.add(0);
  await reject('jobs', 1);
  await ackWithSends();
  await clock.advance(2 * PAUSE_MS_MAX);
  const before = attempts().length;
  await clock.advance(3 * PAUSE_MS_MAX);
  t.is(attempts().length - before, 3);
});

test('dead letters for a full partition do not delay those for another partition', async (t) => {
  const { clock, full, create, reject, stored } = await startForwarding(t, 2, TO_TARGET);
  await create('other');
  full.add(0);
  await reject('jobs', 1, 0);
  await clock.advance(2 * PAUSE_MS_MAX);
  await reject('other', 3, 1);
  await clock.advance(50);
  t.is(stored(), 3);
});

test('dead letters that their source fails to remove do not delay other sends to their target', async (t) => {
  const { clock, source, reject, ackWithSends, stored } = await startForwarding(t, 1, TO_TARGET);
  source.log.refuse('dead_letters');
  await reject('jobs', 1);
  await clock.advance(2 * PAUSE_MS_MAX);
  await ackWithSends();
  await clock.advance(50);
  t.is(stored(), 2);
});

test('senders whose sends have been dropped do not make a later sender wait for their turns', async (t) => {
  const { clock, source, full, create, apply, ackWithSends, stored } = await startForwarding(t);
  const others = ['first', 'second', 'third'];
  full.add(0);
  for (const name of others) {
    await create(name);
    await ackWithSends(name);
  }
  await clock.advance(2 * PAUSE_MS_MAX);
  for (const name of others) await apply(targetOf(source.partition(name)), 'drop_sends', { all: true });
  full.clear();
  await ackWithSends();
  await clock.advance(2 * PAUSE_MS_MAX);
  t.is(stored(), 1);
});

test('a full target is not worth a warning about waiting sends', async (t) => {
  const { clock, source, full, ackWithSends } = await startForwarding(t);
  full.add(0);
  await ackWithSends();
  await clock.advance(100);
  t.deepEqual(warningsOf(source), []);
});

test('a call that fails because the store stops is not worth a warning', async (t) => {
  const { clock, source, target, ackWithSends } = await startForwarding(t);
  target.is_reachable = false;
  await ackWithSends();
  source.queues.stop();
  await clock.advance(500);
  t.deepEqual(warningsOf(source), []);
});

test('a former master stops its attempts, and keeps no timer for them', async (t) => {
  const { clock, source, full, ackWithSends } = await startForwarding(t);
  full.add(0);
  await ackWithSends();
  await clock.advance(100);
  const timers = watchTimers(clock);
  depose(source);
  await clock.advance(500);
  t.is(timers.size, 0);
});

/** What happens while the last batch waits for memory, and whether that batch is then sent. */
const INTERRUPTIONS: Record<string, [interrupt: (world: Forwarding) => unknown, is_sent: boolean]> = {
  'the others have ended': [() => undefined, true],
  'its master is deposed': [({ source }) => depose(source), false],
  'its partition is frozen': [({ apply, jobs }) => apply(jobs, 'move', { step: 'freeze', epoch: 1 }), false],
  'its sends are dropped': [({ apply, jobs }) => apply(jobs, 'drop_sends', { all: true }), false],
  'its queue is deleted': [({ apply, jobs }) => apply(jobs, 'close', true), false],
};

for (const [event, [interrupt, is_sent]] of Object.entries(INTERRUPTIONS)) {
  test(`a batch that waits for memory is ${is_sent ? '' : 'not '}sent once ${event}`, async (t) => {
    const world = await startForwarding(t, BATCHES_MAX + 1);
    const { clock, target, ackWithSends, attempts } = world;
    // After this, the forwarder knows the queue, and no batch looks it up.
    await ackWithSends();
    await clock.advance(20);
    const sent = () => attempts().length - 1;
    const held = holdSends(target);
    await ackWithSends('jobs', [...Array(BATCHES_MAX + 1).keys()]);
    await clock.advance(20);
    t.is(sent(), BATCHES_MAX);
    await interrupt(world);
    held.release();
    await clock.advance(20);
    t.is(sent(), BATCHES_MAX + Number(is_sent));
  });
}

test('the forwarder remembers a bounded number of target queues', async (t) => {
  const { context, connection } = startVirtual(t).store.queues;
  const { tools } = new Forwarder(context, connection, new RecordReader(context));
  const blank = blankEntry('');
  let lookups = 0;
  const callCatalog = async (_method: string, { name }: { name: string }): Promise<{ queue: QueueEntry }> => {
    lookups += 1;
    return { queue: { ...blank, name, queue_uid: Number(name) } };
  };
  Object.assign(connection, { callCatalog });
  for (let uid = 1; uid <= CACHED_QUEUES_MAX + 1; uid += 1) await tools.knownQueue(String(uid), uid);
  const before = lookups;
  await tools.knownQueue('1', 1);
  t.is(lookups, before + 1);
});
