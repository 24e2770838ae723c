/** Which partition gets the message of a run, and when the schedule's partition asks another one. */
import test, { type ExecutionContext } from 'ava';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { waitingSendsOf } from '../../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { partitionOfKey } from '../../../../../src/ts/store_client/queues/sending/partitioning.js';
import { definitionOf } from '../../schedules/fixture.js';
import { assertRefused, HOUR_MS, keyOfPartition } from '../../shared_store.js';
import { recordCalls } from '../background/fixture.js';
import { callService, startMaster } from '../fixture.js';

/** The schedule lives in the second of two partitions. */
async function startSchedule(t: ExecutionContext) {
  const master = await startMaster(t, { partitions: 2 });
  const { store, client, queue, run } = master;
  const name = [...'abcdefgh'].find((each) => partitionOfKey(queue, each) === 1) ?? '';
  const target = store.queues.connection.targetOf({ queue, index: 1 });
  const [other, own] = [...store.state.values()].sort((one, next) => one.index - next.index);
  if (own === undefined || other === undefined) throw new Error('the queue lacks a partition');
  const put = (fields: Parameters<typeof definitionOf>[1]) =>
    run(client.schedules.put('jobs', name, definitionOf(name, fields)));
  return {
    ...master,
    own,
    other,
    put,
    /** Declares a schedule whose messages go to the first partition. */
    putForeign: () => put({ every_ms: HOUR_MS, message: { key: keyOfPartition(queue, 0) } }),
    get: async () => (await run(callService(store, 'GetSchedule', target, { name }))).schedule,
    runNow: () => run(callService(store, 'RunSchedule', target, { name })),
  };
}

test("a run without a key or a tenant stays in its schedule's partition", async (t) => {
  const { own, put, runNow } = await startSchedule(t);
  await put({ message: { key: '' } });
  await runNow();
  t.is(own.messages.count, 1);
});

test('a run with a tenant goes to the partition of the tenant, whatever its key', async (t) => {
  const { clock, queue, other, put, runNow } = await startSchedule(t);
  await put({ message: { tenant: keyOfPartition(queue, 0) } });
  await runNow();
  await clock.advance(50);
  t.is(other.messages.count, 1);
});

test('a schedule whose messages stay in its partition never asks another one', async (t) => {
  const { cluster, clock, put, get } = await startSchedule(t);
  const calls = recordCalls(cluster);
  await put({ overlap: 'skip' });
  await get();
  await clock.advance(2_100);
  t.is((await get())?.missed_runs, 1);
  t.is(calls('CheckRun').length, 0);
});

test('runs for another partition look up their queue once', async (t) => {
  const { cluster, clock, putForeign, runNow } = await startSchedule(t);
  await putForeign();
  await runNow();
  await clock.advance(50);
  const calls = recordCalls(cluster);
  await runNow();
  t.is(calls('GetQueue').length, 0);
});

test('runs for another partition resume after the catalog has listed another queue under their name', async (t) => {
  const { clock, store, queue, other, putForeign, runNow } = await startSchedule(t);
  await putForeign();
  const { handlers } = store.queues;
  const { GetQueue } = handlers;
  // A restored catalog does that until it has compared itself with the stores.
  Object.assign(handlers, { GetQueue: () => ({ queue: { ...queue, queue_uid: queue.queue_uid + 1 } }) });
  await runNow();
  Object.assign(handlers, { GetQueue });
  const { CheckRun } = handlers;
  const asked = new Set<number>();
  const noteQueue: typeof CheckRun = (...call) => {
    asked.add(call[0].queue_uid);
    return CheckRun(...call);
  };
  Object.assign(handlers, { CheckRun: noteQueue });
  await runNow();
  await clock.advance(1_000);
  t.deepEqual([...asked], [queue.queue_uid]);
  t.is(other.messages.count, 2);
});

type Scheduling = Awaited<ReturnType<typeof startSchedule>>;

function answerChecks({ store }: Scheduling, answer: () => object): void {
  Object.assign(store.queues.handlers, { CheckRun: answer });
}

const REFUSALS: Record<string, [prepare: (world: Scheduling) => unknown, reason: QueueError['reason']]> = {
  'that partition refuses the message': [
    (world) =>
      answerChecks(world, () => {
        throw new QueueError('message_too_large', 'the message is too large');
      }),
    'message_too_large',
  ],
  'its own partition has too many waiting sends': [
    ({ own }) => Object.assign(waitingSendsOf(own), { hasRoom: () => false }),
    'queue_full',
  ],
  'its own store has no memory': [
    (world) => {
      answerChecks(world, () => ({}));
      world.store.memory_limits = { state_bytes_max: 1, heap_bytes_max: 1 };
    },
    'queue_full',
  ],
};

for (const [cause, [prepare, reason]] of Object.entries(REFUSALS)) {
  test(`a run for another partition is refused without a command if ${cause}`, async (t) => {
    const world = await startSchedule(t);
    await world.putForeign();
    prepare(world);
    const before = world.store.log.proposals;
    await assertRefused(t, world.runNow(), reason);
    t.is(world.store.log.proposals, before);
  });
}

test('a bug in the question about the last outcome is not taken for an outage', async (t) => {
  const { clock, store, putForeign, runNow, get } = await startSchedule(t);
  const bug = new TypeError('a bug');
  await putForeign();
  await runNow();
  await clock.advance(50);
  store.queues.connection.callPartition = () => Promise.reject(bug);
  await t.throwsAsync(get(), { is: bug });
});
