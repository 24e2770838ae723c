/** Produces the logs of two stores for each effect of feature level 7 whose commands only a master proposes. */
import assert from 'node:assert/strict';
import type { ExecutionContext } from 'ava';
import type * as Fixture from '../../store/named/workflows/fixture.js';
import { valuesOf } from './recorded_logs.js';

type World = Awaited<ReturnType<typeof Fixture.startWorkflows>>;

const DEAD = { dead: true, reason: 'broken' };
/** The stores inform each other within this virtual time. */
const EXCHANGE_MS = 3_000;

async function addDeadLetterQueue({ run, client }: World, queue: string): Promise<void> {
  await run(client.catalog.createQueue('failed', {}));
  await run(client.catalog.updateQueue(queue, { dead_letter_queue: 'failed' }));
}

/** Receives a workflow that catches aborts, and makes it a dead letter after one step. */
async function failSaga({ handle, next }: World, queue: string): Promise<void> {
  const saga = handle(await next(queue), queue, 'throw');
  await saga.record('reserve');
  await saga.nack(DEAD);
}

async function cleanUp({ handle, next }: World, queue: string): Promise<void> {
  const saga = handle(await next(queue), queue, 'throw');
  assert.ok(saga.start?.abort_requested);
  await saga.fail('', { after: 'end', aborted: true });
  await saga.nack();
}

/** Aborts a dead workflow, a plain dead letter, and one that has moved to the dead-letter queue. */
async function abortedDeadLetters(world: World): Promise<void> {
  const { run, client, clock } = world;
  const abort = (id: string): Promise<unknown> => run(client.status.abort('orders', id, { reason: 'left' }));
  const abortPlainLetter = async (): Promise<string> => {
    const order = await world.begin();
    await order.nack(DEAD);
    await clock.advance(EXCHANGE_MS);
    await abort(order.id);
    return order.id;
  };
  const saga = await world.send();
  await failSaga(world, 'orders');
  await abort(saga);
  await cleanUp(world, 'orders');
  const plain = await abortPlainLetter();
  await addDeadLetterQueue(world, 'orders');
  const moved = await abortPlainLetter();
  await run(client.status.returnDeadLetters(await run(client.catalog.getQueue('orders')), ['default'], {}));
  await clock.advance(EXCHANGE_MS);
  for (const id of [saga, plain, moved]) assert.equal((await world.details(id))?.outcome, 'aborted');
}

/** Replaces a dead child and a running one. */
async function replacedChildren(world: World): Promise<void> {
  const order = await world.begin();
  await order.spawn('ship', 2);
  await failSaga(world, 'parts');
  const running = await world.next('parts');
  await order.nack(DEAD);
  await world.clock.advance(EXCHANGE_MS);
  await world.redrive('ship');
  assert.deepEqual(await world.poll(), []);
  await world.clock.advance(EXCHANGE_MS);
  assert.equal((await world.details(order.id))?.replaced_children, 2);
  await cleanUp(world, 'parts');
  await running.nack();
  await (await world.next()).ack();
}

/** Waits for two dead children. One is redriven, and the other is finished in the dead-letter queue. */
async function deadChildren(world: World): Promise<void> {
  const { run, client, clock, next } = world;
  const order = await world.begin();
  await order.spawn('ship', 2, { on_dead_child: 'wait' });
  await order.wait('all', 'children');
  for (const child of [await next('parts'), await next('parts')]) await child.nack(DEAD);
  await clock.advance(EXCHANGE_MS);
  assert.equal((await world.details(order.id))?.dead_children, 2);
  await run(client.admin.redrive('parts', 'default', { all: true }));
  await (await next('parts')).ack('shipped');
  await addDeadLetterQueue(world, 'parts');
  await (await next('parts')).nack(DEAD);
  await (await next('failed')).ack();
  const { value } = await (await next()).wait('all', 'children');
  assert.deepEqual(JSON.parse(value), { total: 2, acknowledged: 1, failed: 1, timed_out: false });
}

async function catalogBatches({ run, client, store }: World): Promise<void> {
  const names = ['a', 'b', 'c', 'd', 'e', 'f'];
  const before = store.log.count('catalog');
  await run(Promise.all(names.map((name) => client.catalog.createQueue(name, { stores: [2] }))));
  assert.ok(store.log.count('catalog') - before < names.length, 'the changes share commands');
  await run(Promise.all(names.map((name) => client.catalog.deleteQueue(name))));
}

/** The name and the hexadecimal values of each log. `fixture` is the module of the release. */
export async function level7StoreLogs(fixture: typeof Fixture): Promise<{ name: string; values: string[] }[]> {
  const logs: { name: string; values: string[] }[] = [];
  for (const write of [abortedDeadLetters, replacedChildren, deadChildren, catalogBatches]) {
    // The fixture needs a test only for its last check of the stores.
    const checks: (() => void)[] = [];
    const test = { teardown: (check: () => void) => void checks.push(check) };
    const world = await fixture.startWorkflows(test as ExecutionContext);
    await write(world);
    for (const check of checks) check();
    for (const { store_id, log } of world.cluster.stores)
      logs.push({ name: `level 7, ${write.name}, store ${store_id}`, values: await valuesOf(log) });
  }
  return logs;
}
