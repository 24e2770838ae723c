/** Drops, cancels, purges, replays, the expiry and the `dead_letter_queue` leave out workflows because of their undos. */

import test, { type ExecutionContext } from 'ava';
import { StrictOrder, strictOrderFromJson } from '../../../../src/ts/protocol/queues/strict_order.js';
import { hasExpiredData } from '../../../../src/ts/store/host/partitions/tick.js';
import { INSTANCE_STEPS_MAX } from '../../../../src/ts/store/queue/limits.js';
import type { MatchingEnd } from '../../../../src/ts/store_client/queues/admin/admin_client.js';
import {
  type DeadLetterRemoval,
  removeDeadLetters,
} from '../../../../src/ts/store_client/queues/admin/dead_letter_removal.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type { CallOptions } from '../../../../src/ts/store_client/queues/connection/connection.js';
import type { UndoOptions } from '../../../../src/ts/store_client/queues/connection/each_partition.js';
import type { OutgoingMessage } from '../../../../src/ts/store_client/queues/sending/sender.js';
import { like } from '../../../support/like.js';
import { message, sendAll } from '../fixture.js';
import { HOUR_MS, startWorkflows } from './fixture.js';

type Options = CallOptions & UndoOptions;

async function startOrders(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const world = await startWorkflows(t, { stable_keys: true, ...settings });
  const { client, run, begin, clock } = world;
  /** Resolves to the count of a change, and to the number of workflows that it has left out. */
  const counted = async (change: (options: Options) => Promise<number>, options: Options = {}) => {
    let left_out = 0;
    const onLeftOut = (count: number): void => {
      left_out += count;
    };
    return [await run(change({ onLeftOut, ...options })), left_out];
  };
  return {
    ...world,
    /** Sends an order, and runs a step with an undo. */
    async charged(fields?: OutgoingMessage) {
      const order = await begin(fields);
      const start = { receipt: order.receipt, begin: { name: 'charge', action_key: 'key' } };
      await run(client.workflows.record('orders', start));
      await order.record('charge');
      return order;
    },
    /** Begins a change that a test can repeat. */
    newChange: () => ({
      change: {
        id: 'change-1',
        began_ms: clock.monotonic_ms(),
        until_ms: clock.monotonic_ms() + 60_000,
        is_repeated: false,
      },
    }),
    counts: async () => (await run(client.admin.stats('orders'))).groups[0],
    purge: (options?: Options) => counted((all) => client.admin.purge('orders', 'default', all), options),
    purgeKey: (key: string, options?: Options) =>
      counted((all) => client.admin.purgeMatching('orders', 'default', { key }, all), options),
    end: (request: MatchingEnd, options?: Options) =>
      counted((all) => client.admin.endMatching('orders', request, all), options),
    replay: (new_keys = false, options?: Options) =>
      counted((all) => client.admin.replay('orders', 'default', 0, all, { new_keys }), options),
    remove: (removal: DeadLetterRemoval, options?: Options) =>
      counted((all) => removeDeadLetters(client, 'orders', removal, all), options),
  };
}

const idsOf = (messages: readonly { readonly id: string }[]): string[] => messages.map(({ id }) => id);

test('a purge leaves the workflows with open undos and their leases, unless it is forced', async (t) => {
  const { charged, begin, send, purge, counts, restart } = await startOrders(t);
  const [running, waiting] = [await charged(), await charged()];
  await waiting.wait('packed', 'signal');
  await begin();
  await send();
  await send({ delay_ms: HOUR_MS });
  restart();
  t.deepEqual(await purge(), [3, 2]);
  like(t, await counts(), { ready: 0, in_flight: 1, delayed: 1, discarded: 3 });
  t.is(await running.record('reserve'), '1');
  t.deepEqual(await purge({ force: true }), [2, 0]);
  like(t, await counts(), { in_flight: 0, delayed: 0 });
});

test('a long purge takes several steps, and its repetition has the same counts and spares later messages', async (t) => {
  const { charged, send, client, run, purge, counts, newChange, poll } = await startOrders(t);
  await charged();
  const batch = Array.from({ length: 1_000 }, () => message('order'));
  const count = Math.ceil(INSTANCE_STEPS_MAX / 1_000 + 1) * 1_000;
  for (let sent = 0; sent < count; sent += 1_000) await run(sendAll(client, 'orders', ...batch));
  const change = newChange();
  t.deepEqual(await purge(change), [count, 1]);
  const later = await send();
  t.deepEqual(await purge(change), [count, 1]);
  like(t, await counts(), { ready: 1, in_flight: 1 });
  t.deepEqual(idsOf(await poll()), [later]);
});

for (const removal of ['purge', 'purge of the key', 'expiry']) {
  test(`the ${removal} removes the messages behind a redriven workflow, which keeps its place in its key`, async (t) => {
    const world = await startOrders(t);
    const { charged, send, redrive, purge, purgeKey, poll, next, client, run, clock, restart, counts } = world;
    await run(client.catalog.putGroup('orders', 'mail', {}));
    const order = await charged({ key: 'ada' });
    await order.nack({ dead: true });
    await redrive();
    await send({ key: 'ada' });
    await send({ key: 'ada' });
    if (removal === 'expiry') {
      // The messages stay in the chain of their key, because the other group needs one of them for its undos.
      await (await next('orders', { group: 'mail' })).ack();
      const { receipt } = await next('orders', { group: 'mail' });
      await run(client.workflows.record('orders', { receipt, begin: { name: 'mail', action_key: 'key' } }));
      await run(client.catalog.updateQueue('orders', { retention_ms: HOUR_MS }));
      await clock.advance(2 * HOUR_MS);
    } else t.deepEqual(await (removal === 'purge' ? purge() : purgeKey('ada')), [2, 1]);
    like(t, await counts(), { ready: 1 });
    restart();
    const later = await send({ key: 'ada' });
    const again = await next();
    t.is(again.id, order.id);
    t.deepEqual(await poll(), []);
    await again.ack();
    t.deepEqual(idsOf(await poll()), [later]);
  });
}

test('a forced purge of a key removes its workflow', async (t) => {
  const { charged, purgeKey } = await startOrders(t);
  await charged({ key: 'ada' });
  t.deepEqual(await purgeKey('ada', { force: true }), [1, 0]);
});

test('a workflow that has outlived retention_ms stays, and needs no tick', async (t) => {
  const { charged, client, run, clock, store, counts } = await startOrders(t);
  await (await charged()).wait('packed', 'signal');
  await run(client.catalog.updateQueue('orders', { retention_ms: 60_000 }));
  await clock.advance(HOUR_MS);
  t.false(
    hasExpiredData(store.partition('orders'), {
      clock_ms: store.state.clock_ms,
      wall_ms: clock.wall_ms(),
      restore_hold: null,
    }),
  );
  like(t, await counts(), { delayed: 1, expired: 0 });
});

test('a cancel of a workflow with open undos fails, unless it is forced', async (t) => {
  const { charged, client, run, counts } = await startOrders(t);
  const [running, dead] = [await charged(), await charged()];
  await dead.nack({ dead: true });
  for (const { id } of [running, dead]) {
    await t.throwsAsync(run(client.admin.cancelMessage('orders', id)), { message: /"default" has undos pending/ });
    await run(client.admin.cancelMessage('orders', id, { force: true }));
  }
  like(t, await counts(), { in_flight: 0, dead: 0 });
});

for (const by of ['all', 'ids', 'reason']) {
  test(`a drop by ${by} leaves and counts the dead letters with open undos, unless it is forced`, async (t) => {
    const { charged, begin, remove, counts, newChange } = await startOrders(t);
    const orders = [await charged(), await begin(), await charged(), await begin(), await begin()];
    for (const order of orders) await order.nack({ dead: true, reason: 'carrier down' });
    const drop = {
      action: 'drop',
      ...(by === 'ids' && { ids: idsOf(orders) }),
      ...(by === 'reason' && { reason: 'down' }),
    } as const;
    const change = newChange();
    for (const _ of ['first', 'repeated']) t.deepEqual(await remove(drop, change), [3, 2]);
    like(t, await counts(), { dead: 2 });
    t.deepEqual(await remove(drop, { force: true }), [2, 0]);
  });
}

test('a drop of all dead letters counts each one that stays once, however many steps it takes', async (t) => {
  const { charged, client, run, poll, remove } = await startOrders(t);
  await (await charged()).nack({ dead: true });
  const batch = Array.from({ length: 1_000 }, () => message('order'));
  let count = 0;
  while (count <= INSTANCE_STEPS_MAX) {
    await run(sendAll(client, 'orders', ...batch));
    const receipts = (await poll()).map(({ receipt }) => receipt);
    await run(client.leases.nack('orders', receipts, { dead: true }));
    count += receipts.length;
  }
  t.deepEqual(await remove({ action: 'drop' }), [count, 1]);
});

for (const strict_order of [false, true]) {
  test(`a redrive finds a ${strict_order ? 'blocking' : 'plain'} letter that its undos keep out of the dead_letter_queue`, async (t) => {
    const world = await startOrders(t, { strict_order: strictOrderFromJson(strict_order) });
    const { charged, begin, clock, restart, poll, remove, counts, store, client, run } = world;
    const orders = [await begin(), await charged({ key: 'ada' }), await begin()];
    for (const order of orders) await order.nack({ dead: true });
    // A restore gives the dead letters new positions.
    store.backUp()();
    await clock.advance(5_000);
    await run(client.catalog.updateQueue('orders', { strict_order: StrictOrder.NEVER, dead_letter_queue: 'parts' }));
    await clock.advance(5_000);
    restart();
    like(t, await counts(), { dead: 1, staying_dead: 1 });
    t.deepEqual(await remove({ action: 'redrive' }), [3, 0]);
    t.deepEqual(idsOf(await poll()).sort(), idsOf(orders).sort());
    like(t, await counts(), { dead: 0, staying_dead: 0 });
  });
}

test('a replay leaves out and counts the running and dead workflows with undos', async (t) => {
  const { charged, begin, replay, poll, counts, newChange, restart, clock } = await startOrders(t);
  const done = await begin();
  await done.ack();
  const running = await charged();
  // A message that was delayed has another position than its id.
  await (await charged({ delay_ms: 1_000 })).nack({ dead: true });
  await clock.advance(5_000);
  restart();
  const change = newChange();
  for (const _ of ['first', 'repeated']) t.deepEqual(await replay(false, change), [1, 2]);
  t.deepEqual(idsOf(await poll()), [done.id]);
  like(t, await counts(), { dead: 1 });
  t.is(await running.record('reserve'), '1');
  t.deepEqual(await replay(true), [3, 0]);
});

test('a replay keeps the order of a key around a workflow that it leaves out', async (t) => {
  const { charged, begin, replay, poll, next, client, run } = await startOrders(t, { strict_order: StrictOrder.NEVER });
  await run(client.catalog.putGroup('orders', 'mail', {}));
  const first = await begin({ key: 'ada' });
  await first.ack();
  await (await charged({ key: 'ada' })).nack({ dead: true });
  const last = await begin({ key: 'ada' });
  await last.ack();
  t.deepEqual(await replay(), [2, 1]);
  const again = await next();
  t.is(again.id, first.id);
  t.deepEqual(await poll(), []);
  await again.ack();
  t.deepEqual(idsOf(await poll()), [last.id]);
});

test('a workflow whose final step has succeeded has no open undos, but a replay still leaves it out', async (t) => {
  const { charged, client, run, purge, replay } = await startOrders(t);
  const order = await charged();
  await run(client.workflows.record('orders', { receipt: order.receipt, begin: { name: 'ship', final: true } }));
  t.deepEqual(await purge(), [0, 1]);
  await order.record('ship');
  t.deepEqual(await purge(), [1, 0]);
  t.deepEqual(await replay(), [0, 1]);
});

test('an abort redrives a dead letter with open undos at once, although the queue has a dead_letter_queue', async (t) => {
  const { charged, client, run, clock, next } = await startOrders(t, { dead_letter_queue: 'parts' });
  const order = await charged();
  await order.nack({ dead: true });
  await clock.advance(5_000);
  t.true((await run(client.status.abort('orders', order.id, {}))).abort_applied);
  t.is((await next()).id, order.id);
});

test('the marks of a workflow are freed with its message', async (t) => {
  const { charged, purge, clock, store } = await startOrders(t, { history_ms: 60_000 });
  await (await charged()).ack();
  await charged({ delay_ms: 1_000 });
  await purge({ force: true });
  await clock.advance(HOUR_MS);
  t.is(store.partition('orders').group(1).undo_marks?.state_bytes, 0);
});

test('a purge and a drop by filter leave out the workflows with open undos, and their dry runs say so', async (t) => {
  const { charged, begin, end, remove } = await startOrders(t);
  const fields = { headers: [{ name: 'phxqueue-kind', value: Buffer.from('order') }] };
  for (const dead of [true, false]) {
    const orders = [await charged(fields), await begin(fields)];
    if (dead) for (const order of orders) await order.nack({ dead });
  }
  const purge = (dry_run: boolean, force: boolean) => end({ action: 'purge', kind: 'order', dry_run }, { force });
  const drop = (dry_run: boolean, force: boolean) => remove({ action: 'drop', kind: 'order', dry_run }, { force });
  for (const act of [purge, drop]) {
    t.deepEqual(await act(true, true), [2, 0]);
    t.deepEqual(await act(true, false), [1, 1]);
    t.deepEqual(await act(false, false), [1, 1]);
    t.deepEqual(await act(false, true), [1, 0]);
  }
});

test('an abort by filter starts the undos, and leaves out a workflow in its final step unless it is forced', async (t) => {
  const { charged, client, run, end } = await startOrders(t);
  const [early, late] = [await charged(), await charged()];
  await early.wait('packed', 'signal');
  await run(client.workflows.record('orders', { receipt: late.receipt, begin: { name: 'ship', final: true } }));
  for (const dry_run of [true, false]) t.deepEqual(await end({ action: 'abort', dry_run }), [1, 1]);
  const [status] = (await run(client.status.find('orders', early.id))).groups;
  like(t, status, { state: 'ready', details: { abort_requested: true, undos: { pending: 1 } } });
  t.deepEqual(await end({ action: 'abort' }), [0, 1]);
  for (const dry_run of [true, false]) t.deepEqual(await end({ action: 'abort', dry_run }, { force: true }), [2, 0]);
});
