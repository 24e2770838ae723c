/** Runs the workflows of feature level 8 in two stores: undos, versions and replays with stable keys. */
import assert from 'node:assert/strict';
import { message, sendAll } from '../../store/named/fixture.js';
import type * as Fixture from '../../store/named/workflows/undos/fixture.js';

/** The stores, with a leased message in the queue `orders`. */
type World = Awaited<ReturnType<typeof Fixture.startUndos>>;

const DEAD = { dead: true };

/** Aborts a parent and its child, which both have steps to undo. The child's attempts are used up. */
async function abortedParent({ order, next, abort, settle, status }: World): Promise<void> {
  await order.steps('charge');
  await order.begin('part');
  await order.invoke('part');
  await order.awaitInvoke('part');
  const child = await next('parts');
  await child.steps('pack');
  await child.fail('', { after: 'end', exhausted: true });
  await child.nack(DEAD);
  await settle();
  await abort();
  assert.equal(await (await next()).undo(), 'suspended');
  assert.deepEqual(await (await next('parts')).undoAll(), ['pack', 'suspended']);
  // This ends the invoke, so the next delivery has its outcome.
  assert.equal(await (await next()).undo(), 'suspended');
  assert.deepEqual(await (await next()).undoAll(), ['part', 'charge', 'suspended']);
  assert.equal((await status())?.details?.outcome, 'aborted');
}

/** Refuses an order, fails one of its undos, and redrives it twice: to finish the undos, and to start again. */
async function refusedOrder({ order, next, redrive }: World): Promise<void> {
  await order.begin('charge');
  await order.record({ name: 'inner', outer: 'charge' });
  await order.record({ name: 'charge', begin: { name: 'book', action_key: 'key of book' } });
  await order.beginFinal('ship');
  await order.fail('ship', { after: 'refused' });
  await order.undo('no address');
  await order.undone('book');
  await order.fail('phxqueue:undo:charge', { after: 'retry', attempt: 1, delay_ms: 0 });
  await order.nack(DEAD);
  await redrive();
  assert.deepEqual(await (await next()).undoAll(), ['charge', 'dead: no address']);
  await redrive();
  assert.deepEqual((await next()).renewed('charge', 'inner', 'book'), ['charge', 'inner', 'book']);
}

/** Redrives an order from a step, after its final step has begun, and with new keys. */
async function redriveFromStep({ order, next, abort, run, client }: World): Promise<void> {
  await order.steps('check', 'charge');
  await order.beginFinal('ship');
  await order.nack(DEAD);
  await run(client.admin.redrive('orders', 'default', { all: true, from_step: 'charge', new_keys: true }));
  assert.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
  const again = await next();
  assert.ok((await abort()).too_late);
  await again.ack();
}

/** The child of a final invoke is refused, and then redriven and acknowledged. */
async function recoveredChild({ order, next, settle, status, run, client }: World): Promise<void> {
  await order.steps('charge');
  await order.beginFinal('part');
  await order.invoke('part');
  await order.awaitInvoke('part');
  await (await next('parts')).nack(DEAD);
  await settle();
  await run(client.admin.redrive('parts', 'default', { all: true }));
  await (await next('parts')).ack();
  await settle();
  assert.ok((await status())?.details?.undos?.is_too_late);
}

/** Tries to remove workflows with open undos in each way, and then forces it. */
async function openUndos(world: World): Promise<void> {
  const { run, client, send, next, settle } = world;
  const { admin, catalog } = client;
  const charged = async (): ReturnType<World['next']> => {
    await send({ tenant: 'acme' });
    const order = await next();
    await order.steps('charge');
    return order;
  };
  await run(catalog.createQueue('failed', { stable_keys: true }));
  await run(catalog.updateQueue('orders', { dead_letter_queue: 'failed' }));
  await (await charged()).nack(DEAD);
  await world.order.nack(DEAD);
  await settle();
  assert.equal((await run(admin.stats('orders'))).groups[0]?.staying_dead, 1);
  assert.equal(await run(admin.redrive('orders', 'default', { all: true, only_staying: true })), 1);
  await (await next()).nack(DEAD);
  for (const remove of [
    (force: boolean) => admin.drop('orders', 'default', { all: true }, { force }),
    (force: boolean) => admin.purge('orders', 'default', { force }),
    (force: boolean) => admin.purgeMatching('orders', 'default', { tenant: 'acme' }, { force }),
    (force: boolean) => admin.endMatching('orders', { action: 'purge', group: 'default', contains: 'o' }, { force }),
  ]) {
    assert.deepEqual([await run(remove(false)), await run(remove(true))], [0, 1], String(remove));
    await charged();
  }
  await run(admin.cancelMessage('orders', (await charged()).id, { force: true }));
}

/** Spares a workflow in a purge that needs several commands, and that records its progress. */
async function stepwisePurge({ order, run, client, clock }: World): Promise<void> {
  await order.steps('charge');
  const batch = Array.from({ length: 600 }, () => message('x'));
  for (const _ of ['first', 'second']) await run(sendAll(client, 'orders', ...batch));
  const change = { id: 'purge', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  assert.equal(await run(client.admin.purge('orders', 'default', { change })), 2 * batch.length);
}

/** Signals one purged message and aborts another, before a replay takes the purge back. */
async function controlsAfterPurge({
  send,
  abort,
  signal,
  replay,
  poll,
  handle,
  order,
  run,
  client,
}: World): Promise<void> {
  await order.nack();
  const id = await send();
  await run(client.admin.purge('orders', 'default'));
  await abort();
  await signal(id, 'paid');
  await replay({ only_purged: true });
  const [returned, ...others] = await poll();
  assert.ok(returned?.id === id && others.length === 0);
  assert.equal((await handle(returned).wait('paid', 'signal')).value, '1');
}

/** Takes a message back from the dead-letter queue, first with new keys and then without. */
async function renewedReturns({ order, next, settle, run, client }: World): Promise<void> {
  await run(client.catalog.createQueue('failed', { stable_keys: true }));
  const queue = await run(client.catalog.updateQueue('orders', { dead_letter_queue: 'failed' }));
  let leased = order;
  for (const new_keys of [true, false]) {
    await leased.nack(DEAD);
    await settle();
    await run(client.status.returnDeadLetters(queue, ['default'], { new_keys }));
    leased = await next();
    assert.notEqual(leased.renewal, 0);
  }
}

/** Replays a workflow that has a version, a signal and a wait that timed out, and lets it continue as new. */
async function versionsAndReplays({ order, id, next, signal, replay, redrive }: World): Promise<void> {
  await order.fail('', { after: 'end', version: 3 });
  await signal(id, 'approved');
  await order.wait('approved', 'signal');
  await order.wait('offer', 'signal', 1_000);
  const woken = await next();
  await woken.wait('offer', 'signal', 1_000);
  await woken.ack();
  await replay();
  const replayed = await next();
  assert.deepEqual([replayed.progress?.version, (await replayed.wait('approved', 'signal')).value], [3, '1']);
  await replayed.continueAsNew({ version: 5 });
  const continued = await next();
  await continued.record({ name: 'charge', version: 6 });
  await continued.steps('book');
  assert.deepEqual(await continued.undoAll('no stock'), ['book', 'dead: no stock']);
  await redrive();
  await (await next()).ack();
  for (const new_keys of [false, true]) {
    await replay({ new_keys });
    await (await next()).ack();
  }
}

/** Deletes a group of a queue with `stable_keys`. */
async function deletedGroup({ run, client, settle }: World): Promise<void> {
  await run(client.catalog.putGroup('orders', 'audit', {}));
  await run(client.catalog.deleteGroup('orders', 'audit'));
  await settle();
}

/** Each function needs stores of its own. */
export const LEVEL_8_WORKFLOWS: readonly ((world: World) => Promise<void>)[] = [
  abortedParent,
  refusedOrder,
  redriveFromStep,
  recoveredChild,
  openUndos,
  stepwisePurge,
  controlsAfterPurge,
  renewedReturns,
  versionsAndReplays,
  deletedGroup,
];
