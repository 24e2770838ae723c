/** Children that a redrive replaces, and dead children for which a parent waits. They are in another store. */

import test from 'ava';
import { StrictOrder, strictOrderFromJson } from '../../../../src/ts/protocol/queues/strict_order.js';
import { ChildState } from '../../../../src/ts/protocol/queues/workflows.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { like } from '../../../support/like.js';
import { message } from '../fixture.js';
import { callService } from '../master/fixture.js';
import { HOUR_MS, joined, startWorkflows, startWorkflowsAtLevel8 } from './fixture.js';

type World = Awaited<ReturnType<typeof startWorkflows>>;

const DEAD = { dead: true, reason: 'broken' };
const ALL = { all: true } as const;
const WAIT = { on_dead_child: 'wait' } as const;

const redriveParts = ({ run, client }: World) => run(client.admin.redrive('parts', 'default', ALL));
const returnParts = async ({ run, client }: World) =>
  run(client.status.returnDeadLetters(await run(client.catalog.getQueue('parts')), ['default'], {}));
const dropParts = ({ run, client }: World) => run(client.admin.drop('parts', 'default', ALL));
const replayParts = ({ run, client }: World) => run(client.admin.replay('parts', 'default', 0));
const join = async ({ next }: World) => (await next()).wait('all', 'children');

/** Lets the stores inform each other, and restarts them from checkpoints. */
async function settle({ clock, restart }: World): Promise<void> {
  await clock.advance(3_000);
  restart();
  await clock.advance(1_000);
}

/** Receives a child as a worker that catches aborts. */
const nextSaga = async ({ handle, next }: World) => handle(await next('parts'), 'parts', 'throw');

async function endCleanUp(saga: Awaited<ReturnType<typeof nextSaga>>): Promise<void> {
  await saga.fail('', { after: 'end', aborted: true });
  await saga.nack();
}

async function swapStores({ run, client, clock }: World): Promise<void> {
  await run(client.moves.start({ queue: 'orders', stores: [2] }));
  await run(client.moves.start({ queue: 'parts', stores: [1] }));
  await clock.advance(15_000);
}

async function addDeadLetterQueue({ run, client }: World): Promise<void> {
  await run(client.catalog.createQueue('failed', {}));
  await run(client.catalog.updateQueue('parts', { dead_letter_queue: 'failed' }));
}

/** Makes a parent and its saga dead letters, redrives the parent from the spawn, and returns its id. */
async function replaceDeadSaga(world: World): Promise<string> {
  const order = await world.begin();
  await order.spawn('ship', 1);
  const saga = await nextSaga(world);
  await saga.record('reserve');
  await saga.nack(DEAD);
  await order.nack(DEAD);
  await settle(world);
  await world.redrive('ship');
  return order.id;
}

/** Starts a parent that waits for one dead child. */
async function awaitDeadChild(world: World, key = '') {
  const order = await world.begin();
  await order.spawn('ship', [message('0', { key })], WAIT);
  await order.wait('all', 'children');
  const child = await world.next('parts');
  await child.nack(DEAD);
  await settle(world);
  return { id: order.id, child: child.id };
}

test('a redrive aborts the dead, running and waiting children of its step, and leaves no state', async (t) => {
  const world = await startWorkflows(t, { history_ms: 0 }, { history_ms: 0 });
  const { begin, next, poll, details } = world;
  const order = await begin();
  await order.spawn('kept', 1);
  await order.spawn('ship', 3);
  const [kept, dead, running] = [await next('parts'), await next('parts'), await next('parts')];
  for (const each of [kept, dead, order]) await each.nack(DEAD);
  await world.redrive('ship');
  t.deepEqual(await poll(), []);
  await settle(world);
  like(t, await details(order.id), { waiting_for: 'children', replaced_children: 1, dead_children: 0 });
  await running.nack();
  await (await next()).ack();
  await redriveParts(world);
  const redriven = await next('parts');
  t.deepEqual([redriven.id, await poll('parts')], [kept.id, []]);
  await redriven.ack();
  await world.clock.advance(10_000);
  t.is(world.stateBytes(), 0);
});

test('a redrive spares the children from before a continueAsNew', async (t) => {
  const { begin, next, poll, redrive } = await startWorkflows(t);
  const first = await begin();
  await first.spawn('ship', 2);
  await first.continueAsNew();
  const second = await next();
  await second.spawn('ship', 1);
  await second.nack(DEAD);
  await redrive('ship');
  await next();
  t.is((await poll('parts')).length, 2);
});

for (const remedy of ['redriven', 'dropped']) {
  test(`a failed clean-up holds the replacement back until it is ${remedy}`, async (t) => {
    const world = await startWorkflows(t);
    const id = await replaceDeadSaga(world);
    const saga = await nextSaga(world);
    t.true(saga.start?.abort_requested);
    await saga.nack(DEAD);
    await world.clock.advance(25_000);
    t.deepEqual([await world.poll(), await world.poll('parts')], [[], []]);
    like(t, await world.details(id), { replaced_children: 1, dead_children: 1 });
    if (remedy === 'dropped') await dropParts(world);
    else
      await redriveParts(world)
        .then(() => nextSaga(world))
        .then(endCleanUp);
    like(t, await world.next(), { id, attempt: 1 });
  });
}

test('a replacement waits for the clean-up of a dead grandchild', async (t) => {
  const world = await startWorkflows(t, {}, { history_ms: 0 });
  const order = await world.begin();
  await order.spawn('ship', 1);
  const child = await world.next('parts');
  await child.spawn('label', 1);
  const grandchild = await nextSaga(world);
  await grandchild.record('reserve');
  for (const each of [grandchild, child, order]) await each.nack(DEAD);
  await world.redrive('ship');
  const saga = await nextSaga(world);
  like(t, saga, { id: grandchild.id, start: { abort_requested: true } });
  await settle(world);
  await world.clock.advance(15_000);
  t.deepEqual(await world.poll(), []);
  await endCleanUp(saga);
  t.is((await world.next()).id, order.id);
});

test('a replaced child that comes back from a dead-letter queue neither runs nor cleans up', async (t) => {
  const world = await startWorkflows(t, {}, { history_ms: 0 });
  await addDeadLetterQueue(world);
  await replaceDeadSaga(world);
  await world.next();
  await settle(world);
  t.is(await returnParts(world), 1);
  t.deepEqual(await world.poll('parts', { wait_ms: 3_000 }), []);
});

for (const queue of ['parts', 'failed']) {
  test(`a parent waits for the redrive of its child from queue "${queue}"`, async (t) => {
    const world = await startWorkflows(t, {}, { history_ms: 0 });
    const { run, client } = world;
    if (queue === 'failed') await addDeadLetterQueue(world);
    const { id, child } = await awaitDeadChild(world);
    await run(client.admin.purge('parts', 'default'));
    await world.clock.advance(25_000);
    like(t, await world.details(id), { waiting_for: 'children', dead_children: 1, children: { failed: 0 } });
    like(t, (await run(client.workflows.listChildren('orders', id, { dead: true }))).children, [{ id: child }]);
    await (queue === 'parts' ? redriveParts : returnParts)(world);
    await settle(world);
    like(t, await world.details(id), { dead_children: 0 });
    await (await world.next('parts')).ack('42');
    t.deepEqual([await join(world), await world.children(id)], [joined(1, 1, 0), ['0 acknowledged 42']]);
  });
}

const ENDS: Record<string, [outcome: string, end: (world: World, child: string) => Promise<unknown>]> = {
  'is dropped': ['dead_lettered broken', dropParts],
  'is cancelled': ['dead_lettered broken', ({ run, client }, child) => run(client.admin.cancelMessage('parts', child))],
  'is aborted': ['aborted', ({ run, client }, child) => run(client.status.abort('parts', child, {}))],
  'loses its queue': ['lost', ({ run, client }) => run(client.catalog.deleteQueue('parts'))],
  'expires after a redrive': ['expired', redriveParts],
  'is purged after a redrive': [
    'purged',
    (world) => redriveParts(world).then(() => world.run(world.client.admin.purge('parts', 'default'))),
  ],
  'is acknowledged in the dead-letter queue': [
    'dead_lettered broken',
    (world) => addDeadLetterQueue(world).then(async () => (await world.next('failed')).ack()),
  ],
};

for (const [event, [outcome, end]] of Object.entries(ENDS)) {
  test(`a parent stops waiting for a dead child that ${event}`, async (t) => {
    const world = await startWorkflows(t, {}, { retention_ms: outcome === 'expired' ? 60_000 : HOUR_MS });
    const { id, child } = await awaitDeadChild(world);
    await end(world, child);
    await world.clock.advance(15_000);
    t.deepEqual([await join(world), await world.children(id)], [joined(1, 0, 1), [`0 ${outcome}`]]);
  });
}

const PURGES = {
  group: ({ run, client }: World) => run(client.admin.purge('parts', 'default')),
  key: ({ run, client }: World) => run(client.admin.purgeMatching('parts', 'default', { key: 'k' })),
};

for (const [scope, purge] of Object.entries(PURGES)) {
  // A replay takes a dead letter that blocks its key, and leaves any other.
  for (const remover of ['the replay', 'a drop']) {
    test(`a purge of its ${scope} ends a replayed child whose dead letter ${remover} has removed`, async (t) => {
      const world = await startWorkflows(
        t,
        {},
        { history_ms: HOUR_MS, strict_order: strictOrderFromJson(remover === 'the replay') },
      );
      const { id } = await awaitDeadChild(world, 'k');
      await replayParts(world);
      await world.next('parts');
      if (remover === 'a drop') await dropParts(world);
      await settle(world);
      const { dead_children } = (await world.details(id)) ?? {};
      await purge(world);
      await settle(world);
      t.deepEqual([dead_children, await world.children(id)], [0, ['0 purged']]);
      t.deepEqual(await join(world), joined(1, 0, 1));
    });
  }
}

test('a replayed child stays dead while it has a dead letter that can be redriven', async (t) => {
  const world = await startWorkflowsAtLevel8(t, {}, { history_ms: HOUR_MS, strict_order: StrictOrder.ALWAYS });
  const { id } = await awaitDeadChild(world, 'k');
  // The purge frees the key, so the replays leave the first dead letter, and take only the second.
  await PURGES.group(world);
  await replayParts(world);
  await (await world.next('parts')).nack(DEAD);
  await replayParts(world);
  await world.next('parts');
  await PURGES.group(world);
  await settle(world);
  like(t, await world.details(id), { waiting_for: 'children', dead_children: 1, children: { failed: 0 } });
});

test('below level 8, a child stays dead although a replay has taken its dead letter', async (t) => {
  const world = await startWorkflowsAtLevel8(t, {}, { strict_order: StrictOrder.ALWAYS });
  world.child_store.writeOldCommands(7);
  const { id } = await awaitDeadChild(world, 'k');
  await replayParts(world);
  await world.next('parts');
  await settle(world);
  like(t, await world.details(id), { dead_children: 1 });
});

test('a forced abort ends the wait for a child in a dead-letter queue that is never empty', async (t) => {
  const world = await startWorkflows(t);
  await addDeadLetterQueue(world);
  const { id, child } = await awaitDeadChild(world);
  await world.run(world.client.status.abort('parts', child, { force: true }));
  await settle(world);
  like(t, await world.details(id), { dead_children: 0, children: { failed: 1 } });
  await returnParts(world);
  t.deepEqual([await world.poll('parts', { wait_ms: 3_000 }), await join(world)], [[], joined(1, 0, 1)]);
});

test("a parent's abort marks its dead child, which no redrive runs", async (t) => {
  const world = await startWorkflows(t);
  const order = await world.begin();
  await order.spawn('ship', 1);
  const child = await world.next('parts');
  await child.nack(DEAD);
  await settle(world);
  await world.run(world.client.status.abort('orders', order.id, {}));
  await order.nack();
  await settle(world);
  like(t, await world.details(child.id, 'parts'), { outcome: 'dead_lettered', abort_requested: true });
  await redriveParts(world);
  t.deepEqual(await world.poll('parts'), []);
});

test('a late report of a redrive hides a dead child only until the next check', async (t) => {
  const world = await startWorkflows(t);
  const { id } = await awaitDeadChild(world);
  const partition = world.store.partition('orders');
  const [to] = workflowsOf(partition)?.spawned.targets.values() ?? [];
  const outcomes = [{ number: to?.dead.first, state: ChildState.redriven, child: {} }];
  const target = world.store.queues.connection.targetOf(partition);
  await world.run(callService(world.store, 'ReportChildren', target, { queue_uid: to?.queue_uid, outcomes }));
  like(t, await world.details(id), { dead_children: 0 });
  await world.clock.advance(12_000);
  like(t, await world.details(id), { dead_children: 1 });
});

test('a parent still waits for its dead child after both queues have moved', async (t) => {
  const world = await startWorkflows(t);
  const { id } = await awaitDeadChild(world);
  await swapStores(world);
  like(t, await world.details(id), { dead_children: 1 });
  await redriveParts(world);
  await (await world.next('parts')).ack();
  t.deepEqual(await join(world), joined(1, 1, 0));
});

test('a replacement still waits for a clean-up after both queues have moved', async (t) => {
  const world = await startWorkflows(t);
  const id = await replaceDeadSaga(world);
  t.deepEqual(await world.poll(), []);
  await swapStores(world);
  like(t, await world.run(world.client.catalog.getQueue('orders')), { partitions: [{ store_id: 2 }] });
  t.deepEqual(await world.poll(), []);
  await endCleanUp(await nextSaga(world));
  t.is((await world.next()).id, id);
});

for (const on_dead_child of ['fail', 'wait'] as const) {
  test(`with "${on_dead_child}", a parent learns of a dead child whose report a restore has removed`, async (t) => {
    const world = await startWorkflows(t);
    const order = await world.begin();
    await order.spawn('ship', 1, { on_dead_child });
    await order.wait('all', 'children');
    const child = await world.next('parts');
    await settle(world);
    const restore = world.store.backUp();
    await child.nack(DEAD);
    await settle(world);
    restore();
    await world.clock.advance(25_000);
    const dead_children = Number(on_dead_child === 'wait');
    like(t, await world.details(order.id), { dead_children, children: { failed: 1 - dead_children } });
  });
}

test('a redriven child keeps its result for a parent whose restore has removed the failure', async (t) => {
  const world = await startWorkflows(t);
  const { run, client } = world;
  const order = await world.begin();
  await order.spawn('ship', 1);
  await order.wait('all', 'children');
  const child = await world.next('parts');
  await settle(world);
  const restore = world.store.backUp();
  await child.nack(DEAD);
  await settle(world);
  await redriveParts(world);
  await settle(world);
  restore();
  const { receipt } = await world.next('parts');
  await run(client.leases.ack('parts', [receipt], { results: [Buffer.from('7')] }));
  t.deepEqual(await join(world), joined(1, 1, 0));
  const { children } = await run(client.workflows.listChildren('orders', order.id, {}));
  t.deepEqual(
    children.map(({ result }) => String(Buffer.from(result))),
    ['7'],
  );
});
