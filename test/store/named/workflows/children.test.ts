/** Spawns and joins, together with everything that can happen to a parent or a child. */
import test from 'ava';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { decode } from '../../../../src/ts/protocol/messages.js';
import { CHILD_DETAILS_BYTES_MAX, CHILDREN_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import { ResultNote } from '../../../../src/ts/protocol/queues/methods.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { AfterGapMachine } from '../../../../src/ts/store/host/backup/after_gap.js';
import { TwoCutMachine } from '../../../../src/ts/store/host/backup/two_cuts.js';
import { like } from '../../../support/like.js';
import { MIB } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { HOUR_MS, joined, SUSPENDED, startWorkflows, startWorkflowsAtLevel8 } from './fixture.js';

type World = Awaited<ReturnType<typeof startWorkflows>>;

/** Starts a parent that waits for its children, and returns its id. */
async function waitingParent(
  { begin }: World,
  ...spawn: [children: Parameters<Awaited<ReturnType<World['begin']>>['spawn']>[1], rest?: object]
) {
  const order = await begin();
  await order.spawn('parts', ...spawn);
  await order.wait('all', 'children');
  return order.id;
}

const join = async ({ next }: World) => (await next()).wait('all', 'children');

test('repeated and overlapping parts of a spawn store each child once', async (t) => {
  const { begin, next, poll, clock, restart } = await startWorkflows(t);
  const order = await begin();
  t.deepEqual(await order.wait('none', 'children'), joined(0, 0, 0));
  t.is(await order.spawn('parts', 3, { done: false }), 3);
  await assertRefused(t, order.spawn('parts', 1, { first_index: 4 }), 'invalid_argument', /the 3 messages/);
  await order.nack();
  restart();
  const again = await next();
  t.deepEqual(Object.keys(again.journal), ['none']);
  t.is(await again.spawn('parts', 2, { done: false }), 3);
  t.deepEqual([await again.spawn('parts', 3, { first_index: 2 }), await again.spawn('parts', 9)], [5, 5]);
  await clock.advance(2_000);
  const children = await poll('parts');
  t.deepEqual(
    children.map(({ body }) => Buffer.from(body).toString()),
    ['0', '1', '2', '3', '4'],
  );
  like(t, children, Array(5).fill({ keep_results: true, parent: { queue: 'orders', group: 'default', id: order.id } }));
});

test('a join counts one outcome of each child in one group, and then no state remains', async (t) => {
  const world = await startWorkflows(t, { history_ms: 0 }, { groups: ['default', 'audit'] });
  const { next, poll, client, run, clock, restart, children, stateBytes } = world;
  const id = await waitingParent(world, 6);
  await run(client.leases.ack('parts', receiptsOf(await poll('parts', { group: 'audit' }))));
  await (await next('parts')).ack('42');
  await (await next('parts')).ack();
  await (await next('parts')).nack({ dead: true, reason: 'broken' });
  const [aborted, cancelled, last] = [await next('parts'), await next('parts'), await next('parts')];
  await run(client.status.abort('parts', aborted.id, { reason: 'why' }));
  await aborted.nack();
  await run(client.admin.cancelMessage('parts', cancelled.id));
  await run(client.admin.redrive('parts', 'default', { all: true }));
  await (await next('parts')).ack('late');
  restart();
  await clock.advance(30_000);
  t.deepEqual(await poll(), []);
  like(t, await run(client.workflows.listChildren('orders', id, { unfinished: true })), {
    children: [{ index: 5, id: last.id }],
  });
  await run(client.admin.purge('parts', 'default'));
  const order = await next();
  t.deepEqual(await order.wait('all', 'children'), joined(6, 3, 3));
  t.deepEqual(await children(id), [
    '0 acknowledged 42',
    '2 acknowledged late',
    '3 aborted why',
    '4 purged',
    '5 purged',
  ]);
  like(t, await run(client.workflows.listChildren('orders', id, { from: 1, limit: 1 })), {
    children: [{ index: 2 }],
    next: 3,
  });
  await order.ack();
  await clock.advance(5_000);
  t.is(stateBytes(), 0);
});

test('a join that has timed out keeps its counts and its list', async (t) => {
  const world = await startWorkflows(t);
  const { begin, next, children, clock } = world;
  const order = await begin();
  await order.spawn('parts', 2);
  await order.wait('all', 'children', 5_000);
  const [slow, fast] = [await next('parts'), await next('parts')];
  await fast.ack('fast');
  const woken = await next();
  t.deepEqual(await woken.wait('all', 'children'), joined(2, 1, 0, true));
  await slow.ack('slow');
  await clock.advance(1_000);
  t.deepEqual(
    [await woken.wait('all', 'children'), await woken.wait('later', 'children')],
    [joined(2, 1, 0, true), joined(2, 2, 0)],
  );
  t.deepEqual(await children(order.id, { finished: 1 }), ['1 acknowledged fast']);
});

const REMOVALS: Record<string, [outcome: string, remove: (world: World) => Promise<unknown>]> = {
  'its queue is deleted and created again': [
    'lost',
    ({ client }) => client.catalog.deleteQueue('parts').then(() => client.catalog.createQueue('parts')),
  ],
  'its group is deleted': ['lost', ({ client }) => client.catalog.deleteGroup('parts', 'default')],
  'its queue is purged': ['purged', ({ client }) => client.admin.purge('parts', 'default')],
  'its tenant is purged': ['purged', ({ client }) => client.admin.purgeMatching('parts', 'default', { tenant: 't' })],
  'it expires': ['expired', ({ client }) => client.catalog.updateQueue('parts', { retention_ms: 1_000 })],
};

for (const [title, [outcome, remove]] of Object.entries(REMOVALS)) {
  test(`a ready or delayed child does not block a join if ${title}`, async (t) => {
    const world = await startWorkflows(t);
    const id = await waitingParent(
      world,
      [0, 5_000].map((delay_ms) => message('a', { delay_ms, tenant: 't' })),
    );
    await world.clock.advance(1_000);
    await world.run(remove(world));
    t.deepEqual(await join(world), joined(2, 0, 2));
    t.deepEqual(await world.children(id), [`0 ${outcome}`, `1 ${outcome}`]);
  });
}

test('a child is not lost while it waits for room or while its store is down, but it is once its send is dropped', async (t) => {
  const world = await startWorkflows(t, {}, { max_bytes: 1_024 });
  const { next, poll, client, run, clock, child_store, details } = world;
  const id = await waitingParent(world, Array(2).fill({ body: Buffer.alloc(800) }));
  const stored = await next('parts');
  for (const is_reachable of [false, true]) {
    child_store.is_reachable = is_reachable;
    await clock.advance(70_000);
    like(t, await details(id), { children: { total: 2, failed: 0 } });
  }
  t.deepEqual(await poll(), []);
  await run(client.waiting_sends.drop('orders', { all: true }));
  await clock.advance(2_000);
  await stored.ack();
  t.deepEqual(await join(world), joined(2, 1, 1));
  t.deepEqual(await world.children(id), ['1 lost']);
});

test('a notice outlasts the history, the truncation of the log and a restart', async (t) => {
  const world = await startWorkflows(t, {}, { history_ms: 0 });
  const { next, client, run, clock, cluster, store, child_store } = world;
  cluster.history_bytes_max = 0;
  const id = await waitingParent(world, 1);
  const child = await next('parts');
  store.log.refuse('other');
  await child.ack('kept');
  for (let left = 6; left > 0; left -= 1) await run(sendAll(client, 'parts', { body: Buffer.alloc(MIB) }));
  await run(client.admin.purge('parts', 'default'));
  await clock.advance(30_000);
  world.restart();
  t.true(child_store.log_bytes < MIB);
  store.log.refuse(null);
  t.deepEqual(await join(world), joined(1, 1, 0));
  t.deepEqual(await world.children(id), ['0 acknowledged kept']);
});

test('the children of a replayed or deleted parent keep running, and count for nobody', async (t) => {
  const world = await startWorkflowsAtLevel8(t);
  const { next, poll, client, run, clock, children, stateBytes } = world;
  const id = await waitingParent(world, 1);
  await run(client.admin.replay('orders', 'default', 0));
  const again = await next();
  await again.spawn('parts', 1);
  await again.wait('all', 'children');
  await (await next('parts')).ack('old');
  t.deepEqual([await poll(), await children(id)], [[], []]);
  await run(client.catalog.deleteQueue('orders'));
  await (await next('parts')).ack('new');
  await clock.advance(15_000);
  t.is(stateBytes(), 0);
});

test('an abort reaches the descendants in their group, also those that arrive after the parent has gone', async (t) => {
  const world = await startWorkflows(t, { history_ms: 0 }, { groups: ['default', 'audit'] });
  const { begin, next, poll, client, run, clock, details, child_store } = world;
  const order = await begin();
  await order.spawn('parts', 2);
  const [middle, running] = [await next('parts'), await next('parts')];
  await middle.spawn('leaves', [message('ready'), message('delayed', { delay_ms: HOUR_MS })]);
  await middle.wait('all', 'children');
  await waitingParent(world, [message('unrelated')]);
  await run(client.status.abort('orders', order.id, {}));
  await clock.advance(3_000);
  like(t, await details(running.id, 'parts'), { abort_requested: false }, 'the handler of the parent has not decided');
  child_store.log.refuse('send');
  await order.spawn('late', 1);
  t.deepEqual(await order.wait('all', 'children'), SUSPENDED);
  await clock.advance(3_000);
  child_store.log.refuse(null);
  await clock.advance(3_000);
  like(t, await details(running.id, 'parts'), { abort_requested: true });
  like(t, await details(middle.id, 'parts'), { outcome: 'aborted', children: { total: 2, failed: 2 } });
  t.deepEqual(
    (await poll('parts')).map(({ body }) => Buffer.from(body).toString()),
    ['unrelated'],
  );
  t.is((await poll('parts', { group: 'audit' })).length, 5);
});

test('a parent that fills its queue and its only slot finishes with children in that queue', async (t) => {
  const world = await startWorkflows(t, { concurrency: 1, max_bytes: 1_024 });
  const order = await world.begin({ body: Buffer.alloc(950) });
  await order.spawn('parts', 2, { queue: 'orders' });
  await order.wait('all', 'children');
  for (let left = 2; left > 0; left -= 1) await (await world.next()).ack();
  t.deepEqual(await join(world), joined(2, 2, 0));
});

test('a spawn refuses children that could never end, and no sender can name a parent', async (t) => {
  const { begin, next, client, run } = await startWorkflows(t);
  const order = await begin({ key: 'k' });
  const [keyed, own] = [[message('a', { key: 'k' })], { queue: 'orders' }];
  await assertRefused(t, order.spawn('a', keyed, own), 'invalid_argument', /wait for its parent/);
  await assertRefused(t, order.spawn('a', [message('a', { dedup_id: 'd' })]), 'invalid_argument', /dedup_id/);
  await assertRefused(t, order.spawn('a', 1, { group: 'none' }), 'group_not_found');
  await assertRefused(t, order.spawn('a', 1, { queue: 'none' }), 'queue_not_found');
  t.is(await order.spawn('a', keyed), 1);
  const child = await next('parts');
  await assertRefused(t, child.spawn('a', keyed, own), 'invalid_argument', /earlier ancestor/);
  t.is(await child.spawn('a', [message('a', { key: 'k', tenant: 'other' })], own), 1);
  const forged = { ...message('a'), parent: child.parent };
  await assertRefused(t, run(sendAll(client, 'parts', forged)), 'invalid_argument', /sets the parent/);
  const [refusal] = await run(
    client.leases.ack('orders', [order.receipt], { sends: [[{ queue: 'parts', message: forged }]] }),
  );
  await assertRefused(t, refusal, 'invalid_argument', /sets the parent/);
});

test('a spawn stops at the limits of waiting sends and of children, and results stop at theirs', async (t) => {
  const { begin, next, client, run, clock, store, child_store } = await startWorkflows(t);
  const order = await begin();
  await order.spawn('first', 2);
  const children = [await next('parts'), await next('parts')];
  child_store.log.refuse('send');
  for (let at = 0; at < 10; at += 1) await order.spawn(`${at}`, 1_000);
  await assertRefused(t, order.spawn('more', 1), 'queue_full', /queue "parts"/);
  // The soak reaches these two limits with real messages.
  const spawned = workflowsOf(store.partition('orders'))?.spawned;
  const parent = spawned?.parents.firstFrom(0);
  if (parent !== undefined)
    spawned?.save({ ...parent, total: CHILDREN_MAX, detail_bytes: CHILD_DETAILS_BYTES_MAX - 1 });
  await assertRefused(t, order.spawn('more', 1), 'workflow_limit', /1000000 children/);
  await run(client.leases.ack('parts', receiptsOf(children), { results: children.map(() => Buffer.from('1')) }));
  await clock.advance(100);
  const notes = [ResultNote.STORED, ResultNote.NO_SPACE].map((result_note) => ({ result_note }));
  like(t, (await run(client.workflows.listChildren('orders', order.id, {}))).children, notes);
});

test('a restore and a recovery keep the outcomes and signals that came after their last complete state', async (t) => {
  const world = await startWorkflows(t);
  const { log } = world.store;
  const id = await waitingParent(world, 2);
  const cut = log.appliedThrough(0);
  await (await world.next('parts')).ack('1');
  await world.signal(id, 'go');
  await world.clock.advance(100);
  for (const machine of [new TwoCutMachine(1, cut), new AfterGapMachine(1, cut, (counter) => counter + 2 ** 40)]) {
    for (let at = 1; at <= log.appliedThrough(0); at += 1)
      machine.apply(0, at, commandsIn(log.value(0, at) as Uint8Array));
    const [partition] = machine.features(0).partitions.values();
    const group = partition?.group(1);
    like(t, group && workflowsOf(group)?.parentOf(group, 1), { total: 2, acknowledged: 1, failed: 0 });
    t.is(
      workflowsOf(group)?.journals.rows.count,
      6,
      'the spawn, its counts, its use of indexes, the join, the result and the signal',
    );
    t.false(group?.unsettled.get(1)?.is_suspended, 'the signal has woken the parent');
  }
});

test('the children of an acknowledged parent keep running', async (t) => {
  const { begin, poll, clock } = await startWorkflows(t);
  const order = await begin();
  await order.spawn('parts', 1);
  await order.ack();
  await clock.advance(15_000);
  t.is((await poll('parts')).length, 1);
});

test('a send that a restore has repeated leaves the first copy as the child', async (t) => {
  const world = await startWorkflows(t);
  const { next, store, child_store, clock } = world;
  store.log.refuse('forwarded');
  const id = await waitingParent(world, 1);
  const first = await next('parts');
  // A restore makes a partition forget what its senders have forwarded.
  child_store.partition('parts').sources.clear();
  await (await next('parts')).ack('second');
  store.log.refuse(null);
  await clock.advance(1_000);
  await first.ack('first');
  t.deepEqual([await join(world), await world.children(id)], [joined(1, 1, 0), ['0 acknowledged first']]);
});

test('a child is not lost because one reply of the catalog lacks its queue', async (t) => {
  const world = await startWorkflows(t);
  const id = await waitingParent(world, 1);
  await world.next('parts');
  const misses = world.missLookups(1);
  await world.clock.advance(40_000);
  t.true(misses.left < 0);
  like(t, await world.details(id), { children: { failed: 0 } });
});

test('a child waits for a group that is still being created', async (t) => {
  const world = await startWorkflows(t);
  const { client, child_store, clock, run, next } = world;
  child_store.log.refuse('install');
  const creating = client.catalog.putGroup('parts', 'late');
  await clock.advance(100);
  await waitingParent(world, 1, { group: 'late' });
  await clock.advance(1_000);
  child_store.log.refuse(null);
  await run(creating);
  await (await next('parts', { group: 'late' })).ack();
  t.deepEqual(await join(world), joined(1, 1, 0));
});

test('a full disk counts the outcomes of children without their results', async (t) => {
  const world = await startWorkflows(t);
  const { store, client, run, next } = world;
  const id = await waitingParent(world, 1);
  store.reserve_bytes = 0;
  store.floors = { work: 0, carry: store.log.chosen_bytes + MIB };
  await (await next('parts')).ack('1');
  t.deepEqual(await join(world), joined(1, 1, 0));
  like(t, (await run(client.workflows.listChildren('orders', id, {}))).children, [
    { result_note: ResultNote.NO_SPACE },
  ]);
});

test('children that wait for a deleted queue are lost, and their sends are dropped', async (t) => {
  const world = await startWorkflows(t);
  world.child_store.log.refuse('send');
  await waitingParent(world, 5);
  await world.run(world.client.catalog.deleteQueue('parts'));
  t.deepEqual(await join(world), joined(5, 0, 5));
  t.is(waitingSendsOf(world.store.partition('orders')).count, 0);
});

test('a parent that may read the reason of a child learns that its last lease expired', async (t) => {
  const { begin, poll, clock, children } = await startWorkflows(t, {}, { max_attempts: 1, lease_ms: 1_000 });
  const order = await begin();
  for (const shares_details of [true, false]) await order.spawn(`${shares_details}`, 1, { shares_details });
  await clock.advance(500);
  await poll('parts');
  await clock.advance(3_000);
  t.deepEqual(await children(order.id), ['0 dead_lettered the lease expired', '1 dead_lettered']);
});

test('an abort does not make the master ask for the children of other parents', async (t) => {
  const world = await startWorkflows(t);
  await waitingParent(world, 50);
  const id = await waitingParent(world, 1);
  await world.clock.advance(500);
  const { handlers } = world.child_store.queues;
  const [check, asked] = [handlers.CheckChildren, [] as number[]];
  const CheckChildren: typeof check = (target, request, caller) => {
    asked.push(request.numbers.length);
    return check(target, request, caller);
  };
  Object.assign(handlers, { CheckChildren });
  await world.run(world.client.status.abort('orders', id, {}));
  await world.clock.advance(3_000);
  t.deepEqual(asked, [1]);
});

test('a restore keeps the result of a child whose parent was replayed between the cuts', async (t) => {
  const world = await startWorkflows(t);
  const { log } = world.store;
  await waitingParent(world, 1);
  const machine = new TwoCutMachine(1, log.appliedThrough(0));
  await world.run(world.client.admin.replay('orders', 'default', 0));
  await world.next();
  await (await world.next('parts')).ack('1');
  await world.clock.advance(100);
  for (let at = 1; at <= log.appliedThrough(0); at += 1)
    machine.apply(0, at, commandsIn(log.value(0, at) as Uint8Array));
  const [partition] = machine.features(0).partitions.values();
  t.is(
    workflowsOf(partition)?.journals.rows.count,
    5,
    'the spawn, its counts, its use of indexes, the join and the result',
  );
});

test("an outcome is not discarded because the catalog briefly lacks the parent's queue", async (t) => {
  const world = await startWorkflows(t);
  const id = await waitingParent(world, 1);
  const child = await world.next('parts');
  const misses = world.missLookups(3);
  await child.ack('7');
  t.deepEqual([await join(world), await world.children(id)], [joined(1, 1, 0), ['0 acknowledged 7']]);
  t.true(misses.left < 0);
});

for (const reason of ['queue_not_found', 'group_not_found'] as const) {
  test(`only a repeated part of a spawn is spared ${reason}`, async (t) => {
    const { begin, client, run, details } = await startWorkflows(t);
    const { id, spawn } = await begin();
    const repeatable = async () => [await spawn('a', 2), await spawn('b', 0), await spawn('c', 2, { done: false })];
    const counts = await repeatable();
    const { catalog } = client;
    await run(reason === 'queue_not_found' ? catalog.deleteQueue('parts') : catalog.deleteGroup('parts', 'default'));
    t.deepEqual(await repeatable(), counts);
    for (const call of [() => spawn('c', 1, { first_index: 2 }), () => spawn('d', 1), () => spawn('d', 0)])
      await assertRefused(t, call(), reason);
    like(t, await details(id), { children: { total: 4 } });
  });
}

test('a check of children asks a store that is down for only one of its partitions', async (t) => {
  const world = await startWorkflows(t, {}, { partitions: 4 });
  const { cluster, clock, client, run, child_store } = world;
  const id = await waitingParent(
    world,
    Array.from('abcdefghijkl', (key) => message('', { key })),
  );
  await clock.advance(500);
  child_store.is_reachable = false;
  const { call } = cluster.rpc;
  const asked = new Set<number | undefined>();
  cluster.rpc.call = (...request) => {
    if (request[2] === 'CheckChildren') asked.add(decode('CheckChildrenRequest', request[3]).target?.queue_id);
    return call(...request);
  };
  await run(client.status.abort('orders', id, {}));
  await clock.advance(30_000);
  t.is(asked.size, 1);
});

test('a child is refused the key of an ancestor after its end too, so that every run gets the same answer', async (t) => {
  const { begin, next } = await startWorkflows(t);
  const order = await begin({ key: 'k' });
  await order.spawn('a', 1);
  const child = await next('parts');
  await order.ack();
  const spawning = child.spawn('a', [message('a', { key: 'k' })], { queue: 'orders' });
  await assertRefused(t, spawning, 'invalid_argument', /earlier ancestor/);
});

test('a child is not lost while a restored catalog that lacks its queue waits for a store', async (t) => {
  const world = await startWorkflows(t, { stores: [2] });
  const { cluster, clock, client, run, store, next } = world;
  const silent = cluster.addStore(3);
  const restore = store.backUp();
  await run(client.catalog.createQueue('later', { stores: [2] }));
  const id = await waitingParent(world, 1, { queue: 'later' });
  await clock.advance(1_000);
  silent.is_reachable = false;
  restore();
  await clock.advance(40_000);
  silent.is_reachable = true;
  await clock.until('the catalog is reconciled', () => store.queues.reconciler.is_done);
  like(t, await world.details(id), { children: { failed: 0 } });
  await (await next('later')).ack();
  t.deepEqual(await join(world), joined(1, 1, 0));
});
