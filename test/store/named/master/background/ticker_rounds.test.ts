/** The ticker's one timer, and the ticks that a sweep adds, repeats or leaves out. */
import test from 'ava';
import { PhxError } from '../../../../../src/ts/errors.js';
import { historyBytes } from '../../../../../src/ts/store/features/history/state/history.js';
import { targetOf } from '../../../../../src/ts/store/host/context.js';
import { Ticker } from '../../../../../src/ts/store/host/upkeep/ticker.js';
import { KIB, startVirtual, type VirtualStore } from '../../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../../fixture.js';
import { definitionOf } from '../../schedules/fixture.js';
import { assertRefused } from '../../shared_store.js';
import { HOUR_MS, startWorkflowsAtLevel8 } from '../../workflows/fixture.js';
import { startMaster } from '../fixture.js';
import { SWEEP_MS, watchTimers } from './fixture.js';

const delayed = (delay_ms: number) => message('delayed', { delay_ms });

/** Makes the next tick end without an effect, like one whose Paxos instance has no steps left. */
function exhaustNextTick({ queues: { context } }: VirtualStore): void {
  const apply = context.apply.bind(context);
  const skipTick: typeof apply = (target, operation, fields, change) => {
    if (operation !== 'tick') return apply(target, operation, fields, change);
    context.apply = apply;
    return Promise.resolve(new Map()) as never;
  };
  context.apply = skipTick;
}

test('a Paxos group has one timer, however its next deadline changes', async (t) => {
  const { clock, send } = await startMaster(t);
  const timers = watchTimers(clock);
  for (const delay_ms of [500, 300, 700]) await send(delayed(delay_ms));
  t.is(timers.size, 1);
});

test('a deadline that a later sweep can find gets no timer', async (t) => {
  const { clock, send } = await startMaster(t);
  const timers = watchTimers(clock);
  await send(delayed(HOUR_MS));
  t.is(timers.size, 0);
});

test("the later deadline of one queue does not postpone another queue's", async (t) => {
  const { clock, store, client, run, send } = await startMaster(t);
  await run(client.catalog.createQueue('other'));
  await send(delayed(100));
  await run(sendAll(client, 'other', delayed(500)));
  await clock.advance(150);
  t.is(store.partition('jobs').delayed.table.count, 0);
});

test('a stopped store keeps no timer for a deadline, and sets none', async (t) => {
  const { clock, store, send } = await startMaster(t);
  const timers = watchTimers(clock);
  await send(delayed(500));
  store.queues.stop();
  t.is(timers.size, 0);
  new Ticker(store.queues.context).changed(0, store.partition('jobs'));
  t.is(timers.size, 0);
});

test('a partition that is frozen during its tick does not hold up the timers of other queues', async (t) => {
  const { clock, store, client, target, run, send } = await startMaster(t);
  await run(client.catalog.createQueue('other'));
  await send(delayed(100));
  await run(sendAll(client, 'other', delayed(150)));
  store.log.intercept = (operation) => {
    store.log.refuse(null);
    return operation === 'tick' && store.queues.context.apply(target, 'move', { step: 'freeze', epoch: 1 });
  };
  await clock.advance(200);
  t.is(store.partition('other').delayed.table.count, 0);
});

test('a round whose tick is refused waits for its other ticks before the next round starts', async (t) => {
  const { clock, store, client, run, send } = await startMaster(t);
  await run(client.catalog.createQueue('other'));
  await send(delayed(1_000));
  await run(sendAll(client, 'other', delayed(1_000)));
  const held: (() => void)[] = [];
  let ticks = 0;
  store.log.intercept = (operation) => {
    if (operation !== 'tick') return undefined;
    ticks += 1;
    if (ticks === 1) throw new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded');
    return new Promise<void>((resolve) => held.push(resolve));
  };
  // Both delays end at the same instant, so one round has both ticks.
  clock.wall_offset_ms += 1_000;
  await clock.advance(5 * SWEEP_MS);
  t.is(ticks, 2);
  store.log.refuse(null);
  for (const release of held) release();
  await clock.advance(5 * SWEEP_MS);
  for (const name of ['jobs', 'other']) t.is(store.partition(name).delayed.table.count, 0);
});

test('a sweep repeats its tick until the expired messages are gone', async (t) => {
  const { clock, store, send } = await startMaster(t, { retention_ms: 5_000 });
  await send('a');
  clock.wall_offset_ms += 5_000;
  exhaustNextTick(store);
  await clock.advance(SWEEP_MS);
  t.is(store.partition('jobs').group(1).ledger.open_count, 0);
});

test('a sweep repeats its tick while a history is far above its share', async (t) => {
  const { cluster, clock, store, client, run, send, receive } = await startMaster(t);
  const large = { body: Buffer.alloc(600 * KIB) };
  await send(large, large);
  await run(client.leases.ack('jobs', receiptsOf(await receive())));
  cluster.history_bytes_max = 0;
  exhaustNextTick(store);
  await clock.advance(SWEEP_MS);
  t.is(historyBytes(store.partition('jobs')), 0);
});

test('messages that expire during a sweep wait for the next one', async (t) => {
  const { clock, store, client, send } = await startMaster(t, { retention_ms: 5_000 });
  await send('a');
  clock.wall_offset_ms += 5_000;
  store.log.intercept = async (operation) => {
    if (operation !== 'tick') return;
    store.log.refuse(null);
    await sendAll(client, 'jobs', message('b'));
    clock.wall_offset_ms += 5_000;
  };
  await clock.advance(SWEEP_MS + 100);
  t.is(store.log.count('tick'), 1);
});

test('a full disk causes no tick in a queue without history', async (t) => {
  const { clock, store } = await startMaster(t);
  store.has_full_follower = true;
  await clock.advance(SWEEP_MS);
  t.is(store.log.count('tick'), 0);
});

test('a sweep that finds space renews what changes of partitions may write on a full disk', async (t) => {
  const { clock, store, run } = await startMaster(t);
  const declare = (name: string) => {
    const definition = definitionOf(name, { message: { body: Buffer.alloc(600 * KIB) } });
    const command = { name, definition, next_ms: clock.wall_ms() + HOUR_MS };
    return run(store.queues.context.apply(targetOf(store.partition('jobs')), 'schedule', command));
  };
  store.reserve_bytes = 0;
  await declare('first');
  await assertRefused(t, declare('second'), 'store_full');
  store.reserve_bytes = null;
  await clock.advance(SWEEP_MS);
  store.reserve_bytes = 0;
  await t.notThrowsAsync(declare('second'));
});

test('a wait from before the upgrade to feature level 5 ends at its time after an outage', async (t) => {
  const { clock, store, begin, poll } = await startWorkflowsAtLevel8(t);
  store.writeOldCommands(4);
  await (await begin()).wait('pause', 'time', HOUR_MS);
  await store.raiseLevel();
  await clock.advance(SWEEP_MS + 100);
  clock.wall_offset_ms += HOUR_MS;
  store.restart();
  t.is((await poll()).length, 1);
});

test('a time from the future causes one tick', async (t) => {
  const { clock, store, send } = await startMaster(t);
  await send('a');
  clock.wall_offset_ms -= HOUR_MS;
  store.state.wall_ms -= HOUR_MS;
  await clock.advance(SWEEP_MS);
  t.is(store.log.count('tick'), 1);
});

test('a partition of feature level 2 is converted by one tick before it serves', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  store.writeOldCommands(2);
  const creating = client.catalog.createQueue('jobs');
  await clock.until('the partition exists', () => store.state.count === 1);
  t.deepEqual([store.state.has_lanes, store.queues.context.leads(0)], [false, false]);
  const ticks = store.log.count('tick');
  await store.raiseLevel(8);
  await run(creating);
  await clock.advance(2 * SWEEP_MS);
  t.deepEqual([store.state.has_lanes, store.log.count('tick') - ticks], [true, 1]);
});
