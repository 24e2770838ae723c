/** After a restore, the abort of a message that the lost cluster may have run makes the dead letter `history_lost`. */

import test, { type ExecutionContext } from 'ava';
import { HISTORY_LOST } from '../../../../src/ts/common/text/error_text.js';
import { StrictOrder } from '../../../../src/ts/protocol/queues/strict_order.js';
import { renewalOf } from '../../../../src/ts/store/features/identities/state/identities.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { like } from '../../../support/like.js';
import { message } from '../fixture.js';
import { HOUR_MS, levelFor, startWorkflows, startWorkflowsAtLevel8 } from './fixture.js';

const LOST = {
  state: 'dead',
  reason: HISTORY_LOST,
  details: { outcome: 'dead_lettered', abort_requested: true },
} as const;
const ABORTED = { state: 'settled', details: { outcome: 'aborted' } } as const;

async function startOrders(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const world = await startWorkflows(t, settings, {}, levelFor(settings));
  const { client, run, store, clock } = world;
  return {
    ...world,
    /** Restores the store of "orders" to its present state. */
    async restore() {
      store.backUp()();
      await clock.advance(5_000);
    },
    abort: (id: string, options = {}) => run(client.status.abort('orders', id, options)),
    statuses: async (id: string) => (await run(client.status.find('orders', id))).groups,
    counts: async () => (await run(client.admin.stats('orders'))).groups,
    drop: () => run(client.admin.drop('orders', 'default', { all: true })),
    marked: () => store.partition('orders').sparse?.may_have_run.count ?? 0,
  };
}

type Orders = Awaited<ReturnType<typeof startOrders>>;

test('the abort of a message from the backup makes a dead letter, and says that it has applied', async (t) => {
  const { send, restore, abort, counts, poll } = await startOrders(t);
  const id = await send();
  await restore();
  for (const _ of ['first', 'repeated']) like(t, await abort(id), { abort_applied: true, groups: [LOST] });
  like(t, await counts(), [{ ready: 0, dead: 1, dead_lettered: 1, discarded: 0 }]);
  t.deepEqual(await poll(), []);
});

test('the dead letter shows no attempt that never happened', async (t) => {
  const { send, restore, abort, details } = await startOrders(t);
  const id = await send();
  await restore();
  await abort(id);
  t.deepEqual((await details(id))?.errors, []);
});

test('a message that was sent after the restore, or was not due before it, ends as aborted', async (t) => {
  const { send, restore, abort } = await startOrders(t);
  const delayed = await send({ delay_ms: 24 * HOUR_MS });
  await restore();
  for (const id of [delayed, await send()]) like(t, (await abort(id)).groups, [ABORTED]);
});

/** Each leaves a message that an operator of the lost cluster may have replayed. */
const REMOVALS: Record<string, (orders: Orders) => Promise<string>> = {
  async purged({ send, client, run }) {
    const id = await send();
    await run(client.admin.purge('orders', 'default'));
    return id;
  },
  async 'purged after its redrive'({ begin, redrive, client, run }) {
    const order = await begin();
    await order.nack({ dead: true });
    await redrive();
    await run(client.admin.purge('orders', 'default'));
    return order.id;
  },
  async expired({ send, clock }) {
    const id = await send();
    await clock.advance(65_000);
    return id;
  },
  async skipped({ send, client, run }) {
    await run(client.catalog.putGroup('orders', 'default', { kinds: ['refund'] }));
    return send();
  },
};

for (const [removal, remove] of Object.entries(REMOVALS)) {
  test(`a message that was ${removal} before the backup may have run since`, async (t) => {
    const orders = await startOrders(t, { history_ms: HOUR_MS, retention_ms: 60_000 });
    const id = await remove(orders);
    await orders.restore();
    like(t, (await orders.abort(id)).groups, [LOST]);
  });
}

test('a message that fell due between the backup and the restore may have run', async (t) => {
  const { send, store, clock, abort } = await startOrders(t);
  const id = await send({ delay_ms: HOUR_MS });
  const restore = store.backUp();
  await clock.advance(2 * HOUR_MS);
  restore();
  await clock.advance(5_000);
  like(t, (await abort(id)).groups, [LOST]);
});

test('a child that was waiting to be forwarded in the backup may have run, and a later one cannot', async (t) => {
  const { clock, store, child_store, client, run, begin, next } = await startWorkflowsAtLevel8(
    t,
    {},
    { stable_keys: true },
  );
  async function abortChild() {
    const child = await next('parts');
    await child.nack();
    return (await run(client.status.abort('parts', child.id, {}))).groups;
  }
  const parent = await begin();
  child_store.is_reachable = false;
  await parent.spawn('parts', 1);
  store.backUp()();
  // The requests of the lost master end first.
  await clock.advance(60_000);
  child_store.is_reachable = true;
  like(t, await abortChild(), [LOST]);
  await (await next()).spawn('more parts', 1);
  like(t, await abortChild(), [ABORTED]);
});

test('a queue without stable_keys marks nothing, and reports aborted', async (t) => {
  const { send, restore, abort, store } = await startOrders(t, { stable_keys: false });
  const id = await send();
  await restore();
  t.is(store.partition('orders').sparse, null);
  like(t, (await abort(id)).groups, [ABORTED]);
});

test('a workflow cleans up as far as its journal goes, and then becomes the dead letter', async (t) => {
  const { send, next, handle, restore, abort, statuses } = await startOrders(t);
  const id = await send();
  const order = handle(await next(), 'orders', 'throw');
  await order.step('charge');
  await order.wait('packed', 'signal');
  await restore();
  await abort(id);
  const cleaning = handle(await next(), 'orders', 'throw');
  t.true(cleaning.start?.abort_requested);
  await cleaning.fail('packed', { after: 'end', aborted: true });
  await cleaning.nack();
  like(t, await statuses(id), [LOST]);
});

test('a handler that was told of an abort before the backup may still have finished', async (t) => {
  const { begin, abort, restore, statuses } = await startOrders(t);
  const { id } = await begin();
  await abort(id);
  await restore();
  like(t, await statuses(id), [LOST]);
});

test('an ack ends a running message in spite of its abort, unless its lease has expired', async (t) => {
  const { send, next, restore, abort, statuses, clock, counts } = await startOrders(t);
  const ids = [await send(), await send()];
  await restore();
  const prompt = await next();
  const slow = await next();
  for (const id of ids) await abort(id);
  await prompt.ack();
  await clock.advance(2 * HOUR_MS);
  like(t, await slow.ack(), [{ reason: 'lease_lost' }]);
  like(t, await statuses(prompt.id), [{ details: { outcome: 'acknowledged' } }]);
  like(t, await statuses(slow.id), [LOST]);
  like(t, await counts(), [{ acknowledged: 1, dead: 1, discarded: 0 }]);
});

test('the abort of a dead letter from the backup replaces it, because it may have been redriven', async (t) => {
  const { begin, restore, abort, counts } = await startOrders(t);
  const order = await begin();
  await order.nack({ dead: true });
  await restore();
  like(t, (await abort(order.id)).groups, [LOST]);
  like(t, await counts(), [{ dead: 1 }]);
});

for (const history_ms of [0, 24 * HOUR_MS]) {
  test(`neither a redrive nor a replay runs the dead letter, with a history of ${history_ms} ms`, async (t) => {
    const world = await startOrders(t, { history_ms });
    const { send, restore, abort, restart, redrive, poll, statuses, counts, clock, client, run } = world;
    const id = await send();
    await restore();
    await abort(id);
    for (const _ of ['first', 'second']) {
      await clock.advance(HOUR_MS);
      restart();
      await redrive();
      await run(client.admin.replay('orders', 'default', 0));
      t.deepEqual(await poll(), []);
      like(t, await statuses(id), [LOST]);
      like(t, await counts(), [{ dead: 1 }]);
    }
  });
}

test('a redrive with new keys leaves the dead letter and its keys as they are, and so does a replay', async (t) => {
  const { send, restore, abort, client, run, poll, statuses, store } = await startOrders(t);
  const id = await send();
  await restore();
  await abort(id);
  await run(client.admin.redrive('orders', 'default', { all: true, new_keys: true }));
  await run(client.admin.replay('orders', 'default', 0, undefined, { new_keys: true }));
  t.deepEqual(await poll(), []);
  like(t, await statuses(id), [LOST]);
  t.is(renewalOf(store.partition('orders').group(1), 1), 0);
});

test('an earlier copy that comes back from the dead_letter_queue does not turn the dead letter into aborted', async (t) => {
  const world = await startOrders(t, { dead_letter_queue: 'parts' });
  const { begin, restore, abort, client, run, clock, statuses, counts } = world;
  const order = await begin();
  await order.nack({ dead: true });
  await clock.advance(5_000);
  await run(client.admin.replay('orders', 'default', 0));
  await restore();
  await abort(order.id);
  t.is(await run(client.status.returnDeadLetters(await run(client.catalog.getQueue('orders')), ['default'], {})), 1);
  await clock.advance(5_000);
  like(t, await statuses(order.id), [LOST]);
  like(t, await counts(), [{ ready: 0, dead: 1 }]);
});

const TO_PARTS = [{ queue: 'parts', message: message('part') }];
/** Each function makes a leased order send one message to "parts". */
const SENDS: Record<string, (world: Orders, order: Awaited<ReturnType<Orders['next']>>) => Promise<unknown>> = {
  child: (_world, order) => order.invoke('part'),
  'follow-up': ({ client, run }, { receipt }) => run(client.leases.ack('orders', [receipt], { sends: [TO_PARTS] })),
  'follow-up of continueAsNew': (_world, order) => order.continueAsNew({ sends: TO_PARTS }),
  'dead letter': (_world, order) => order.nack({ dead: true }),
};

for (const [name, sendPart] of Object.entries(SENDS)) {
  test(`the ${name} of a message from the backup may have run too, and that of a later message has not`, async (t) => {
    const world = await startOrders(t, { dead_letter_queue: 'parts' });
    const { send, restore, next, client, run } = world;
    await run(client.catalog.updateQueue('parts', { stable_keys: true }));
    await send();
    await restore();
    await send();
    const orders = [await next(), await next()];
    const statuses = [];
    for (const order of orders) {
      await sendPart(world, order);
      const part = await next('parts');
      await part.nack({ delay_ms: HOUR_MS });
      statuses.push(...(await run(client.status.abort('parts', part.id, {}))).groups);
    }
    like(t, statuses, [LOST, ABORTED]);
  });
}

test('a parent learns that its child was aborted, also if the child becomes the dead letter', async (t) => {
  const { send, restore, next, client, run, children } = await startOrders(t);
  await run(client.catalog.updateQueue('parts', { stable_keys: true }));
  await send();
  await restore();
  const order = await next();
  await order.invoke('part');
  await order.suspend({ pending: [{ name: 'part' }] });
  const part = await next('parts');
  await part.nack({ delay_ms: HOUR_MS });
  await run(client.status.abort('parts', part.id, {}));
  t.is((await next()).id, order.id);
  t.deepEqual(await children(order.id), ['0 aborted']);
});

test('the dead letter does not block its key under strict_order', async (t) => {
  const { send, restore, abort, next } = await startOrders(t, { strict_order: StrictOrder.ALWAYS });
  const first = await send({ key: 'ann' });
  const second = await send({ key: 'ann' });
  await restore();
  await abort(first);
  t.is((await next()).id, second);
});

test('an abort in one group leaves the message to the others, also while it is delayed', async (t) => {
  const { send, client, run, store, clock, abort, statuses, poll } = await startOrders(t);
  await run(client.catalog.putGroup('orders', 'mail', {}));
  const id = await send({ delay_ms: HOUR_MS });
  // A row of the outbox that is sent again has its whole delay again, although it may have run.
  store.partition('orders').useSparse().may_have_run.add(1);
  const waiting = { state: 'delayed', details: { outcome: '', abort_requested: true } };
  like(t, await abort(id, { group: 'default' }), { abort_applied: true, groups: [waiting, { state: 'delayed' }] });
  await clock.advance(2 * HOUR_MS);
  like(t, await statuses(id), [LOST, { state: 'ready' }]);
  t.is((await poll('orders', { group: 'mail' })).length, 1);
});

test('other dead letters move to the dead_letter_queue, and pass those with history_lost', async (t) => {
  const world = await startOrders(t, { dead_letter_queue: 'parts' });
  const { send, next, restore, abort, poll, clock, restart, statuses, counts, client, run, drop } = world;
  const cancelled = [await send(), await send(), await send()];
  await restore();
  const failed: string[] = [];
  for (const id of cancelled.toReversed()) {
    t.true((await abort(id)).abort_applied);
    failed.push(await send());
  }
  for (const _ of failed) {
    await (await next()).nack({ dead: true });
    await clock.advance(5_000);
    restart();
  }
  for (const id of cancelled) like(t, await statuses(id), [LOST]);
  const moved = await poll('parts');
  t.deepEqual(
    moved.map(({ origin }) => origin?.id),
    failed,
  );
  await run(
    client.leases.release(
      'parts',
      moved.map(({ receipt }) => receipt),
    ),
  );
  const queue = await run(client.catalog.getQueue('orders'));
  t.is(await run(client.status.returnDeadLetters(queue, ['default'], {})), 3);
  t.is(await run(client.status.returnDeadLetters(queue, ['default'], {})), 0);
  t.is(await drop(), 3);
  like(t, await counts(), [{ dead: 0, ready: 3 }]);
});

test('a later send does not replace a message that is such a dead letter in one group', async (t) => {
  const { send, client, run, restore, abort, statuses } = await startOrders(t);
  await run(client.catalog.putGroup('orders', 'mail', {}));
  const debounced = { dedup_id: 'cart-7', dedup_mode: 'replace' } as const;
  const id = await send(debounced);
  await restore();
  await abort(id, { group: 'default' });
  await send(debounced);
  like(t, await statuses(id), [LOST, { state: 'ready' }]);
});

test('a search of the dead letters by their error finds history_lost', async (t) => {
  const { send, next, restore, abort, client, run, counts } = await startOrders(t);
  const id = await send();
  await send();
  await restore();
  await abort(id);
  await (await next()).nack({ dead: true });
  const queue = await run(client.catalog.getQueue('orders'));
  t.is(await run(client.status.removeMatching('drop', queue, 'default', { reason: 'history_lost' })), 1);
  like(t, await counts(), [{ dead: 1, staying_dead: 0 }]);
});

test('the marks outlast a restart, and end with their messages', async (t) => {
  const world = await startOrders(t, { history_ms: 60_000 });
  const { send, next, restore, restart, abort, marked, clock, drop, client, run } = world;
  const aborted = await send();
  await send();
  await send();
  await restore();
  restart();
  t.is(marked(), 3);
  await abort(aborted);
  await (await next()).ack();
  await run(client.admin.purge('orders', 'default'));
  await clock.advance(HOUR_MS);
  t.is(marked(), 1);
  await drop();
  t.is(marked(), 0);
});
