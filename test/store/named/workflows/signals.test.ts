/** The signals of feature level 5: queues of values, late signals, and groups that have no room. */
import test from 'ava';
import { SIGNAL_IDS_KEPT, UNREAD_SIGNALS_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import { ENTRY_PLACES } from '../../../../src/ts/store/features/workflows/state/journal_rows.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { like } from '../../../support/like.js';
import { assertRefused } from '../shared_store.js';
import { describe, HOUR_MS, startWorkflows, startWorkflowsAtLevel8 } from './fixture.js';

type World = Awaited<ReturnType<typeof startWorkflows>>;
type Handler = Awaited<ReturnType<World['begin']>>;

/** Resolves to the value of a wait for any signal, or to undefined if the message is suspended. */
async function read(handler: Handler, name: string, signals = ['turn'], timeout_ms?: number) {
  const [entry] = (await handler.suspend({ name, for: 'any_signal', signals, timeout_ms })).steps;
  return entry?.newer_value;
}

/** Sends values from 0 on, all at once. */
function sayMany({ client, run }: World, id: string, count: number, nameOf = (_at: number) => 'turn') {
  const say = (_: unknown, at: number) =>
    client.workflows.signal('orders', id, { name: nameOf(at), value: `${at}`, id: `${at}` });
  return run(Promise.all(Array.from({ length: count }, say)));
}

test('a wait for any signal takes the oldest unread value among its names', async (t) => {
  const { begin, say } = await startWorkflows(t);
  const order = await begin();
  for (const [value, name] of ['other', 'turn', 'stop', 'turn'].entries()) await say(order.id, name, value);
  t.is(await read(order, 'a', ['stop', 'turn']), '{"name":"turn","value":1}');
  t.is(await read(order, 'b', ['stop', 'turn']), '{"name":"stop","value":2}');
  t.is(await read(order, 'a', ['stop', 'turn']), '{"name":"turn","value":1}', 'a repetition reads nothing more');
  t.is(await read(order, 'c', ['stop', 'turn']), '{"name":"turn","value":3}');
});

test('a signal that comes after the deadline of a wait for any signal still counts', async (t) => {
  const { begin, next, say, clock } = await startWorkflows(t);
  const order = await begin();
  await read(order, 'month', ['cancel'], 100);
  await clock.advance(1_000);
  t.deepEqual(await say(order.id, 'cancel', 1), { duplicate: false, late: false });
  t.is(await read(await next(), 'month', ['cancel'], 100), '{"name":"cancel","value":1}');
});

test('an id counts for its name only', async (t) => {
  const { send, say } = await startWorkflows(t);
  const id = await send();
  await say(id, 'turn', 1);
  t.true((await say(id, 'turn', 1)).duplicate);
  t.false((await say(id, 'stop', 1)).duplicate);
});

test('a journal remembers the last 1,000 ids', async (t) => {
  const world = await startWorkflows(t, { groups: ['default'] });
  const order = await world.begin();
  // Late signals take no room.
  await order.wait('turn', 'signal', 0);
  await sayMany(world, order.id, SIGNAL_IDS_KEPT + 1);
  t.true((await world.say(order.id, 'turn', 1)).duplicate);
  t.false((await world.say(order.id, 'turn', 0)).duplicate);
  t.is((await world.details(order.id))?.journal?.signals.length, UNREAD_SIGNALS_MAX);
});

test('a signal is late once the wait of its name has passed its deadline, and no wait reads it', async (t) => {
  const { begin, next, say, details, clock } = await startWorkflows(t);
  const { id, wait } = await begin();
  await wait('cancel', 'signal', 100);
  await clock.advance(1_000);
  t.deepEqual(await say(id, 'cancel', 1), { duplicate: false, late: true });
  t.deepEqual(await say(id, 'cancel', 1), { duplicate: true, late: true });
  like(t, await details(id), { journal: { signals: [{ name: 'cancel', is_late: true }] } });
  const order = await next();
  t.is((await order.wait('cancel', 'signal', 100)).value, '');
  t.is(await read(order, 'any', ['cancel'], 0), '');
});

test('a signal is not late while some group can still read it', async (t) => {
  const { begin, say } = await startWorkflows(t, { groups: ['default', 'audit'] });
  const { id, wait } = await begin();
  await wait('cancel', 'signal', 0);
  t.false((await say(id, 'cancel', 1)).late);
});

test('a late signal stays late for a group that is redriven afterwards', async (t) => {
  const { begin, next, say, redrive } = await startWorkflowsAtLevel8(t, { groups: ['default', 'audit'] });
  const order = await begin();
  await order.nack({ dead: true });
  await (await next('orders', { group: 'audit' })).wait('cancel', 'signal', 0);
  await say(order.id, 'cancel', 1);
  await redrive();
  t.true((await say(order.id, 'cancel', 1)).late);
});

test('any signal wakes a waiting workflow, which waits again without an entry or an attempt', async (t) => {
  const { begin, next, signal, details } = await startWorkflows(t, { max_attempts: 1 });
  const { id, wait } = await begin();
  await wait('nap', 'time', HOUR_MS);
  const { due_ms } = (await details(id)) ?? {};
  for (const name of ['a', 'b']) {
    await signal(id, name);
    const woken = await next();
    like(t, woken, { attempt: 1, steps: [] });
    await woken.wait('nap', 'time', HOUR_MS);
  }
  like(t, await details(id), { waiting_for: 'sleep', due_ms });
});

test('a late signal does not wake a workflow that waits for something else', async (t) => {
  const { begin, say, details } = await startWorkflows(t);
  const { id, wait } = await begin();
  await wait('cancel', 'signal', 0);
  await wait('nap', 'time', HOUR_MS);
  t.true((await say(id, 'cancel', 1)).late);
  like(t, await details(id), { waiting_for: 'sleep' });
});

test('a full group refuses a signal, unless it is the first one that its wait takes', async (t) => {
  const world = await startWorkflows(t);
  const order = await world.begin();
  await read(order, 'a', ['stop']);
  await sayMany(world, order.id, UNREAD_SIGNALS_MAX);
  await assertRefused(t, world.say(order.id, 'turn', -1), 'workflow_limit', /100 unread signals/);
  t.false((await world.say(order.id, 'stop', 1)).duplicate);
  await assertRefused(t, world.say(order.id, 'stop', 2), 'workflow_limit');
});

/** Starts with a group "default" that is full, beside a group that has room for this many signals. */
async function startFull(t: Parameters<typeof startWorkflows>[0], room: number) {
  const world = await startWorkflows(t, { groups: ['default', 'audit'] });
  const order = await world.begin();
  const audit = await world.next('orders', { group: 'audit' });
  await sayMany(world, order.id, UNREAD_SIGNALS_MAX);
  for (let at = 0; at < room; at += 1) await read(audit, `${at}`);
  return { order, audit, ...world };
}

test('a full group misses a signal that another group takes, and only the wait that reaches the gap fails', async (t) => {
  const { order, say, details } = await startFull(t, 2);
  for (const value of [1, 2]) await say(order.id, 'stop', value);
  like(t, await details(order.id), { journal: { missed_signals: 2 } });
  t.is(await read(order, 'a', ['turn', 'stop']), '{"name":"turn","value":0}');
  await say(order.id, 'stop', 1);
  for (const _ of ['first', 'repeated']) await assertRefused(t, read(order, 'b', ['stop']), 'workflow_limit', /missed/);
  t.regex((await order.fail('b')).steps.map(describe).join(), /^failure b .*"workflow_limit"/);
  t.is(await read(order, 'c', ['stop'], 0), '');
});

test('the gaps of too many names become one, which stops every wait of the run', async (t) => {
  const { order, audit, next, say, stateBytes } = await startFull(t, 1);
  const miss = async (name: string): Promise<void> => {
    await say(order.id, name, 1);
    await read(audit, `read ${name}`, [name]);
  };
  for (let at = 0; at <= UNREAD_SIGNALS_MAX; at += 1) await miss(`name ${at}`);
  const before = stateBytes();
  await miss('further');
  t.is(stateBytes() - before, 4 * 64, 'two ids, and the signal and the entry of the other group');
  await assertRefused(t, read(order, 'a', ['further']), 'workflow_limit');
  await assertRefused(t, read(order, 'b', [`name ${UNREAD_SIGNALS_MAX}`]), 'workflow_limit');
  await order.continueAsNew();
  t.is(await read(await next(), 'a', ['further'], 0), '', 'the gap ends with the run that has learnt of it');
});

test('a signal is late if each group has either ended its wait or missed it', async (t) => {
  const { order, audit, client, run, details } = await startFull(t, 1);
  await audit.wait('cancel', 'signal', 0);
  const cancel = () => run(client.workflows.signal('orders', order.id, { name: 'cancel', value: '1' }));
  t.deepEqual(await cancel(), { duplicate: false, late: true });
  t.deepEqual(await cancel(), { duplicate: true, late: true });
  like(t, await details(order.id), { journal: { missed_signals: 1 } });
});

test('a late signal is not stored in a place that the journal needs for its entries', async (t) => {
  const { begin, say, store } = await startWorkflows(t);
  const order = await begin();
  await order.wait('approved', 'signal', 0);
  await say(order.id, 'approved', 1);
  const group = store.partition('orders').group(1);
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, 1);
  const [late] = (journal && journals?.entries.signalsOf(journal)) ?? [];
  if (journals === undefined || journal === undefined || late === undefined) throw new Error('no signal is stored');
  // This stands for the places that many redrives have used up.
  journals.entries.putSignal({ ...late, position: journals.entries.keyOf(journal, ENTRY_PLACES - 2) });
  await say(order.id, 'approved', 2);
  t.is(journals.entries.signalsOf(journal).length, 2);
});

test('the master logs an ack that leaves a signal unread', async (t) => {
  const { begin, signal, store, clock } = await startWorkflows(t);
  const [reader, other] = [await begin(), await begin()];
  for (const { id } of [reader, other]) await signal(id, 'approved');
  await reader.wait('approved', 'signal');
  for (const each of [reader, other]) await each.ack();
  await clock.advance(15_000);
  const lines = store.lines.filter((line) => line.includes('signals that no wait has read'));
  t.deepEqual(
    lines.map((line) => line.includes(other.id)),
    [true],
  );
});

/** Sends `address` to a message. */
function addressOf({ client, run }: World, id: string) {
  return (value: string, signal_id?: string) =>
    run(client.workflows.signal('orders', id, { name: 'address', value: JSON.stringify(value), id: signal_id }));
}

for (const signal_id of [undefined, 'request-1']) {
  const by = signal_id === undefined ? 'name' : 'id';
  test(`another value under one ${by} fails, and an equal one is a duplicate even after the end`, async (t) => {
    const world = await startWorkflows(t);
    const order = await world.begin();
    const send = addressOf(world, order.id);
    await send('1 Old Street', signal_id);
    await assertRefused(t, send('2 Old Street', signal_id), 'signal_conflict');
    t.is((await order.wait('address', 'signal')).value, '"1 Old Street"');
    await assertRefused(t, send('2 Old Street', signal_id), 'signal_conflict');
    await order.ack();
    t.true((await send('1 Old Street', signal_id)).duplicate);
    await assertRefused(t, send('2 Old Street', signal_id), 'signal_conflict');
  });

  test(`a signal whose members have another order is a repetition under its ${by}, also after a restart`, async (t) => {
    const world = await startWorkflows(t);
    const order = await world.begin();
    const send = (value: string, id: string | undefined) =>
      world.run(world.client.workflows.signal('orders', order.id, { name: 'paid', value, id }));
    await send('{"cents":5,"by":"ada"}', signal_id);
    await order.wait('paid', 'signal');
    world.store.checkpoint();
    world.store.restart();
    for (const id of [signal_id, undefined]) t.true((await send('{ "by": "ada", "cents": 5.0 }', id)).duplicate);
    await assertRefused(t, send('{"by":"ada","cents":6}', signal_id), 'signal_conflict');
  });

  test(`a signal from before the raise refuses another value under its ${by} only after it`, async (t) => {
    const world = await startWorkflowsAtLevel8(t);
    const send = addressOf(world, await world.send());
    await send('old', signal_id);
    t.true((await send('new', signal_id)).duplicate);
    await world.store.raiseLevel();
    await assertRefused(t, send('new', signal_id), 'signal_conflict');
    t.true((await send('old', signal_id)).duplicate);
  });
}

test('an id keeps its value through continueAsNew and a checkpoint', async (t) => {
  const world = await startWorkflows(t);
  const order = await world.begin();
  const send = addressOf(world, order.id);
  await send('old', 'a');
  await read(order, 'first', ['address']);
  await order.continueAsNew();
  world.store.checkpoint();
  world.store.restart();
  await assertRefused(t, send('new', 'a'), 'signal_conflict');
  t.true((await send('old', 'a')).duplicate);
});

test('a conflict in one group keeps a value from all groups, until that group has finished', async (t) => {
  const world = await startWorkflows(t, { groups: ['default', 'audit'] });
  const order = await world.begin();
  const send = addressOf(world, order.id);
  await send('old');
  await order.wait('address', 'signal');
  await order.continueAsNew();
  await assertRefused(t, send('new'), 'signal_conflict');
  await (await world.next('orders', { group: 'audit' })).ack();
  await send('new');
  t.is((await (await world.next()).wait('address', 'signal')).value, '"new"');
});

test('a late signal fails, but only from the raise on', async (t) => {
  const { begin, client, run, store } = await startWorkflowsAtLevel8(t);
  const { id, wait } = await begin();
  await wait('cancel', 'signal', 0);
  const cancel = () =>
    run(client.workflows.signal('orders', id, { name: 'cancel', value: '1' }, { fails_if_late: true }));
  t.true((await cancel()).late);
  await store.raiseLevel();
  await assertRefused(t, cancel(), 'message_finished', /is late/);
});
