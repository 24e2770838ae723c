/** A sender that waits until its signal is read. */

import test, { type ExecutionContext } from 'ava';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { StrictOrder } from '../../../../src/ts/protocol/queues/strict_order.js';
import { SIGNAL_READS_KEPT } from '../../../../src/ts/store/features/workflows/state/signal_reads.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { stateOfSignal } from '../../../../src/ts/store/features/workflows/state/watched_signals.js';
import { TwoCutMachine } from '../../../../src/ts/store/host/backup/two_cuts.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type { CallOptions } from '../../../../src/ts/store_client/queues/connection/connection.js';
import { levelFor, startWorkflows } from './fixture.js';

const WAIT_MS = 20_000;

async function start(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const flows = await startWorkflows(t, settings, {}, levelFor(settings));
  const { client, run, store } = flows;
  const hold = (ticket: string, wait_ms = WAIT_MS): Promise<string> =>
    client.signal_reads.wait('orders', ticket, wait_ms).then(
      ({ read }) => (read ? 'read' : 'pending'),
      ({ reason }) => reason,
    );
  return {
    ...flows,
    hold,
    ask: (ticket: string) => run(hold(ticket, 1_000)),
    watch: async (message: string, id?: string, options?: CallOptions, value = '1') =>
      (await run(client.signal_reads.send('orders', message, { name: 'go', value, id }, options))).ticket,
    /** Pushes all reads out of the ring. */
    fillRing() {
      const reads = workflowsOf(store.partition('orders'))?.signal_reads;
      for (let at = 0; at <= SIGNAL_READS_KEPT; at += 1) reads?.add(1_000_000, { name_hash: 1, id_hash: 0 });
    },
  };
}

const any = (name: string) => ({ name, for: 'any_signal', signals: ['go'] }) as const;

test('a held wait ends at the read of its own signal, and another at the ack', async (t) => {
  const { begin, watch, hold, clock } = await start(t);
  const order = await begin();
  const answers: string[] = [];
  for (const id of ['a', 'b']) void hold(await watch(order.id, id)).then((answer) => answers.push(`${id} ${answer}`));
  await clock.advance(100);
  await order.suspend(any('first'));
  await clock.advance(100);
  t.deepEqual(answers, ['a read']);
  await order.ack();
  await clock.advance(100);
  t.deepEqual(answers, ['a read', 'b message_finished']);
});

test('the answer outlasts the history, a restart and a move', async (t) => {
  const { begin, watch, ask, clock, restart, run, client, store } = await start(t, { history_ms: 0 });
  const order = await begin();
  const [read, unread] = [await watch(order.id, 'a'), await watch(order.id, 'b')];
  await order.suspend(any('first'));
  await order.ack();
  await clock.until('the journal is gone', () => workflowsOf(store.partition('orders'))?.journals.by_group.size === 0);
  restart();
  await run(client.moves.start({ queue: 'orders', stores: [2] }));
  await clock.until('the move has ended', () => store.machine.features(0).catalog.moves.by_id.size === 0);
  t.deepEqual([await ask(read), await ask(unread)], ['read', 'message_finished']);
});

test('a restore keeps a read, and a signal whose read came after the first cut is pending again', async (t) => {
  const { begin, watch, store } = await start(t);
  const [{ log }, order] = [store, await begin()];
  const tickets = [await watch(order.id, 'a')];
  await order.suspend(any('first'));
  const machine = new TwoCutMachine(1, log.appliedThrough(0));
  tickets.push(await watch(order.id, 'b'));
  await order.suspend(any('second'));
  for (let at = 1; at <= log.appliedThrough(0); at += 1)
    machine.apply(0, at, commandsIn(log.value(0, at) as Uint8Array));
  const [partition] = machine.features(0).partitions.values();
  const states = tickets.map((ticket) => {
    const [, name_hash = 0, id_hash = 0, reads = 0] = ticket.split('.').map(Number);
    return partition && stateOfSignal(partition, { id: 1, name_hash, id_hash, reads });
  });
  t.deepEqual(states, ['read', 'pending']);
});

test('a held wait continues at a new master', async (t) => {
  const { begin, watch, hold, clock, restart, run } = await start(t);
  const order = await begin();
  const held = hold(await watch(order.id));
  await clock.advance(100);
  restart();
  await order.wait('go', 'signal');
  await order.ack();
  t.is(await run(held), 'read');
});

test('a repeated request gets the read of its first attempt, and a new generation starts afresh', async (t) => {
  const { begin, next, watch, ask, clock } = await start(t);
  const order = await begin();
  const change = { id: 'one', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  await watch(order.id, undefined, { change });
  await order.wait('go', 'signal');
  t.is(await ask(await watch(order.id)), 'read', 'a duplicate');
  await order.continueAsNew();
  t.is(await ask(await watch(order.id, undefined, { change })), 'read');
  const later = await watch(order.id);
  await (await next()).continueAsNew();
  t.is(await ask(later), 'pending');
  await (await next()).wait('go', 'signal');
  t.is(await ask(later), 'read');
});

for (const level of [5, 6]) {
  test(`a duplicate waits for a first value that was sent at level ${level} without the option`, async (t) => {
    const { begin, say, watch, ask, store } = await start(t);
    store.writeOldCommands(level);
    const order = await begin();
    for (const value of [1, 2]) await say(order.id, 'go', value);
    await store.raiseLevel();
    const second = await watch(order.id, '2', {}, '2');
    await order.suspend(any('first'));
    t.is(await ask(second), 'pending');
    await order.suspend(any('second'));
    await order.continueAsNew();
    t.deepEqual([await ask(second), await ask(await watch(order.id, '1'))], ['read', 'read']);
  });
}

test('one group is enough to read a signal, and all must end to leave it unread', async (t) => {
  const { begin, next, watch, ask } = await start(t, { groups: ['default', 'audit'] });
  const [order, audit] = [await begin(), await next('orders', { group: 'audit' })];
  const [first, second] = [await watch(order.id, 'a'), await watch(order.id, 'b')];
  await order.suspend(any('first'));
  await order.ack();
  t.deepEqual([await ask(first), await ask(second)], ['read', 'pending']);
  await audit.ack();
  t.is(await ask(second), 'message_finished');
});

/** Sends a watched signal while the group "default" has a dead letter, so that only "audit" stores it. */
async function startWithOneCopy(t: ExecutionContext, id: string | undefined, settings: NewQueueSettings = {}) {
  const flows = await start(t, { groups: ['default', 'audit'], ...settings });
  const [order, audit] = [await flows.begin(), await flows.next('orders', { group: 'audit' })];
  await order.nack({ dead: true });
  return { ...flows, audit, ticket: await flows.watch(order.id, id) };
}

for (const [level, answer] of [
  [7, 'message_finished'],
  [8, 'read'],
] as const) {
  test(`at level ${level}, a sender gets ${answer} if only the copy from a plain repetition is read`, async (t) => {
    const { audit, ticket, redrive, next, say, hold, run, store } = await startWithOneCopy(t, '1');
    store.writeOldCommands(level);
    const held = hold(ticket);
    await redrive();
    const order = await next();
    await say(order.id, 'go', 1);
    t.deepEqual(await order.wait('go', 'signal'), { suspended: false, value: '1' });
    await audit.ack();
    t.is(await run(held), answer);
  });
}

test('a sender follows the copy that a dead letter keeps from a plain repetition', async (t) => {
  const { audit, ticket, redrive, next, say, ask } = await startWithOneCopy(t, '1', { stable_keys: true });
  await say(audit.id, 'go', 1);
  await audit.ack();
  t.is(await ask(ticket), 'signal_kept');
  await redrive();
  await (await next()).wait('go', 'signal');
  t.is(await ask(ticket), 'read');
});

for (const id of [undefined, '1']) {
  test(`a sender ${id ? 'with' : 'without'} an id ignores other values that a redriven group reads`, async (t) => {
    const { audit, ticket, redrive, next, signal, say, ask } = await startWithOneCopy(t, id, { stable_keys: false });
    await say(audit.id, 'go', 3);
    await redrive();
    const order = await next();
    await signal(order.id, 'go', '2');
    await say(order.id, 'go', 3);
    for (const name of ['first', 'second']) t.false((await order.suspend(any(name))).suspended);
    t.is(await ask(ticket), 'pending');
    await audit.ack();
    t.is(await ask(ticket), 'message_finished');
  });
}

test('a signal that a full group has missed does not count as read there', async (t) => {
  const { begin, next, say, watch, ask } = await start(t, { groups: ['default', 'audit'] });
  const order = await begin();
  for (let value = 0; value < 100; value += 1) await say(order.id, 'go', value);
  await (await next('orders', { group: 'audit' })).suspend(any('first'));
  t.is(await ask(await watch(order.id, 'last')), 'pending');
});

for (const settings of [{}, { strict_order: StrictOrder.ALWAYS }, { dead_letter_queue: 'parts' }]) {
  test(`a dead letter ends the wait with the settings ${JSON.stringify(settings)}`, async (t) => {
    const { begin, watch, hold, clock } = await start(t, settings);
    const order = await begin({ key: 'a' });
    const held = hold(await watch(order.id));
    await clock.advance(100);
    await order.nack({ dead: true });
    t.is(await Promise.race([held, clock.advance(1_000)]), 'signal_kept');
  });
}

test('a late signal is refused', async (t) => {
  const { begin, watch } = await start(t);
  const order = await begin();
  await order.wait('go', 'signal', 0);
  await t.throwsAsync(watch(order.id), { message: /is late/ });
});

test('a forgotten read is never reported as unread, and a held wait forgets nothing', async (t) => {
  const { begin, watch, ask, hold, run, clock, fillRing } = await start(t);
  const order = await begin();
  const [read, unread] = [await watch(order.id, 'a'), await watch(order.id, 'b')];
  await order.suspend(any('first'));
  const held = hold(unread);
  await clock.advance(100);
  fillRing();
  await order.ack();
  t.deepEqual([await run(held), await ask(read)], ['message_finished', 'message_not_found']);
});

test('the reads count as state, which is bounded and has the same size after a restart', async (t) => {
  const { begin, watch, store, restart, fillRing } = await start(t);
  const bytes = () => workflowsOf(store.partition('orders'))?.state_bytes ?? 0;
  await watch((await begin()).id, 'a');
  const before = bytes();
  fillRing();
  const full = bytes();
  t.true(full > before + SIGNAL_READS_KEPT);
  fillRing();
  restart();
  t.is(bytes(), full);
});
