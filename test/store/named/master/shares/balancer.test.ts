/** When a master starts rounds of balancing, how often it repeats them, and how refused sends wait for them. */
import test, { type ExecutionContext } from 'ava';
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { ShareBalancer } from '../../../../../src/ts/store/features/shares/master/balancer.js';
import { MaxBytesError } from '../../../../../src/ts/store/host/partitions/append.js';
import type { NewQueueSettings } from '../../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { message } from '../../fixture.js';
import { keyOfPartition } from '../../shared_store.js';
import { gapsBetween, recordCalls } from '../background/fixture.js';
import { startMaster } from '../fixture.js';

const MAX_BYTES = 10_000;
const SEND_ROUNDS_MAX = 5;

async function startBalancing(t: ExecutionContext, settings: NewQueueSettings) {
  const master = await startMaster(t, { partitions: 2, ...settings });
  const { cluster, store, queue, target, send } = master;
  const calls = recordCalls(cluster);
  const partition = store.partition('jobs');
  const tenant = keyOfPartition(queue, 0);
  return {
    ...master,
    calls,
    partition,
    balancer: new ShareBalancer(store.queues.context, store.queues.connection),
    /** Sends messages to the first partition. */
    fill: (count: number) => send(...Array.from({ length: count }, () => message('job', { tenant }))),
    /** The time at which each round has begun. */
    rounds: () =>
      calls('GetShare')
        .filter(({ body }) => decode('TargetRequest', body).target?.queue_id === target.queue_id)
        .map(({ at_ms }) => at_ms),
    noRoom: (bytes = 100) => new MaxBytesError(partition, bytes),
  };
}

const BACKLOGS: Record<string, [settings: NewQueueSettings, ready: number]> = {
  'has no limit': [{}, 3],
  'has a backlog that just fits in its share': [{ concurrency: 4 }, 2],
};

for (const [state, [settings, ready]] of Object.entries(BACKLOGS)) {
  test(`a partition that ${state} starts no round`, async (t) => {
    const { clock, calls, fill } = await startBalancing(t, settings);
    await fill(ready);
    await clock.advance(150);
    t.is(calls('GetQueue').length + calls('GetShare').length, 0);
  });
}

test('a partition that is above a lowered limit starts no round while nothing is ready', async (t) => {
  const { clock, client, run, fill, receive, rounds } = await startBalancing(t, { concurrency: 4 });
  await fill(2);
  await receive();
  await run(client.catalog.updateQueue('jobs', { concurrency: 2 }));
  await clock.advance(150);
  t.deepEqual(rounds(), []);
});

test('a backlog repeats its rounds with a pause of 5 ms for each partition, in later bursts too', async (t) => {
  const partitions = 24;
  const { clock, store, fill } = await startBalancing(t, { partitions, concurrency: partitions });
  const status = { limit: partitions, share: 1, used: 1, ready: 0, round: 0, is_refused: false };
  const rounds: number[] = [];
  // Every partition uses its whole share, so a round only asks them.
  const callPartition = async (_method: string, { index }: { index: number }) => {
    if (index === 0) rounds.push(clock.monotonic_ms());
    return status;
  };
  Object.assign(store.queues.connection, { callPartition });
  for (const burst of ['first', 'second']) {
    status.ready = 1;
    await fill(2);
    await clock.advance(200);
    t.deepEqual(gapsBetween(rounds), [5 * partitions], burst);
    status.ready = 0;
    await clock.advance(200);
    rounds.length = 0;
  }
});

test('the rounds of a partition look up its queue once', async (t) => {
  const { clock, calls, fill, rounds } = await startBalancing(t, { concurrency: 4 });
  await fill(5);
  await clock.advance(250);
  t.is(rounds().length, 3);
  t.is(calls('GetQueue').length, 1);
});

test('the shares still move after the catalog has listed another queue under their name', async (t) => {
  const { clock, store, client, queue, run, partition, fill } = await startBalancing(t, { concurrency: 4 });
  const { queue: other } = await run(client.catalog.createQueue('other', { partitions: 2 }));
  const { handlers } = store.queues;
  const { GetQueue } = handlers;
  // A restored catalog does that until it has compared itself with the stores.
  Object.assign(handlers, { GetQueue: () => ({ queue: { ...other, name: queue.name } }) });
  await fill(5);
  await clock.advance(50);
  Object.assign(handlers, { GetQueue });
  await clock.advance(1_100);
  t.is(partition.shareOf(1), 4);
});

test('shares can grow only in a named queue with several partitions', async (t) => {
  const { cluster, store, client, run, balancer, partition } = await startBalancing(t, {});
  const partitions = [0, 1].map((queue_id) => ({ store_id: 1, queue_id }));
  cluster.pubs = [{ pub_id: 1, name: '', consumer_group_ids: [1], partitions }];
  await run(client.catalog.putGroup('pub-1', 'workers'));
  await run(client.catalog.createQueue('single'));
  // The entry of a pub has the default settings, but no share of it must move whatever they say.
  const pub = Object.create(store.partition('pub-1'), { settings: { value: partition.settings } });
  t.true(balancer.canBalance(partition));
  t.false(balancer.canBalance(store.partition('single')));
  t.false(balancer.canBalance(pub));
});

test('a send whose space other sends keep taking fails with its last refusal, after five rounds', async (t) => {
  const { run, balancer, partition, noRoom, rounds } = await startBalancing(t, { max_bytes: MAX_BYTES });
  const last = noRoom();
  const retrying = balancer.retryWithRoom(partition, noRoom(), () => Promise.reject(last));
  await t.throwsAsync(run(retrying), { is: last });
  t.is(rounds().length, SEND_ROUNDS_MAX);
});

test('a send that does not fit in the whole limit is not repeated', async (t) => {
  const { run, balancer, partition, noRoom } = await startBalancing(t, { max_bytes: MAX_BYTES });
  const refusal = noRoom(MAX_BYTES + 1);
  await t.throwsAsync(run(balancer.retryWithRoom(partition, refusal, () => 'stored')), { is: refusal });
});

test('a send that is refused for another reason starts no round', async (t) => {
  const { run, balancer, partition, rounds } = await startBalancing(t, { max_bytes: MAX_BYTES });
  const refusal = new QueueError('queue_full', 'the queue has used up its memory');
  await t.throwsAsync(run(balancer.retryWithRoom(partition, refusal, () => 'stored')), { is: refusal });
  t.deepEqual(rounds(), []);
});

test('a send to a queue with one partition starts no round', async (t) => {
  const { run, balancer, partition, noRoom, rounds } = await startBalancing(t, { max_bytes: MAX_BYTES, partitions: 1 });
  await t.throwsAsync(run(balancer.retryWithRoom(partition, noRoom(), () => 'stored')));
  t.deepEqual(rounds(), []);
});

test('the sends that are refused during a round share the next one, which waits for the first', async (t) => {
  const { clock, run, balancer, partition, noRoom, rounds } = await startBalancing(t, { max_bytes: MAX_BYTES });
  const retry = () => balancer.retryWithRoom(partition, noRoom(), () => clock.monotonic_ms());
  const first = retry();
  await clock.until('a round has begun', () => rounds().length === 1);
  const [first_ended_ms] = await run(Promise.all([first, retry(), retry()]));
  t.deepEqual(rounds().slice(1), [first_ended_ms]);
});
