/** When a master frees the journals of the messages that have moved to a dead-letter queue. */
import test, { type ExecutionContext } from 'ava';
import { oldestTimes } from '../../../../../src/ts/store/delivery/oldest_times.js';
import { workflowsOf } from '../../../../../src/ts/store/features/workflows/state/slot.js';
import { Jobs } from '../../replicated/leases/jobs.js';
import { HOUR_MS, startWorkflows } from '../../workflows/fixture.js';
import { watchCalls, watchOperations } from './fixture.js';

/** Starts with a workflow whose message has moved from "orders" to "parts", whose dead letters move to "last". */
async function startForwarded(t: ExecutionContext) {
  const world = await startWorkflows(t, { history_ms: 0, dead_letter_queue: 'parts' }, { history_ms: 0 });
  const { store, clock, client, run } = world;
  await run(client.catalog.createQueue('last', { history_ms: 0 }));
  await run(client.catalog.updateQueue('parts', { dead_letter_queue: 'last' }));
  async function addDeadLetter(): Promise<void> {
    const order = await world.begin();
    await order.step('charge');
    await order.nack({ dead: true });
    await clock.advance(100);
  }
  await addDeadLetter();
  // The first master checks within a second, and then not for ten minutes.
  await clock.advance(1_000);
  return {
    ...world,
    addDeadLetter,
    journalCount: () => workflowsOf(store.partition('orders'))?.journals.by_group.get(1)?.count ?? 0,
    /** Lets two hours pass, and starts a new master, which checks at once. Returns what that proposes. */
    async checkLater(prepare?: () => void): Promise<string[]> {
      clock.wall_offset_ms += 2 * HOUR_MS;
      // A tick removes what the dead-letter queue has acknowledged.
      await clock.advance(2_000);
      store.restart();
      prepare?.();
      const operations = watchOperations(store);
      await clock.advance(3_000);
      return operations;
    },
  };
}

test('a master frees nothing while no workflow has moved to a dead-letter queue', async (t) => {
  const { begin, store, clock } = await startWorkflows(t, { dead_letter_queue: 'parts' });
  await (await begin()).step('charge');
  const operations = watchOperations(store);
  await clock.advance(3_000);
  t.deepEqual(operations, []);
});

test('a journal stays while the dead-letter queue has its message, and further checks propose nothing', async (t) => {
  const { checkLater, journalCount } = await startForwarded(t);
  await checkLater();
  t.deepEqual(await checkLater(), []);
  t.is(journalCount(), 1);
});

test('a journal is freed once the dead-letter queue has only much newer messages', async (t) => {
  const { next, clock, addDeadLetter, checkLater, journalCount } = await startForwarded(t);
  await (await next('parts')).ack();
  clock.wall_offset_ms += 2 * HOUR_MS;
  await addDeadLetter();
  await checkLater();
  t.is(journalCount(), 1);
});

test('a check looks up each queue in the chain of dead-letter queues once', async (t) => {
  const { store, checkLater } = await startForwarded(t);
  let lookups = { count: 0 };
  await checkLater(() => {
    lookups = watchCalls(store, 'GetQueue');
  });
  t.is(lookups.count, 2);
});

test('a check ends although changes between its lookups make the dead-letter queues look like a cycle', async (t) => {
  const { next, store, checkLater, journalCount } = await startForwarded(t);
  await (await next('parts')).ack();
  const looked_up: string[] = [];
  await checkLater(() => {
    const { handlers } = store.queues;
    const { GetQueue } = handlers;
    const lookUp: typeof GetQueue = async (target, request, caller) => {
      looked_up.push(request.name);
      const reply = await GetQueue(target, request, caller);
      if (request.name !== 'last') return reply;
      return {
        ...reply,
        queue: { ...reply.queue, settings: { ...reply.queue?.settings, dead_letter_queue: 'parts' } },
      };
    };
    Object.assign(handlers, { GetQueue: lookUp });
  });
  t.deepEqual(looked_up, ['parts', 'last']);
  t.is(journalCount(), 0);
});

test('the oldest time of a partition is unknown while it has a dead letter or a redriven message', (t) => {
  const queue = new Jobs();
  queue.add('a');
  t.is(oldestTimes(queue.partition).count, queue.wall_ms);
  queue.nack(queue.receive(), { dead: true });
  t.is(oldestTimes(queue.partition).count, 0);
  queue.redrive();
  t.is(oldestTimes(queue.partition).count, 0);
});

test('the oldest time of a partition is unknown while a message returns to its own queue', (t) => {
  const queue = new Jobs();
  queue.apply('returns', { take: [queue.add('a')] });
  t.is(oldestTimes(queue.partition).count, 0);
});

test('an abort ends a letter without a journal that returns long after it has left the history', async (t) => {
  const world = await startWorkflows(t, { history_ms: HOUR_MS, dead_letter_queue: 'parts' });
  const { store, clock, client, run } = world;
  const order = await world.begin();
  await order.nack({ dead: true });
  await clock.advance(1_000);
  await run(client.status.abort('orders', order.id, { reason: 'cancelled' }));
  clock.wall_offset_ms += 5 * HOUR_MS;
  await clock.advance(2_000);
  store.restart();
  await clock.advance(3_000);
  await t.throwsAsync(run(client.status.find('orders', order.id)), { message: /message/ });
  const queue = await run(client.catalog.getQueue('orders'));
  t.is(await run(client.status.returnDeadLetters(queue, ['default'], {})), 1);
  const [status] = (await run(client.status.find('orders', order.id))).groups;
  t.deepEqual([status?.details?.outcome, status?.reason], ['aborted', 'cancelled']);
});
