/** Setting the time back, on a store in virtual time whose clock was a year ahead. */
import { mock } from 'node:test';
import test, { type ExecutionContext } from 'ava';
import { clockReport } from '../../../src/ts/store/features/time/master/clock_report.js';
import { hasFutureTimes } from '../../../src/ts/store/features/time/state/future_times.js';
import { useWorkflows } from '../../../src/ts/store/features/workflows/state/hooks.js';
import { END_PRECISION_MS } from '../../../src/ts/store/queue/limits.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../src/ts/store/shared/producer_sequences.js';
import type { NewQueueSettings } from '../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { holdSends, startVirtual } from '../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from './fixture.js';
import { startMoves } from './moves/fixture.js';
import { refusalOf, START_MS, TestQueue } from './replicated/leases/fixture.js';
import { definitionOf } from './schedules/fixture.js';

const MINUTE_MS = 60_000;
const YEAR_MS = 365 * 86_400_000;

async function start(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const virtual = startVirtual(t);
  const { cluster, client, clock, store, run } = virtual;
  cluster.history_bytes_max = 2 ** 30;
  await run(client.catalog.createQueue('jobs', { lease_ms: MINUTE_MS, ...settings }));
  const send = (body: string, fields = {}) => run(sendAll(client, 'jobs', message(body, fields)));
  return {
    ...virtual,
    send,
    /** Runs `work` while the clock is a year ahead. */
    async whileAhead(work: () => Promise<unknown>) {
      clock.wall_offset_ms += YEAR_MS;
      await work();
      clock.wall_offset_ms -= YEAR_MS;
    },
    reset: async (options = {}) => (await run(client.admin.resetTime(options)))[0],
    /** Lets the wall time pass at once, and gives the master time to act. */
    async skip(duration_ms: number) {
      clock.wall_offset_ms += duration_ms;
      await clock.advance(6_000);
    },
    async drain() {
      const messages = await run(client.receive('jobs', { max: 1_000 }));
      if (messages.length > 0) await run(client.leases.ack('jobs', receiptsOf(messages)));
      return messages.map(({ body }) => Buffer.from(body).toString());
    },
    aheadMs: () => clockReport(store.queues.context).groups_ahead_ms[0] ?? Number.NaN,
  };
}

test('the report shows a time that is ahead, until it is set back', async (t) => {
  const { whileAhead, send, reset, aheadMs } = await start(t);
  await whileAhead(() => send('a'));
  t.true(aheadMs() > YEAR_MS - MINUTE_MS);
  t.true(((await reset())?.set_back_ms ?? 0) > YEAR_MS - MINUTE_MS);
  t.is(aheadMs(), 0);
});

test('changes nothing if the time is not ahead', async (t) => {
  const { send, reset, store } = await start(t);
  await send('a', { delay_ms: MINUTE_MS });
  const applied = store.log.appliedThrough(0);
  t.deepEqual(await reset(), { store_id: 1, set_back_ms: 0, late_delays: 0 });
  t.is(store.log.appliedThrough(0), applied);
});

test('is refused while no majority of the clocks agrees', async (t) => {
  const { whileAhead, send, reset, store, clock } = await start(t);
  await whileAhead(() => send('a'));
  Object.assign(store.log, { clock: { source: 'none', now_ms: () => clock.wall_ms() } });
  await t.throwsAsync(reset({ timeout_ms: 500 }), { message: /^no majority of the clocks of store 1 agrees/ });
});

test('is refused while a move has frozen a partition', async (t) => {
  const { stopAt, source, clock, client, run } = await startMoves(t);
  await stopAt('complete');
  source.state.wall_ms = clock.wall_ms() + YEAR_MS;
  await t.throwsAsync(run(client.admin.resetTime({ timeout_ms: 500 })), { message: /"jobs" waits for a move/ });
});

test('a message from the future stays for retention_ms after the reset, and then expires', async (t) => {
  const { whileAhead, send, reset, skip, store } = await start(t, { retention_ms: 10 * MINUTE_MS });
  await whileAhead(() => send('a'));
  await reset();
  const ready = () => store.partition('jobs').group(1).ledger.open_count;
  await skip(9 * MINUTE_MS);
  t.is(ready(), 1);
  await skip(MINUTE_MS);
  t.is(ready(), 0);
});

test('a dedup_id from the future is kept for its window after the reset', async (t) => {
  const { whileAhead, send, reset, skip } = await start(t, { dedup_window_ms: 10 * MINUTE_MS });
  let ids: string[] = [];
  await whileAhead(async () => (ids = await send('a', { dedup_id: 'd' })));
  await reset();
  await skip(9 * MINUTE_MS);
  t.deepEqual(await send('a', { dedup_id: 'd' }), ids);
  await skip(MINUTE_MS);
  t.notDeepEqual(await send('a', { dedup_id: 'd' }), ids);
});

test('history from the future ends history_ms after the reset', async (t) => {
  const { whileAhead, send, reset, skip, drain, store, clock } = await start(t, { history_ms: 10 * MINUTE_MS });
  await whileAhead(async () => {
    await send('a');
    await clock.advance(30_000);
    await drain();
  });
  await reset();
  await skip(9 * MINUTE_MS);
  t.is(store.partition('jobs').messages.count, 1);
  await skip(2 * MINUTE_MS);
  t.is(store.partition('jobs').messages.count, 0);
});

test('counts the delays that began while the time was ahead, and ends none early', async (t) => {
  const { whileAhead, send, reset, skip, drain } = await start(t);
  await send('from before', { delay_ms: YEAR_MS + 60 * MINUTE_MS });
  await whileAhead(() => Promise.all([send('late', { delay_ms: MINUTE_MS })]));
  await send('also late', { delay_ms: MINUTE_MS });
  t.is((await reset())?.late_delays, 2);
  await send('on time', { delay_ms: MINUTE_MS });
  t.deepEqual(await drain(), []);
  await skip(MINUTE_MS);
  t.deepEqual(await drain(), ['on time']);
});

test('a repeated request gets the first answer', async (t) => {
  const { whileAhead, send, reset, clock } = await start(t);
  await whileAhead(() => send('late', { delay_ms: MINUTE_MS }));
  const change = {
    id: 'reset',
    began_ms: clock.monotonic_ms(),
    until_ms: Number.POSITIVE_INFINITY,
    is_repeated: false,
  };
  const first = await reset({ change });
  t.is(first?.late_delays, 1);
  t.deepEqual(await reset({ change }), first);
});

test('schedules continue from the new time, also one that is paused', async (t) => {
  const { whileAhead, reset, client, clock, run } = await start(t);
  await whileAhead(async () => {
    await run(client.schedules.put('jobs', 'cron', definitionOf('cron', { cron: '* * * * *' })));
    await run(client.schedules.put('jobs', 'interval', definitionOf('interval', { every_ms: MINUTE_MS })));
    await run(client.schedules.setPaused('jobs', 'interval', true));
  });
  await reset();
  for (const name of ['cron', 'interval']) {
    const wait_ms = (await run(client.schedules.get('jobs', name))).next_ms - clock.wall_ms();
    t.true(wait_ms > -MINUTE_MS && wait_ms <= MINUTE_MS, name);
  }
});

test('a send that follows the reset in the log does not raise the time again', async (t) => {
  const { whileAhead, send, reset, store, client, clock, run, aheadMs } = await start(t);
  await whileAhead(() => send('a'));
  const held = holdSends(store);
  const sending = sendAll(client, 'jobs', message('b'));
  await clock.until('the send is proposed', () => held.count === 1);
  await reset();
  held.release();
  await run(sending);
  t.is(aheadMs(), 0);
});

test('a new master lowers the remaining times in steps, in order, and without changing a checkpoint', async (t) => {
  const { whileAhead, send, store, client, clock, run } = await start(t);
  const batch = (first: number) => Array.from({ length: 1_000 }, (_, at) => message('', { dedup_id: `${first + at}` }));
  await whileAhead(async () => {
    for (let sent = 0; sent < 30_000; sent += 1_000) await run(sendAll(client, 'jobs', ...batch(sent)));
  });
  await run(store.queues.context.apply({ queue_uid: 0, queue_id: 0 }, 'reset_time', { to_ms: clock.wall_ms() }));
  const parts = store.machine.snapshot(0);
  const snapshot = Buffer.concat(parts);
  store.log.refuse('tick');
  await send('new', { dedup_id: 'new' });
  const times = () => Array.from(store.partition('jobs').messages.from(0), ({ time_ms }) => time_ms);
  t.is(times().at(-1), times().at(-2), 'a new message keeps the order');
  const ticks = store.log.count('tick');
  store.log.refuse(null);
  await clock.until('some times are lowered', () => store.log.count('tick') > ticks);
  await clock.advance(0);
  t.true(store.partition('jobs').dedup.newest_ms > clock.wall_ms(), 'one tick does not lower all times');
  store.log.refuse('tick');
  t.true(snapshot.equals(Buffer.concat(parts)), 'the snapshot is unchanged');
  const before_restart = Buffer.concat(store.machine.snapshot(0));
  store.restart();
  t.true(before_restart.equals(Buffer.concat(store.machine.snapshot(0))), 'a replay gives the same state');
  store.log.refuse(null);
  await clock.until('all times are lowered', () => store.partition('jobs').dedup.newest_ms <= clock.wall_ms());
  t.is(times().length, 30_001);
  t.true(times().every((time_ms, at, all) => time_ms <= clock.wall_ms() && time_ms >= (all[at - 1] ?? 0)));
});

test('a producer that was evicted while the time was ahead does not make later sends look forgotten', async (t) => {
  const { whileAhead, reset, store, cluster, clock, run } = await start(t);
  store.state.sequences = new GroupSequences({ ...SEQUENCE_LIMITS, producers_max: 1 });
  await whileAhead(async () => {
    for (const body of ['a', 'b']) await run(sendAll(cluster.connect(), 'jobs', message(body)));
  });
  await reset();
  const { queue_id, queue } = store.partition('jobs');
  const repetition = { producer: 'unknown', runs: [{ first: 1, items: 1 }] };
  t.false(store.state.sequences.isForgotten(queue_id, repetition, queue.queue_uid, clock.wall_ms() + 1));
});

test('the journals of later dead letters do not count as released', async (t) => {
  const { whileAhead, send, reset, store, clock } = await start(t);
  const workflows = useWorkflows(store.partition('jobs'));
  await whileAhead(async () => {
    await send('a');
    workflows.released_ms = clock.wall_ms();
  });
  await reset();
  t.true(workflows.released_ms < clock.wall_ms());
});

test('the rounded time of a recent ack does not keep a reset from finishing', async (t) => {
  const { send, drain, store, clock } = await start(t);
  await send('a');
  await clock.advance(1_001 - (clock.wall_ms() % END_PRECISION_MS));
  await drain();
  const partition = store.partition('jobs');
  t.true((partition.shared?.groups[0]?.ends?.newest_ms ?? 0) > store.state.wall_ms, 'the end is rounded up');
  t.false(hasFutureTimes(partition, store.state.wall_ms));
});

test.serial('a reset yields between schedules whose next runs are slow to find', async (t) => {
  const { whileAhead, reset, client, store, clock, run } = await start(t);
  await whileAhead(async () => {
    for (const name of ['a', 'b'])
      await run(client.schedules.put('jobs', name, definitionOf(name, { cron: '* * * * *' })));
  });
  const { context } = store.queues;
  const { environment } = context.options;
  const [apply, after] = [context.apply.bind(context), environment.after.bind(environment)];
  const events: string[] = [];
  let busy_ms = 0;
  t.teardown(() => mock.restoreAll());
  const began_ms = clock.monotonic_ms();
  mock.method(environment, 'monotonic_ms', () => began_ms + busy_ms);
  mock.method(environment, 'after', (...call: Parameters<typeof after>) => {
    if (call[0] === 0 && events.at(-1) === 'rewind') events.push('yield');
    return after(...call);
  });
  mock.method(context, 'apply', (...call: Parameters<typeof apply>) => {
    if (call[1] !== 'schedule') return apply(...call);
    events.push('rewind');
    busy_ms += 20;
    return apply(...call);
  });
  await reset();
  t.deepEqual(events, ['rewind', 'yield', 'rewind', 'yield']);
});

test('the replicas refuse a reset if a partition was frozen after the master had checked', (t) => {
  const queue = new TestQueue();
  queue.replica.twin = null;
  queue.state.placements.ensure(queue.target).frozen_for = 1;
  t.is(
    refusalOf(() => queue.apply('reset_time', { to_ms: START_MS - MINUTE_MS })),
    'unavailable',
  );
  t.is(queue.state.wall_ms, START_MS);
});
