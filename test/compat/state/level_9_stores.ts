/** Produces the logs of two stores for each effect of feature level 9 whose commands only a master proposes. */
import assert from 'node:assert/strict';
import type { ExecutionContext } from 'ava';
import { SMALL_RESULT_BYTES_MAX } from '../../../src/ts/protocol/queues/limits.js';
import { once, outcomeOf } from '../../store/named/dedup/fixture.js';
import { bodiesOf, message } from '../../store/named/fixture.js';
import { definitionOf } from '../../store/named/schedules/fixture.js';
import type * as Fixture from '../../store/named/workflows/fixture.js';
import { valuesOf } from './recorded_logs.js';

type World = Awaited<ReturnType<typeof Fixture.startWorkflows>>;
type Job = Awaited<ReturnType<World['next']>>;

const DEAD = { dead: true };
const JOIN = { name: 'all', for: 'children', must_succeed: true } as const;
/** The stores inform each other within this virtual time. */
const EXCHANGE_MS = 3_000;

function sendOnAck({ run, client }: World, from: string, job: Job, ...sent: ReturnType<typeof message>[]) {
  const queue = from === 'orders' ? 'parts' : 'orders';
  return run(client.leases.ack(from, [job.receipt], { sends: [sent.map((each) => ({ queue, message: each }))] }));
}

async function addDeadLetterQueue({ run, client }: World, queue: string): Promise<void> {
  await run(client.catalog.createQueue('failed', {}));
  await run(client.catalog.updateQueue(queue, { dead_letter_queue: 'failed' }));
}

async function returnLetters({ run, client, clock }: World, queue: string): Promise<void> {
  await clock.advance(EXCHANGE_MS);
  await run(client.status.returnDeadLetters(await run(client.catalog.getQueue(queue)), ['default'], {}));
  await clock.advance(EXCHANGE_MS);
}

/** Ids of the mode `once` meet a follow-up, outlast their messages, and come back from the dead-letter queue. */
async function onceIds(world: World): Promise<void> {
  const { run, client, clock, next } = world;
  const outcomes = async (...sent: ReturnType<typeof message>[]): Promise<string[]> =>
    (await run(client.send('orders', sent))).map(outcomeOf);
  await run(client.catalog.updateQueue('orders', { history_ms: 0, dedup_window_ms: 10_000 }));
  const stamped = (body: string): ReturnType<typeof message> => once('b', body, { dedup_fingerprint: 5 });
  await outcomes(once('a', 'pay'), stamped('first'));
  await run(client.send('parts', [message('sender')]));
  await sendOnAck(world, 'parts', await next('parts'), once('a', 'refund'));
  await (await next()).ack();
  await clock.advance(EXCHANGE_MS);
  assert.deepEqual(await outcomes(once('a', 'pay'), once('a', 'refund')), ['duplicate', 'conflict unknown']);
  assert.equal(await run(client.admin.drop('orders', 'default', { all: true })), 1);
  await addDeadLetterQueue(world, 'orders');
  await (await next()).nack(DEAD);
  await clock.advance(15_000);
  await returnLetters(world, 'orders');
  assert.deepEqual(await outcomes(stamped('second'), once('a', 'refund')), ['duplicate', 'stored']);
}

/** A join fails with a refused child and an exhausted one. Redrives of both and of their parent repair it. */
async function repairedJoin({ run, client, clock, begin, next, redrive }: World): Promise<void> {
  await run(client.catalog.updateQueue('parts', { max_attempts: 1 }));
  const order = await begin();
  await order.spawn('parts', [message('same'), message('same')], { equal_before: [0, 1] });
  await order.suspend(JOIN);
  for (const failure of [DEAD, {}]) await (await next('parts')).nack(failure);
  const woken = await next();
  assert.equal(JSON.parse((await woken.suspend(JOIN)).value).failure, 'exhausted');
  await woken.nack(DEAD);
  await run(client.admin.redrive('parts', 'default', { all: true }));
  await clock.advance(EXCHANGE_MS);
  await redrive();
  assert.ok((await (await next()).suspend(JOIN)).suspended);
  for (const _ of ['refused', 'exhausted']) await (await next('parts')).ack();
  assert.equal(JSON.parse((await (await next()).suspend(JOIN)).value).acknowledged, 2);
}

/** An aborted parent waits for its child. The first child stops, and the second has begun its final step. */
async function deferredAborts({ run, client, clock, begin, next, details }: World): Promise<void> {
  for (const is_final of [false, true]) {
    const order = await begin();
    await order.invoke('ship');
    await order.suspend({ pending: [{ name: 'ship' }] });
    const child = await next('parts');
    const label = { receipt: child.receipt, begin: { name: 'label', final: true } };
    if (is_final) await run(client.workflows.record('parts', label));
    await run(client.status.abort('orders', order.id, {}));
    await clock.advance(EXCHANGE_MS);
    assert.equal((await details(order.id))?.outcome, '');
    await (is_final ? child.ack() : child.nack());
    await clock.advance(EXCHANGE_MS);
    assert.equal((await details(order.id))?.outcome, is_final ? 'dead_lettered' : 'aborted');
  }
}

/** A workflow starts a plain step, gets signals with and without an id, hangs, and ends with a large result. */
async function stepsAndSignals({ run, client, begin, next, signal, say, redrive }: World): Promise<void> {
  const order = await begin();
  await run(client.workflows.record('orders', { receipt: order.receipt, version: 3, begin: { name: 'charge' } }));
  await signal(order.id, 'paid', '17');
  await assert.rejects(signal(order.id, 'paid', '18'), { reason: 'signal_conflict' });
  await say(order.id, 'vote', 1);
  await order.nack({ timed_out: true, ...DEAD });
  await redrive();
  const again = await next();
  await again.step('charge');
  await again.ack(JSON.stringify('x'.repeat(SMALL_RESULT_BYTES_MAX)));
}

/** A follow-up inherits its tenant and has a deadline. The dead run of a schedule does not block the next one. */
async function derivedMessages(world: World): Promise<void> {
  const { run, client, begin, next } = world;
  const order = await begin({ tenant: 'acme', priority: 7 });
  await sendOnAck(world, 'orders', order, message('follow-up', { start_within_ms: 60_000 }));
  assert.equal((await next('parts')).tenant, 'acme');
  const definition = definitionOf('report', { every_ms: 86_400_000, message: { start_within_ms: 60_000 } });
  await run(client.schedules.put('orders', 'report', definition));
  for (const _ of ['first', 'second']) await run(client.schedules.run('orders', 'report'));
  await (await next()).nack(DEAD);
  await (await next()).ack();
}

/** The abort of a letter in the dead-letter queue outlasts the history of its first queue. */
async function abortedLetter(world: World): Promise<void> {
  const { run, client, clock, begin, poll } = world;
  await addDeadLetterQueue(world, 'orders');
  await run(client.catalog.updateQueue('orders', { history_ms: 5_000 }));
  const order = await begin();
  await order.nack(DEAD);
  await clock.advance(EXCHANGE_MS);
  await run(client.status.abort('orders', order.id, {}));
  await clock.advance(10_000);
  await returnLetters(world, 'orders');
  assert.deepEqual(await poll(), []);
}

/** Purges in each way, and then seals the queue to delete a group and the queue itself. */
async function deletions({ run, client, clock, send }: World): Promise<void> {
  const { admin, catalog } = client;
  const stamp = (id: string) => ({
    change: { id, began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false },
  });
  for (const key of ['a', 'b', 'c']) await send({ key, body: Buffer.from(`order ${key}`) });
  await run(admin.purgeMatching('orders', 'default', { key: 'a' }, stamp('by key')));
  await run(admin.endMatching('orders', { action: 'purge', contains: 'order b' }, stamp('by text')));
  await run(admin.purge('orders', 'default', stamp('all')));
  await run(catalog.deleteGroup('orders', 'default', { if_empty: true }));
  await run(catalog.deleteQueue('orders', { if_empty: true }));
}

/** Raises the level under a workflow. Its children keep their index, also on the way through a dead-letter queue. */
async function raise(world: World): Promise<void> {
  const { run, client, cluster, begin, next, poll } = world;
  const order = await begin();
  for (const store of cluster.stores) await store.raiseLevel(9);
  await run(client.catalog.adoptDefaults('orders'));
  await addDeadLetterQueue(world, 'parts');
  await order.spawn('parts', 1, { equal_before: [0] });
  await (await next('parts')).nack(DEAD);
  await returnLetters(world, 'parts');
  assert.deepEqual(bodiesOf(await poll('parts')), ['0']);
  await order.continueAsNew();
  // A worker of release 0.8.0 sends no counts.
  await (await next()).spawn('parts', 1);
  await next('parts');
}

/** The name and the hexadecimal values of each log. `fixture` is the module of the release. */
export async function level9StoreLogs(fixture: typeof Fixture): Promise<{ name: string; values: string[] }[]> {
  const logs: { name: string; values: string[] }[] = [];
  // biome-ignore format: the names share a line.
  const writers = [onceIds, repairedJoin, deferredAborts, stepsAndSignals, derivedMessages, abortedLetter, deletions, raise];
  for (const write of writers) {
    // The fixture needs a test only for its last check of the stores.
    const checks: (() => void)[] = [];
    const test = { teardown: (check: () => void) => void checks.push(check) } as ExecutionContext;
    const world = await fixture.startWorkflows(test, { keep_results: true }, {}, write === raise ? 8 : 9);
    await write(world);
    for (const check of checks) check();
    for (const { store_id, log } of world.cluster.stores)
      logs.push({ name: `level 9, ${write.name}, store ${store_id}`, values: await valuesOf(log) });
  }
  return logs;
}
