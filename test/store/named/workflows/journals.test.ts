/** Steps, sleeps and signals, together with everything else that can happen to a message. */
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import {
  JOURNAL_ENTRIES_MAX,
  SIGNAL_VALUE_BYTES_MAX,
  UNREAD_SIGNALS_MAX,
} from '../../../../src/ts/protocol/queues/limits.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { like } from '../../../support/like.js';
import { KIB, MIB } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { HOUR_MS, SUSPENDED, startWorkflows, startWorkflowsAtLevel8 } from './fixture.js';

const OVER = { suspended: false, value: '' };
/** The largest value of a signal, and at level 4 of a step. */
const LARGEST = '1'.repeat(SIGNAL_VALUE_BYTES_MAX);

test('a step takes one commit, its first value wins, and the next delivery has it', async (t) => {
  const { begin, next, store, restart } = await startWorkflows(t, { groups: ['default', 'audit'] });
  const order = await begin();
  const before = store.log.chosen.length;
  t.deepEqual(
    [await order.record('charge', '"first"'), await order.record('charge', '"second"')],
    ['"first"', '"first"'],
  );
  t.is(store.log.chosen.length, before + 1);
  await order.record('nothing', '');
  await assertRefused(t, order.wait('charge', 'signal'), 'invalid_argument', /kind is "run"/);
  await order.nack();
  restart();
  t.deepEqual((await next()).journal, { charge: '"first"', nothing: '' });
  t.deepEqual((await next('orders', { group: 'audit' })).journal, {});
});

test('two steps of one name that are proposed together get the same value', async (t) => {
  const { begin, client, run } = await startWorkflows(t);
  const { receipt } = await begin();
  const values = ['1', '2'].map((value) => client.workflows.record('orders', { receipt, name: 'a', value }));
  like(t, await run(Promise.all(values)), [{ value: '1' }, { value: '1' }]);
});

test('a worker whose lease has ended records nothing', async (t) => {
  const { begin, next, clock } = await startWorkflows(t, { lease_ms: 1_000 });
  const stale = await begin();
  await clock.advance(2_000);
  await assertRefused(t, stale.record('a'), 'lease_lost');
  const current = await next();
  for (const call of [() => stale.record('a'), () => stale.wait('a', 'signal'), () => stale.spawn('a', 1)])
    await assertRefused(t, call(), 'lease_lost');
  t.is(await current.record('a', '2'), '2');
});

test('a new entry resets the attempts, and a repeated one does not', async (t) => {
  const { send, next, details } = await startWorkflows(t, { max_attempts: 2 });
  const id = await send();
  for (const name of ['a', 'b', 'c', 'c']) {
    const order = await next();
    await order.record(name);
    await order.nack();
  }
  like(t, await details(id), {
    outcome: 'dead_lettered',
    journal: { steps: [{ name: 'a' }, { name: 'b' }, { name: 'c' }] },
  });
});

test('a sleep frees its slot, blocks its key, uses no attempt, and keeps its first deadline', async (t) => {
  const { begin, send, next, poll, clock, details, restart } = await startWorkflows(t, {
    concurrency: 1,
    max_attempts: 1,
  });
  const order = await begin({ key: 'k' });
  await send({ key: 'k' });
  t.deepEqual(
    [await order.wait('nap', 'time', 10_000), await order.wait('nap', 'time', 10_000)],
    [SUSPENDED, SUSPENDED],
  );
  restart();
  like(t, await details(order.id), { waiting_for: 'sleep', journal: { steps: [], waiting_step: 'nap' } });
  await (await begin({ key: 'other' })).ack();
  t.deepEqual(await poll(), []);
  await send();
  await clock.advance(11_000);
  const woken = await next();
  t.deepEqual([woken.id, woken.attempt, woken.journal], [order.id, 1, {}]);
  t.deepEqual(await woken.wait('nap', 'time', HOUR_MS), OVER);
});

test('at level 4, a signal is kept until its wait, wakes only that wait, and is no step', async (t) => {
  const { send, next, poll, signal, details, store } = await startWorkflowsAtLevel8(t, {
    groups: ['default', 'audit'],
  });
  store.writeOldCommands(4);
  const id = await send({ delay_ms: 1_000 });
  t.deepEqual(
    [await signal(id, 'early', '1'), await signal(id, 'early', '2'), await signal(id, 'charge', '3')],
    [false, true, false],
  );
  const order = await next();
  t.deepEqual(order.journal, {});
  t.is(await order.record('charge', '4'), '4');
  t.deepEqual(await order.wait('early', 'signal'), { suspended: false, value: '1' });
  t.true(await signal(id, 'early', '5'));
  t.deepEqual(await order.wait('late', 'signal'), SUSPENDED);
  await signal(id, 'other');
  t.deepEqual(await poll(), []);
  like(t, await details(id), {
    waiting_for: 'signal',
    due_ms: 0,
    journal: { signals: [{ name: 'charge' }, { name: 'other' }] },
  });
  await signal(id, 'late', '6');
  for (const group of ['default', 'audit']) {
    const woken = await next('orders', { group });
    t.deepEqual(await woken.wait('late', 'signal'), { suspended: false, value: '6' });
    await woken.ack();
  }
  await assertRefused(t, signal(id, 'after'), 'message_finished');
  like(t, await details(id), { journal: { steps: [{ name: 'charge' }, { name: 'early' }, { name: 'late' }] } });
});

test('reschedule moves the deadline of a wait, and a signal after the deadline changes no branch', async (t) => {
  const { begin, next, signal, details, client, run } = await startWorkflows(t);
  const { id, wait } = await begin();
  await wait('approved', 'signal');
  t.is(await run(client.status.reschedule('orders', id, { delay_ms: HOUR_MS })), 1);
  like(t, await details(id), { waiting_for: 'signal' });
  await run(client.status.reschedule('orders', id, { delay_ms: 0 }));
  await signal(id, 'approved');
  t.deepEqual(await (await next()).wait('approved', 'signal'), OVER);
});

test('a signal does not end the backoff of a workflow that has failed since its wait', async (t) => {
  const { begin, next, poll, signal } = await startWorkflows(t);
  const { id, wait } = await begin();
  await wait('approved', 'signal', 1_000);
  await (await next()).nack({ delay_ms: HOUR_MS });
  await signal(id, 'approved');
  t.deepEqual(await poll(), []);
});

test('a suspension takes back the later messages of its key', async (t) => {
  const { send, poll, handle, signal } = await startWorkflows(t);
  const ids = [await send({ key: 'k' }), await send({ key: 'k' })];
  const [first, second] = (await poll('orders', { per_key: 2 })).map((each) => handle(each));
  await first?.wait('go', 'signal');
  like(t, await second?.ack(), [{ reason: 'lease_lost' }]);
  await signal(ids[0] ?? '', 'go');
  like(
    t,
    await poll('orders', { per_key: 2 }),
    ids.map((id) => ({ id, attempt: 1 })),
  );
});

for (const dead_letter_queue of ['', 'parts']) {
  test(`a redrive keeps the journal without history, if dead_letter_queue is "${dead_letter_queue}"`, async (t) => {
    const { begin, next, clock, client, run, restart, stateBytes } = await startWorkflows(
      t,
      { history_ms: 0, dead_letter_queue },
      { history_ms: 0 },
    );
    /** A journal is kept for a further hour after its dead letter is forwarded, and checked every ten minutes. */
    const outlastJournal = async () => {
      await clock.advance(10_000);
      if (!dead_letter_queue) return;
      clock.wall_offset_ms += 2 * HOUR_MS;
      await clock.advance(HOUR_MS / 5);
    };
    const order = await begin();
    await order.record('charge');
    await order.nack({ dead: true });
    await outlastJournal();
    restart();
    const queue = await run(client.catalog.getQueue('orders'));
    await run(
      dead_letter_queue
        ? client.status.returnDeadLetters(queue, ['default'], {})
        : client.admin.redrive('orders', 'default', { all: true }),
    );
    const again = await next();
    t.deepEqual(again.journal, { charge: '1' });
    await again.nack({ dead: true });
    await (dead_letter_queue
      ? (await next('parts')).ack()
      : run(client.admin.drop('orders', 'default', { all: true })));
    await outlastJournal();
    t.is(stateBytes(), 0);
  });
}

test('a replay clears the journals of what it repeats, and keeps those of messages that were waiting anyway', async (t) => {
  const { begin, send, poll, handle, signal, client, run, details, clock } = await startWorkflows(t);
  const redriven = await begin();
  await redriven.record('a');
  await redriven.nack({ dead: true });
  const since_ms = clock.wall_ms();
  const [finished, sleeping] = [await begin(), await begin()];
  for (const each of [finished, sleeping]) await each.record('a');
  await finished.ack();
  await sleeping.wait('nap', 'time', HOUR_MS);
  const signalled = await send();
  await signal(signalled, 'go');
  await run(client.admin.redrive('orders', 'default', { all: true }));
  await run(client.admin.replay('orders', 'default', since_ms));
  t.deepEqual(
    (await poll()).map((each) => [each.id, handle(each).steps.length]),
    [
      [finished.id, 0],
      [sleeping.id, 0],
      [signalled, 0],
      [redriven.id, 1],
    ],
  );
  like(t, await details(signalled), { journal: { signals: [{ name: 'go' }] } });
});

test('a signal waits until a long replay has cleared the old journal', async (t) => {
  const { begin, signal, client, run, details, store, clock } = await startWorkflows(t);
  for (let sent = 0; sent < 5; sent += 1) await run(sendAll(client, 'orders', ...Array(1_000).fill(message('a'))));
  await run(client.admin.purge('orders', 'default'));
  const order = await begin();
  await order.record('a');
  await order.ack();
  store.log.refuse('tick');
  await run(client.admin.replay('orders', 'default', 0));
  clock.after(500, () => store.log.refuse(null));
  await signal(order.id, 'go');
  await clock.advance(3_000);
  like(t, await details(order.id), { journal: { steps: [], signals: [{ name: 'go' }] } });
});

test('a workflow stays in the history from its last end, and then leaves no state', async (t) => {
  const { begin, next, clock, details, restart, stateBytes } = await startWorkflows(t, {
    history_ms: 20_000,
    groups: ['default', 'audit'],
  });
  const runs = [await begin(), await next('orders', { group: 'audit' })];
  for (const order of runs) {
    await order.record('a');
    await clock.advance(15_000);
    await order.ack();
  }
  restart();
  await clock.advance(15_000);
  like(t, await details(runs[0]?.id ?? ''), { outcome: 'acknowledged' });
  await clock.advance(15_000);
  await assertRefused(t, details(runs[0]?.id ?? ''), 'message_not_found');
  t.is(stateBytes(), 0);
});

test('a workflow that ends in one group at level 4 and in another at level 5 leaves no state', async (t) => {
  const settings = { history_ms: 20_000, groups: ['default', 'audit'] };
  const { begin, next, clock, store, stateBytes } = await startWorkflowsAtLevel8(t, settings);
  store.writeOldCommands(4);
  for (const order of [await begin(), await next('orders', { group: 'audit' })]) {
    await order.record('a');
    await clock.advance(1_000);
    await order.ack();
    await store.raiseLevel();
  }
  await clock.advance(60_000);
  t.is(stateBytes(), 0);
});

test('journals count against the size of the history, which drops the earliest end first', async (t) => {
  const { begin, cluster, clock, details } = await startWorkflows(t);
  const [long, plain] = [await begin(), await begin({ body: Buffer.alloc(60 * KIB) })];
  await plain.ack();
  await long.record('a', LARGEST);
  await long.ack();
  cluster.history_bytes_max = 100 * KIB;
  await clock.advance(10_000);
  await assertRefused(t, details(plain.id), 'message_not_found');
  like(t, await details(long.id), { outcome: 'acknowledged' });
  cluster.history_bytes_max = 10 * KIB;
  await clock.advance(10_000);
  await assertRefused(t, details(long.id), 'message_not_found');
});

test('a purge, a cancel and the deletion of a group leave no journals', async (t) => {
  const { begin, send, signal, client, run, clock, stateBytes } = await startWorkflows(t, { history_ms: 0 });
  for (const remove of [
    () => client.admin.purge('orders', 'default'),
    (ids: string[]) => Promise.all(ids.map((id) => client.admin.cancelMessage('orders', id))),
    () => client.catalog.deleteGroup('orders', 'default'),
  ]) {
    const [order, delayed] = [await begin(), await send({ delay_ms: HOUR_MS })];
    await order.wait('go', 'signal');
    await signal(delayed, 'go');
    await run<unknown>(remove([order.id, delayed]));
    await clock.advance(5_000);
    t.is(stateBytes(), 0);
  }
});

test('a workflow that sleeps for a month lets the log be truncated, and keeps its values', async (t) => {
  const { begin, next, poll, signal, client, run, clock, cluster, store, restart } = await startWorkflows(t);
  cluster.history_bytes_max = 0;
  const order = await begin();
  await order.record('charge', '7');
  await signal(order.id, 'go', '8');
  await order.wait('nap', 'time', 30 * 24 * HOUR_MS);
  for (let round = 0; round < 12; round += 1) {
    await run(sendAll(client, 'orders', { body: Buffer.alloc(MIB) }));
    await run(client.leases.ack('orders', receiptsOf(await poll())));
  }
  await clock.advance(20_000);
  restart();
  t.true(store.log_bytes < 3 * MIB);
  await run(client.status.reschedule('orders', order.id, { delay_ms: 0 }));
  const woken = await next();
  t.deepEqual([woken.journal, (await woken.wait('go', 'signal')).value], [{ charge: '7' }, '8']);
});

test('at level 4, the limits of journals and signals have errors that name them', async (t) => {
  const { begin, signal, poll, client, run, store } = await startWorkflowsAtLevel8(t);
  store.writeOldCommands(4);
  const large = [await begin(), await begin(), await begin()];
  for (const order of large) {
    for (let at = 0; at < 63; at += 1) await order.record(`${at}`, LARGEST);
    await assertRefused(t, order.record('last', LARGEST), 'workflow_limit', /4194304 bytes/);
  }
  await run(client.leases.release('orders', receiptsOf(large)));
  t.deepEqual([(await poll()).length, (await poll()).length], [2, 1], 'the journals count against the size of a reply');

  const order = await begin();
  for (let at = 0; at < UNREAD_SIGNALS_MAX; at += 1) await signal(order.id, `unread-${at}`);
  await assertRefused(t, signal(order.id, 'go'), 'workflow_limit', /100 unread signals/);
  await order.wait('go', 'signal');
  t.false(await signal(order.id, 'go'));

  const { receipt } = (await poll())[0] ?? order;
  const record = (at: number) => client.workflows.record('orders', { receipt, name: `${at}` });
  await run(Promise.all(Array.from({ length: JOURNAL_ENTRIES_MAX - 1 }, (_, at) => record(at))));
  const before = store.log.chosen_bytes;
  await assertRefused(t, run(record(-1)), 'workflow_limit', /10000 entries/);
  t.is(store.log.chosen_bytes, before);
});

test('without memory, steps and signals are refused, but a wait still ends', async (t) => {
  const { begin, next, signal, store } = await startWorkflows(t);
  const { id, wait } = await begin();
  await wait('nap', 'time', 1_000);
  const order = await next();
  store.memory_limits.state_bytes_max = 100;
  for (const call of [() => order.record('a'), () => order.spawn('a', 1), () => signal(id, 'a')])
    await assertRefused(t, call(), 'queue_full', /memory/);
  t.deepEqual(await order.wait('nap', 'time', 1_000), OVER);
});

test('workflows with small steps drain a full disk, which refuses large steps and children', async (t) => {
  const { next, client, run, store } = await startWorkflows(t);
  await run(sendAll(client, 'orders', ...Array(100).fill(message('a'))));
  store.reserve_bytes = 0;
  store.floors = { work: 0, carry: store.log.chosen_bytes + MIB };
  for (let left = 100; left > 0; left -= 1) {
    const order = await next();
    if (left === 1)
      for (const call of [() => order.record('a', LARGEST), () => order.spawn('a', 1)])
        await assertRefused(t, call(), 'store_full');
    await order.record('a', '1'.repeat(900));
    await order.ack();
  }
  t.is(store.partition('orders').group(1).ledger.open_count, 0);
});

test('a status leaves out journals once those of several groups have filled it', async (t) => {
  const { send, signal, client, run } = await startWorkflows(t, { groups: ['a', 'b', 'c'] });
  const id = await send();
  for (let at = 0; at < 32; at += 1) await signal(id, `${at}`, LARGEST);
  const { groups } = await run(client.status.find('orders', id));
  t.deepEqual(
    groups.map(({ details }) => details?.journal?.is_omitted),
    [false, false, true],
  );
});

test('at level 4, a signal counts for a message that still waits for it after an outage', async (t) => {
  const { begin, next, signal, clock, restart, store } = await startWorkflowsAtLevel8(t);
  store.writeOldCommands(4);
  const { id, wait } = await begin();
  await wait('go', 'signal', HOUR_MS);
  clock.wall_offset_ms += 2 * HOUR_MS;
  restart();
  await signal(id, 'go');
  t.deepEqual(await (await next()).wait('go', 'signal'), { suspended: false, value: '1' });
});

test('a message is not delivered without its journal if one instance leases and cancels it', async (t) => {
  const { begin, client, run, clock, store } = await startWorkflows(t);
  const order = await begin();
  await order.record('charge');
  await order.nack();
  const { log } = store;
  // The virtual log gives each command its own instance, but its base class joins those of one turn.
  const { propose } = Object.getPrototypeOf(Object.getPrototypeOf(log));
  const held: (() => void)[] = [];
  log.propose = (...args) => new Promise((resolve) => held.push(() => resolve(clock.hold(propose.apply(log, args)))));
  const receiving = client.receive('orders', {});
  await clock.advance(10);
  const cancelling = client.admin.cancelMessage('orders', order.id);
  await clock.advance(10);
  Reflect.deleteProperty(log, 'propose');
  for (const release of held) release();
  await run(cancelling);
  t.deepEqual([held.length, await run(receiving)], [2, []]);
});

test('a workflow keeps the time of its first delivery when its worker releases it', async (t) => {
  const { begin, next, client, run, clock } = await startWorkflows(t);
  const { record, receipt, first_received_at_ms } = await begin();
  await record('charge');
  await run(client.leases.release('orders', [receipt]));
  await clock.advance(1_000);
  like(t, await next(), { first_received_at_ms });
});

test('a client repeats a call whose handler was interrupted because its store stops', async (t) => {
  const { begin, children, store } = await startWorkflows(t);
  const { id } = await begin();
  const { handlers } = store.queues;
  const { ListChildren } = handlers;
  const failOnce = () => {
    Object.assign(handlers, { ListChildren });
    throw new PhxError('CLOSED', 'the queue client is closed');
  };
  Object.assign(handlers, { ListChildren: failOnce });
  t.deepEqual(await children(id), []);
});

test('a journal stays while its message is a dead letter of the dead-letter queue', async (t) => {
  const world = await startWorkflows(t, { history_ms: 0, dead_letter_queue: 'parts' }, { history_ms: 0 });
  const { begin, next, clock, client, run } = world;
  const order = await begin();
  await order.record('charge');
  await order.nack({ dead: true });
  await (await next('parts')).nack({ dead: true });
  clock.wall_offset_ms += 2 * HOUR_MS;
  await clock.advance(HOUR_MS / 5);
  await run(client.status.returnDeadLetters(await run(client.catalog.getQueue('orders')), ['default'], {}));
  t.deepEqual((await next()).journal, { charge: '1' });
});

test('a dead letter that is dropped or cancelled before it reaches the dead-letter queue leaves no journal', async (t) => {
  const world = await startWorkflows(t, { history_ms: 0, dead_letter_queue: 'parts' });
  const { begin, clock, client, run, child_store, stateBytes } = world;
  child_store.log.refuse('send');
  for (const remove of [
    () => client.admin.drop('orders', 'default', { all: true }),
    (id: string) => client.admin.cancelMessage('orders', id),
  ]) {
    const order = await begin();
    await order.record('charge');
    await order.nack({ dead: true });
    await run<unknown>(remove(order.id));
    await clock.advance(5_000);
    t.is(stateBytes(), 0);
  }
});

test('a journal counts as history only while no group needs its message', async (t) => {
  const { begin, next, client, run, store, clock } = await startWorkflows(t, { groups: ['default', 'audit'] });
  const order = await begin();
  await order.record('a', LARGEST);
  const audit = () => next('orders', { group: 'audit' });
  const replay = () => client.admin.replay('orders', 'audit', 0);
  for (const [is_history, act] of [
    [false, () => order.ack()],
    [true, async () => (await audit()).nack({ dead: true })],
    [false, () => run(client.admin.redrive('orders', 'audit', { all: true }))],
    [true, async () => (await audit()).ack()],
    [false, () => run(replay())],
    [true, () => run(client.admin.purge('orders', 'audit'))],
    [false, () => run(replay())],
    [true, () => run(client.catalog.deleteGroup('orders', 'audit'))],
  ] as const) {
    await act();
    await clock.advance(100);
    const bytes = workflowsOf(store.partition('orders'))?.journals.ended_bytes ?? 0;
    t.is(bytes > LARGEST.length, is_history, String(act));
  }
});

test('the journal of a dead letter is no history', async (t) => {
  const { begin, store } = await startWorkflows(t);
  const order = await begin();
  await order.record('a');
  await order.nack({ dead: true });
  t.is(workflowsOf(store.partition('orders'))?.journals.ended_bytes, 0);
});

test('a repeated signal gets its first answer after a restart and a move, and displaces no record of a change', async (t) => {
  const { send, client, run, clock, cluster, store, restart } = await startWorkflows(t);
  cluster.serve_topology = { catalog_store: 1, removed_stores: [] };
  const id = await send();
  const count = () => store.machine.features(0).changes.count;
  const before = count();
  const change = { id: 'go', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  const signal = async () =>
    (await run(client.workflows.signal('orders', id, { name: 'go', value: '1' }, { change }))).duplicate;
  t.false(await signal());
  t.is(count(), before);
  restart();
  t.false(await signal());
  await run(client.moves.start({ queue: 'orders', stores: [2] }));
  await clock.until('the move has ended', () => store.machine.features(0).catalog.moves.by_id.size === 0);
  restart();
  t.false(await signal());
});
