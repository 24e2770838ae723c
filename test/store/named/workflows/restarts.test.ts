/** Workflows that continue as new, and redrives from a step. */
import test from 'ava';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { like } from '../../../support/like.js';
import { message, sendAll } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { joined, startWorkflows, startWorkflowsAtLevel8 } from './fixture.js';
import { assertSteadyState, TURN } from './restarts_setup.js';

test('a workflow continues as new once, with one value and with its sends', async (t) => {
  const { begin, next, poll, clock, restart } = await startWorkflows(t, { max_attempts: 1 });
  const order = await begin();
  await order.step('bill');
  const continuation = { value: '2', sends: [{ queue: 'parts', message: message('invoice') }] };
  await order.continueAsNew(continuation);
  restart();
  const second = await next();
  await order.continueAsNew(continuation);
  like(t, second, { attempt: 1, entries: ['start 2'], start: { generation: 1 } });
  t.is((await second.step('bill', '2')).value, '2');
  await clock.advance(500);
  t.is((await poll('parts')).length, 1);
});

test('a worker that does not know the generation cannot write to a workflow that has continued', async (t) => {
  const { begin, next, client, run } = await startWorkflows(t);
  await (await begin()).continueAsNew();
  const { receipt } = await next();
  await assertRefused(
    t,
    run(client.workflows.record('orders', { receipt, name: 'a' })),
    'invalid_argument',
    /generation/,
  );
});

test('the next run has the unread signals and all ids, but takes a new first value of a name', async (t) => {
  const { begin, next, say, signal } = await startWorkflows(t);
  const order = await begin();
  for (const value of [1, 2]) await say(order.id, 'said', value);
  await signal(order.id, 'go');
  await order.suspend(TURN);
  await order.wait('go', 'signal');
  await order.continueAsNew();
  t.true((await say(order.id, 'said', 1)).duplicate);
  t.false(await signal(order.id, 'go'));
  like(t, (await (await next()).suspend(TURN)).steps, [{ newer_value: '{"name":"said","value":2}' }]);
});

test('the children of an earlier run are not counted', async (t) => {
  const { begin, next, children, clock } = await startWorkflows(t);
  const order = await begin();
  await order.spawn('parts', 2);
  await (await next('parts')).ack('old');
  await clock.advance(500);
  await order.continueAsNew();
  const second = await next();
  await second.spawn('parts', 1);
  await (await next('parts')).ack('old');
  await clock.advance(500);
  t.deepEqual(await second.wait('join', 'children', 0), joined(1, 0, 0, true));
  t.deepEqual(await children(order.id), []);
});

test('turn 20 of a conversation has no more state than turn 2', (t) => assertSteadyState(t, 2, 20));

for (const dead_letter_queue of ['', 'parts']) {
  test(`a redrive from a step removes it and the later ones, if dead_letter_queue is "${dead_letter_queue}"`, async (t) => {
    const { begin, next, redrive, client, run, store, clock, restart } = await startWorkflows(t, { dead_letter_queue });
    const order = await begin();
    for (const name of ['flight', 'hotel', 'car']) await order.step(name);
    await order.nack({ dead: true });
    if (dead_letter_queue === '') await redrive('hotel');
    else {
      await clock.advance(500);
      const queue = await run(client.catalog.getQueue('orders'));
      // The step must outlast a restart of the store that holds the message meanwhile.
      store.log.refuse('send');
      await run(client.status.returnDeadLetters(queue, ['default'], { from_step: 'hotel' }, { timeout_ms: 300 })).catch(
        () => 0,
      );
      restart();
      store.log.refuse(null);
    }
    const again = await next();
    like(t, again, { entries: ['start', 'run flight 1'], start: { generation: 1 } });
    t.is((await again.step('hotel')).rank, 2);
  });
}

for (const level of [4, 5]) {
  test(`a redrive makes the signal unread that a removed wait has read at level ${level}`, async (t) => {
    const { begin, next, signal, redrive, store } = await startWorkflowsAtLevel8(t);
    store.writeOldCommands(level);
    const order = await begin();
    await order.step('a');
    await signal(order.id, 'approved', '7');
    await order.wait('approved', 'signal');
    await order.nack({ dead: true });
    await store.raiseLevel();
    await redrive('a');
    t.deepEqual(await (await next()).wait('approved', 'signal'), { suspended: false, value: '7' });
  });
}

test('a wait before the step of a redrive keeps its signal', async (t) => {
  const { begin, next, say, redrive } = await startWorkflows(t);
  const order = await begin();
  await say(order.id, 'said', 1);
  await order.suspend(TURN);
  await order.step('answer');
  await order.nack({ dead: true });
  await redrive('answer');
  t.deepEqual((await next()).entries, ['start', 'any_signal turn {"name":"said","value":1}']);
});

test('a wait that a redrive has removed takes a new signal, although an earlier one was late', async (t) => {
  const { begin, next, signal, redrive } = await startWorkflows(t);
  const order = await begin();
  await order.wait('approved', 'signal', 0);
  await signal(order.id, 'approved', '1');
  await order.nack({ dead: true });
  await redrive('approved');
  await signal(order.id, 'approved', '2');
  t.is((await (await next()).wait('approved', 'signal')).value, '2');
});

test('a removed spawn sends new children with the same indexes, and its old ones are not counted', async (t) => {
  const { begin, next, redrive, children, clock } = await startWorkflows(t);
  const order = await begin();
  await order.spawn('kept', 1);
  await order.spawn('again', 3);
  const [kept, failed, done, running] = [
    await next('parts'),
    await next('parts'),
    await next('parts'),
    await next('parts'),
  ];
  await failed.nack({ dead: true });
  await done.ack('old');
  await clock.advance(500);
  await order.nack({ dead: true });
  await redrive('again');
  await running.ack('old');
  const second = await next();
  await second.spawn('again', 1);
  await kept.ack('kept');
  await (await next('parts')).ack('new');
  await clock.advance(500);
  t.deepEqual(await second.wait('join', 'children'), joined(2, 2, 0));
  t.deepEqual(await children(order.id), ['0 acknowledged kept', '1 acknowledged new']);
});

for (const leaves of ['continues as new', 'loses its journal']) {
  test(`a parent that ${leaves} is remembered until its kept child has ended, and no longer`, async (t) => {
    const { begin, next, redrive, clock, cluster, store } = await startWorkflowsAtLevel8(t);
    // From level 7, a parent does not run beside the children of a removed spawn.
    store.writeOldCommands(6);
    const order = await begin();
    await order.spawn('kept', 1);
    await order.spawn('again', 2);
    const [kept, early, late] = [await next('parts'), await next('parts'), await next('parts')];
    const end = (child: typeof kept) => child.ack().then(() => clock.advance(500));
    const workflows = workflowsOf(store.partition('orders'));
    await order.nack({ dead: true });
    await redrive('again');
    await end(early);
    const second = await next();
    if (leaves === 'continues as new') await second.continueAsNew();
    else {
      cluster.history_bytes_max = 0;
      await second.ack();
      await clock.advance(5_000);
      t.is(workflows?.journals.by_group.size, 0);
    }
    await end(late);
    t.is(workflows?.spawned.parents.count, 1, 'only this row can pass an abort on to the kept child');
    await end(kept);
    t.is(workflows?.spawned.parents.count, 0);
  });
}

test('a join lists a kept child that has ended after the children of a removed spawn', async (t) => {
  const { begin, next, redrive, children, clock } = await startWorkflows(t);
  const order = await begin();
  await order.spawn('kept', 1);
  await order.spawn('again', 2);
  const [kept, failed, done] = [await next('parts'), await next('parts'), await next('parts')];
  for (const end of [() => failed.nack({ dead: true }), () => done.ack('old'), () => kept.ack('kept')])
    await end().then(() => clock.advance(500));
  await order.nack({ dead: true });
  await redrive('again');
  const second = await next();
  await second.spawn('again', 1);
  await (await next('parts')).ack('new');
  await clock.advance(500);
  t.deepEqual(await second.wait('join', 'children'), joined(2, 2, 0));
  t.deepEqual(await children(order.id, { finished: 2 }), ['0 acknowledged kept', '1 acknowledged new']);
});

test('a redrive from an invoke keeps the result of one that began later and ended earlier', async (t) => {
  const { begin, next, redrive, clock } = await startWorkflows(t);
  const order = await begin();
  for (const name of ['a', 'b']) await order.invoke(name);
  const [a, b] = [await next('parts'), await next('parts')];
  for (const end of [() => b.ack('b'), () => a.nack({ dead: true })]) await end().then(() => clock.advance(500));
  await order.suspend({ pending: [{ name: 'a' }, { name: 'b' }] });
  await order.nack({ dead: true });
  await redrive('a');
  const second = await next();
  await second.invoke('a');
  await (await next('parts')).ack('a');
  await clock.advance(500);
  await second.suspend({ pending: [{ name: 'a' }] });
  await second.nack();
  t.deepEqual((await next()).entries, ['start', 'invoke b acknowledged b', 'invoke a acknowledged a']);
});

test('a redrive that runs out of steps removes the entries before the next signal or lease', async (t) => {
  const { begin, poll, signal, redrive, client, run, store } = await startWorkflows(t);
  await run(sendAll(client, 'orders', ...Array(998).fill(message('a'))));
  const others = (await poll()).map(({ receipt }) => receipt);
  await run(client.leases.nack('orders', others, { dead: true }));
  const orders = [await begin(), await begin()];
  for (const order of orders) await order.wait('approved', 'signal', 0).then(() => order.nack({ dead: true }));
  await redrive('approved');
  const group = store.partition('orders').group(1);
  t.is([...(workflowsOf(group)?.journals.by_group.get(1)?.range(0) ?? [])].at(-1)?.entries, 1, 'the work is put off');
  t.false((await run(client.workflows.signal('orders', orders[0]?.id ?? '', { name: 'approved', value: '1' }))).late);
  await signal(orders[0]?.id ?? '', 'other');
  like(t, (await poll()).at(-1), { id: orders[1]?.id, steps: [{ generation: 1 }] });
});

test('an abort counts although a redrive has put off taking back an earlier one', async (t) => {
  const { begin, handle, poll, redrive, client, run } = await startWorkflows(t);
  await run(sendAll(client, 'orders', ...Array(999).fill(message('a'))));
  const others = (await poll()).map(({ receipt }) => receipt);
  await run(client.leases.nack('orders', others, { dead: true }));
  const order = handle(await begin(), 'orders', 'throw');
  const abort = () => run(client.status.abort('orders', order.id, {}));
  await abort();
  await order.fail('paid', { aborted: true });
  await order.nack({ dead: true });
  await redrive('paid');
  await abort();
  like(t, (await poll()).at(-1), { id: order.id, steps: [{ generation: 1, abort_requested: true }] });
});

test('a child shares its stable id only with the same child in a replay', async (t) => {
  const { begin, next, poll, run, client, redrive } = await startWorkflows(t);
  const sendChildren = async (order: Awaited<ReturnType<typeof next>>, ...bodies: string[]) => {
    await order.invoke('pay');
    await order.spawn(
      'payouts',
      bodies.map((body) => message(body)),
    );
    const ids: unknown[] = [];
    for (let count = 0; count <= bodies.length; count += 1) {
      const child = await next('parts');
      ids.push(child.parent?.stable_id);
      await child.ack();
    }
    return ids;
  };
  const first = await sendChildren(await begin(), 'ada', 'ada', 'bob');
  t.is(new Set(first).size, 4);
  await run(client.admin.replay('orders', 'default', 0));
  const replayed = await next();
  const second = await sendChildren(replayed, 'ada', 'ada', 'cy');
  t.deepEqual(
    second.map((id) => first.indexOf(id)),
    [0, 1, 2, -1],
  );
  await replayed.continueAsNew();
  const continued = await next();
  const third = await sendChildren(continued, 'ada');
  await continued.nack({ dead: true });
  await redrive('pay');
  const fourth = await sendChildren(await next());
  t.is(new Set([...first, ...third, ...fourth]).size, 7);
  t.deepEqual(await poll('parts'), []);
});

test('a child that a replay sends to another queue has another stable id', async (t) => {
  const { begin, next, run, client } = await startWorkflowsAtLevel8(t);
  await (await begin()).invoke('pay');
  const first = await next('parts');
  await run(client.admin.replay('orders', 'default', 0));
  await (await next()).invoke('pay', { queue: 'orders' });
  const second = await next();
  t.truthy(second.parent?.stable_id);
  t.not(second.parent?.stable_id, first.parent?.stable_id);
});

test('the repeats of a step outlast a replay and a checkpoint', async (t) => {
  const { begin, next, run, client, redrive, restart } = await startWorkflows(t);
  const order = await begin();
  await order.step('quote');
  await order.nack({ dead: true });
  await redrive('quote');
  await next();
  await run(client.admin.replay('orders', 'default', 0));
  const replayed = await next();
  restart();
  await replayed.nack();
  like(t, (await next()).start, { generation: 0, repeats: [{ count: 1 }] });
});
