/** The wait for idle queues and the skipping of waits, on two stores in virtual time. */
import test from 'ava';
import type { Change } from '../../../../src/ts/store_client/queues/admin/change.js';
import { like } from '../../../support/like.js';
import { message, sendAll } from '../fixture.js';
import { HOUR_MS, SUSPENDED, startWorkflows } from './fixture.js';

type Flows = Awaited<ReturnType<typeof startWorkflows>>;
type Handlers = Flows['store']['queues']['handlers'];

/** Resolves to the queue that has work with its reason, or to "idle". */
async function activity({ client, run }: Flows, covers = (_: string) => true, wait_ms = 0): Promise<string> {
  const busy = await run(client.testing.untilIdle({ covers, wait_ms }));
  return busy === undefined ? 'idle' : `${busy.queue}: ${busy.reason}`;
}

function skip({ client, run }: Flows, change?: Change): Promise<number> {
  return run(client.testing.skipWaits('orders', { change }));
}

function newChange({ cluster }: Flows): Change {
  const began_ms = cluster.clock.monotonic_ms();
  return { id: 'skip', began_ms, until_ms: began_ms + HOUR_MS, is_repeated: false };
}

/** Makes a store await `before` ahead of each call of a method. */
function intercept(store: Flows['store'], method: keyof Handlers, before: () => unknown): void {
  const { handlers } = store.queues;
  const handle = handlers[method];
  Object.assign(handlers, {
    async [method](...call: unknown[]) {
      await before();
      return Reflect.apply(handle, handlers, call);
    },
  });
}

/** Holds the calls of a method until the returned function is called. */
function hold(store: Flows['store'], method: keyof Handlers): () => void {
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  intercept(store, method, () => released);
  return release;
}

test('a queue has work while a message is ready or in flight, and is idle while it sleeps', async (t) => {
  const flows = await startWorkflows(t);
  t.is(await activity(flows), 'idle');
  await flows.send();
  t.is(await activity(flows), 'orders: group "default" has 1 message ready');
  t.is(await activity(flows, (name) => name !== 'orders'), 'idle');
  const order = await flows.next();
  t.is(await activity(flows, undefined, 500), 'orders: group "default" has 1 message in flight');
  await order.wait('nap', 'time', HOUR_MS);
  t.is(await activity(flows), 'idle');
});

test('a message behind a sleeping one of its key is no work', async (t) => {
  const flows = await startWorkflows(t);
  await (await flows.begin({ key: 'ada' })).wait('nap', 'time', HOUR_MS);
  await flows.send({ key: 'ada' });
  t.is(await activity(flows), 'idle');
});

test("a message that waits for its tenant's rate is work", async (t) => {
  const flows = await startWorkflows(t, { tenant_rate_per_s: 0.01 });
  await (await flows.begin({ tenant: 'shop' })).ack();
  await flows.send({ tenant: 'shop' });
  t.is(await activity(flows), 'orders: group "default" has 1 message ready');
});

test('a wait whose time is up is work before a tick has ended it', async (t) => {
  const flows = await startWorkflows(t);
  await (await flows.begin()).wait('nap', 'time', 200);
  flows.store.log.intercept = (operation) => (operation === 'tick' ? new Promise(() => undefined) : undefined);
  await flows.run(new Promise((resolve) => flows.clock.after(300, () => resolve(null))));
  t.is(await activity(flows), 'orders: a timer is due');
});

test('a child is work until it reaches its queue, and so is its outcome until it returns', async (t) => {
  const flows = await startWorkflows(t);
  const [releaseChild, releaseOutcome] = [hold(flows.child_store, 'Send'), hold(flows.store, 'ReportChildren')];
  const order = await flows.begin();
  await order.spawn('parts', 1);
  await order.wait('all', 'children');
  t.is(await activity(flows), 'orders: a message has yet to reach queue "parts"');
  releaseChild();
  await (await flows.next('parts')).ack();
  t.is(await activity(flows), 'parts: the outcome of a child has yet to reach queue "orders"');
  releaseOutcome();
});

test('a dead letter is work until it has reached its dead-letter queue, and again while it returns', async (t) => {
  const flows = await startWorkflows(t, { max_attempts: 1, dead_letter_queue: 'parts' });
  const onlyOrders = (name: string): boolean => name === 'orders';
  const release = hold(flows.child_store, 'Send');
  await (await flows.begin()).nack();
  t.is(await activity(flows), 'orders: a dead letter has yet to reach queue "parts"');
  release();
  t.is(await activity(flows, onlyOrders, 1_000), 'idle');

  hold(flows.store, 'Send');
  const orders = await flows.run(flows.client.catalog.getQueue('orders'));
  flows.client.status.returnDeadLetters(orders, ['default'], {}).catch(() => undefined);
  await flows.run(new Promise((resolve) => flows.clock.after(500, () => resolve(null))));
  t.is(await activity(flows), 'parts: a redriven message has yet to reach its queue');
});

test('the abort of a parent is work until it has reached the children', async (t) => {
  const flows = await startWorkflows(t);
  const order = await flows.begin();
  await order.spawn('parts', 1);
  await order.wait('all', 'children');
  const part = await flows.next('parts');
  await part.wait('nap', 'time', HOUR_MS);
  const release = hold(flows.child_store, 'CheckChildren');
  await flows.run(flows.client.status.abort('orders', order.id, {}));
  t.is(await activity(flows), 'orders: an abort has yet to reach the children of a workflow');
  release();
  t.is(await activity(flows, undefined, 500), 'idle');
  t.is((await flows.details(part.id, 'parts'))?.outcome, 'aborted');
});

test('a message that moves to a partition that has already answered is found', async (t) => {
  const flows = await startWorkflows(t);
  const { client } = flows;
  let moves = 2;
  // In each of two surveys, "parts" sends a message after "orders" has answered, and is idle when it answers itself.
  intercept(flows.child_store, 'GetActivity', async () => {
    if (moves-- <= 0) return;
    await sendAll(client, 'parts', message('part'));
    const [part] = await client.receive('parts');
    if (moves === 0) await sendAll(client, 'orders', message('order'));
    await client.leases.ack('parts', [part?.receipt ?? '']);
  });
  t.is(await activity(flows, undefined, 1_000), 'orders: group "default" has 1 message ready');
});

test('skipping ends a delay, a backoff, a postponement, a sleep and a timeout, but no endless wait', async (t) => {
  const flows = await startWorkflows(t);
  const [failed, postponed, sleeping, timed, endless] = [
    await flows.begin(),
    await flows.begin(),
    await flows.begin(),
    await flows.begin(),
    await flows.begin(),
  ];
  await failed.nack({ delay_ms: HOUR_MS });
  await flows.run(flows.client.leases.release('orders', [postponed.receipt], { delay_ms: HOUR_MS }));
  await sleeping.wait('nap', 'time', HOUR_MS);
  await timed.wait('approved', 'signal', HOUR_MS);
  await endless.wait('approved', 'signal');
  const delayed = await flows.send({ delay_ms: HOUR_MS });
  const aborted = await flows.send({ delay_ms: HOUR_MS });
  await flows.run(flows.client.status.abort('orders', aborted, {}));

  t.is(await skip(flows), 5);
  const woken = (await flows.poll()).map((each) => flows.handle(each));
  t.deepEqual(
    woken.map(({ id }) => id),
    [failed.id, postponed.id, sleeping.id, timed.id, delayed],
  );
  like(t, await woken[2]?.wait('nap', 'time', HOUR_MS), { suspended: false });
  like(t, await woken[3]?.wait('approved', 'signal', HOUR_MS), { suspended: false, value: '' });
});

test('skipped delays end in the order of their times, over several pages and commands', async (t) => {
  const flows = await startWorkflows(t);
  const messages = Array.from({ length: 600 }, (_, at) => message('order', { delay_ms: 2 * HOUR_MS - 1_000 * at }));
  const later = await flows.run(sendAll(flows.client, 'orders', ...messages));
  const earlier = await flows.run(
    sendAll(flows.client, 'orders', ...messages.map((each) => ({ ...each, delay_ms: HOUR_MS }))),
  );
  t.is(await skip(flows), 1_200);
  t.deepEqual(
    (await flows.poll()).map(({ id }) => id),
    [...earlier, ...later.toReversed()].slice(0, 1_000),
  );
});

test('skipping spares a wait that has begun since the listing', async (t) => {
  const flows = await startWorkflows(t);
  const order = await flows.begin();
  await order.wait('approved', 'signal', HOUR_MS);
  const { workflows } = flows.client;
  intercept(flows.store, 'SkipWaits', async () => {
    await workflows.signal('orders', order.id, { name: 'approved', value: '1' });
    const [{ receipt } = order] = await flows.client.receive('orders');
    await workflows.suspend('orders', { receipt, name: 'approved', for: 'signal' });
    await workflows.suspend('orders', { receipt, name: 'cool-off', for: 'time', timeout_ms: 2 * HOUR_MS });
  });
  t.is(await skip(flows), 0);
  t.is((await flows.details(order.id))?.waiting_for, 'sleep');
});

test('a repeated request gets the first count, and spares the next sleep', async (t) => {
  const flows = await startWorkflows(t);
  await (await flows.begin()).wait('first', 'time', HOUR_MS);
  const change = newChange(flows);
  t.is(await skip(flows, change), 1);
  const order = await flows.next();
  await order.wait('first', 'time', HOUR_MS);
  like(t, await order.wait('second', 'time', HOUR_MS), SUSPENDED);
  t.is(await skip(flows, { ...change, is_repeated: true }), 1);
  t.deepEqual(await flows.poll(), []);
});

test('a repeated request finishes one that has failed halfway', async (t) => {
  const flows = await startWorkflows(t);
  const messages = Array.from({ length: 300 }, () => message('order', { delay_ms: HOUR_MS }));
  await flows.run(sendAll(flows.client, 'orders', ...messages));
  const [change, interrupt] = [newChange(flows), new AbortController()];
  let calls = 0;
  intercept(flows.store, 'SkipWaits', () => {
    if (++calls !== 2) return undefined;
    interrupt.abort();
    return new Promise(() => undefined);
  });
  await t.throwsAsync(flows.run(flows.client.testing.skipWaits('orders', { change, signal: interrupt.signal })));
  t.is(await skip(flows, { ...change, is_repeated: true }), 300);
  t.is((await flows.poll()).length, 300);
});

test("skipping ends each of a workflow's backoffs, and leaves the endless wait beside them", async (t) => {
  const flows = await startWorkflows(t);
  const { workflows } = flows.client;
  const { receipt } = await flows.begin();
  const pending = [{ name: 'hotel' }, { name: 'car' }];
  for (const { name } of pending)
    await flows.run(
      workflows.fail('orders', { receipt, name, value: '{}', after: 'retry', attempt: 1, delay_ms: HOUR_MS }),
    );
  const wait = { name: 'paid', for: 'signal', pending } as const;
  await flows.run(workflows.suspend('orders', { receipt, ...wait }));
  t.is(await skip(flows), 2);
  const reply = await flows.run(workflows.suspend('orders', { receipt: (await flows.next()).receipt, ...wait }));
  t.deepEqual(reply.due, [0, 1]);
  t.deepEqual(reply.steps, []);
});

test('skipping ends the sleep of a workflow that a signal has woken, and counts it once', async (t) => {
  const flows = await startWorkflows(t);
  const order = await flows.begin();
  await order.wait('nap', 'time', HOUR_MS);
  await flows.signal(order.id, 'unrelated');
  t.is(await skip(flows), 1);
  t.is(await skip(flows), 0);
  like(t, await (await flows.next()).wait('nap', 'time', HOUR_MS), { suspended: false });
});

test('skipping does not count a delayed message that one group has aborted and the other has purged', async (t) => {
  const flows = await startWorkflows(t, { groups: ['default', 'audit'] });
  const id = await flows.send({ delay_ms: HOUR_MS });
  await flows.run(flows.client.status.abort('orders', id, { group: 'default' }));
  await flows.run(flows.client.admin.purge('orders', 'audit'));
  t.is(await skip(flows), 0);
});
