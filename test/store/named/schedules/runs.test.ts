/** The runs of schedules, on a store in virtual time. */
import test, { type ExecutionContext } from 'ava';
import { FEATURE_LEVEL_MIN } from '../../../../src/ts/common/queue_api/feature_levels.js';
import { PhxError } from '../../../../src/ts/errors.js';
import type { QueueSettings } from '../../../../src/ts/protocol/messages.js';
import { CATCH_UP_RUNS_MAX } from '../../../../src/ts/store/features/schedules/master/plan.js';
import { schedulesOf } from '../../../../src/ts/store/features/schedules/state/state.js';
import { targetOf } from '../../../../src/ts/store/host/context.js';
import { partitionOfKey } from '../../../../src/ts/store_client/queues/sending/partitioning.js';
import { like } from '../../../support/like.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';
import { definitionOf, headerOf, scheduledFor } from './fixture.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

async function start(t: ExecutionContext, settings: Partial<QueueSettings> & { groups?: string[] } = {}) {
  const virtual = startVirtual(t);
  const { client, clock, store, run } = virtual;
  const { queue } = await run(client.catalog.createQueue('jobs', { lease_ms: HOUR_MS, ...settings }));
  const receive = (group?: string) =>
    run(client.receive('jobs', { max: 1_000, per_key: 1_000, ...(group && { group }) }));
  return {
    ...virtual,
    receive,
    /** Declares a schedule, and resolves to the time of its next run. */
    put: async (name: string, fields?: Parameters<typeof definitionOf>[1]) =>
      (await run(client.schedules.put('jobs', name, definitionOf(name, fields)))).schedule.next_ms,
    get: (name: string) => run(client.schedules.get('jobs', name)),
    /** Receives and acknowledges everything, and resolves to the scheduled times. */
    async drain(group?: string) {
      const times: number[] = [];
      for (let batch = await receive(group); batch.length > 0; batch = await receive(group)) {
        times.push(...batch.map(scheduledFor));
        await run(client.leases.ack('jobs', receiptsOf(batch)));
      }
      return times;
    },
    /** Stops the store for a while. */
    outage(duration_ms: number) {
      clock.wall_offset_ms += duration_ms;
      store.restart();
    },
    /** A key in another partition than a schedule's. */
    foreignKey: (name: string) =>
      ['a', 'b', 'c', 'd', 'e'].find((key) => partitionOfKey(queue, key) !== partitionOfKey(queue, name)),
  };
}

function seconds(first_ms: number, count: number): number[] {
  return Array.from({ length: count }, (_, index) => first_ms + index * 1_000);
}

test('each run sends one message at its time, with the headers of the run', async (t) => {
  const { clock, put, get, receive } = await start(t);
  const headers = [{ name: 'own', value: Buffer.from('kept') }];
  const first_ms = await put('tick', { cron: '*/10 * * * * *', message: { headers, priority: 7, tenant: 'acme' } });
  await clock.advance(first_ms + 25_000 - clock.wall_ms());
  const messages = await receive();
  t.deepEqual(messages.map(scheduledFor), [first_ms, first_ms + 10_000, first_ms + 20_000]);
  for (const each of messages) {
    like(t, each, { key: 'tick', priority: 7, tenant: 'acme', sent_at_ms: scheduledFor(each) });
    t.deepEqual([headerOf(each, 'schedule'), headerOf(each, 'own')], ['tick', 'kept']);
  }
  like(t, await get('tick'), { last_ms: first_ms + 20_000, next_ms: first_ms + 30_000, missed_runs: 0 });
});

test('declaring a schedule again writes no definition, and a new message keeps the next run and the pause', async (t) => {
  const { client, clock, store, run, put, get } = await start(t);
  const large = { every_ms: HOUR_MS, message: { body: Buffer.alloc(1_000) } };
  const first_ms = await put('hourly', large);
  await clock.advance(5_000);
  const { chosen_bytes } = store.log;
  t.is(await put('hourly', large), first_ms);
  t.true(store.log.chosen_bytes - chosen_bytes < large.message.body.length);
  await run(client.schedules.setPaused('jobs', 'hourly', true));
  t.is(await put('hourly', { every_ms: HOUR_MS, message: { body: Buffer.from('new') } }), first_ms);
  t.true((await put('hourly', { every_ms: 60_000 })) < first_ms);
  t.true((await get('hourly')).paused);
});

test('concurrent declarations create one schedule, which sends each run once', async (t) => {
  const { cluster, clock, run, drain } = await start(t);
  const declare = () => cluster.connect().schedules.put('jobs', 'tick', definitionOf('tick'));
  const results = await run(Promise.all([declare(), declare(), declare()]));
  t.is(results.filter(({ created }) => created).length, 1);
  for (let round = 0; round < 10; round += 1) {
    await clock.advance(340);
    await run(declare());
  }
  t.deepEqual(await drain(), seconds(results[0].schedule.next_ms, 3));
});

for (const [missed, sent] of [
  ['latest', 1],
  ['all', 5],
  ['none', 0],
] as const) {
  test(`after an outage of five runs, missed: ${missed} sends ${sent} and counts the others`, async (t) => {
    const { clock, put, get, drain, outage } = await start(t);
    const first_ms = await put('hourly', { cron: '0 * * * *', timezone: 'Europe/Berlin', missed });
    outage(first_ms + 4.5 * HOUR_MS - clock.wall_ms());
    await clock.advance(2_000);
    t.deepEqual(
      await drain(),
      [0, 1, 2, 3, 4].slice(5 - sent).map((hour) => first_ms + hour * HOUR_MS),
    );
    like(t, await get('hourly'), { missed_runs: 5 - sent, next_ms: first_ms + 5 * HOUR_MS });
  });
}

for (const [overlap, hours] of [
  ['queue', [0, 1, 2]],
  ['skip', [2]],
] as const) {
  test(`by default, a schedule with overlap: ${overlap} sends ${hours.length} of the three runs of an outage`, async (t) => {
    const { clock, put, drain, outage } = await start(t);
    const first_ms = await put('hourly', { every_ms: HOUR_MS, missed: '', overlap });
    outage(3.5 * HOUR_MS);
    await clock.advance(2_000);
    t.deepEqual(
      await drain(),
      hours.map((hour) => first_ms + hour * HOUR_MS),
    );
  });
}

test('a declaration without missed follows its overlap, and replaces any choice but latest', async (t) => {
  const { put, get } = await start(t);
  const declare = async (missed: string, overlap: string) => {
    await put('hourly', { every_ms: HOUR_MS, missed, overlap });
    return (await get('hourly')).definition?.missed;
  };
  t.deepEqual(
    [await declare('', 'queue'), await declare('', 'skip'), await declare('', 'queue')],
    ['all', 'latest', 'all'],
  );
  t.deepEqual([await declare('none', 'queue'), await declare('', 'queue')], ['none', 'all']);
  t.deepEqual([await declare('latest', 'queue'), await declare('', 'queue')], ['latest', 'latest']);
});

test('a schedule from before the raise of the feature level stays as it is when it is declared again', async (t) => {
  const { client, store, run } = startVirtual(t);
  store.setLevel(FEATURE_LEVEL_MIN);
  await run(client.catalog.createQueue('jobs', {}));
  const declare = async (name: string) =>
    (await run(client.schedules.put('jobs', name, definitionOf(name, { every_ms: HOUR_MS, missed: '' })))).schedule;
  const old = await declare('old');
  t.is(old.definition?.missed, 'latest');
  await store.raiseLevel();
  t.deepEqual(await declare('old'), old);
  t.is((await declare('new')).definition?.missed, 'all');
});

test('missed: none still sends a run that a failover has delayed', async (t) => {
  const { clock, put, drain, outage } = await start(t);
  const first_ms = await put('hourly', { every_ms: HOUR_MS, missed: 'none' });
  outage(first_ms + 3_000 - clock.wall_ms());
  await clock.advance(1_000);
  t.deepEqual(await drain(), [first_ms]);
});

test('missed: all sends only the latest 1,000 runs', async (t) => {
  const { clock, put, get, drain, outage } = await start(t);
  const first_ms = await put('minutely', { cron: '* * * * *', missed: 'all' });
  outage(first_ms + 1_499 * 60_000 - clock.wall_ms());
  await clock.advance(10_000);
  const times = await drain();
  t.deepEqual([times.length, times[0]], [CATCH_UP_RUNS_MAX, first_ms + 500 * 60_000]);
  t.is((await get('minutely')).missed_runs, 500);
});

test('a clock that jumps ten years ahead and back repeats no run, counts every missed one and stops nothing', async (t) => {
  const { clock, put, get, drain } = await start(t);
  const first_ms = await put('tick', { cron: '* * * * * *' });
  await clock.advance(2_500);
  clock.wall_offset_ms += 3_650 * DAY_MS;
  await clock.advance(3_000);
  const ahead = await drain();
  clock.wall_offset_ms -= 3_650 * DAY_MS;
  await clock.advance(6_000);
  const { next_ms, missed_runs } = await get('tick');
  const times = [...ahead, ...(await drain())].filter((at_ms) => at_ms < next_ms);
  t.true(times.length > ahead.length, 'the runs continue');
  t.is(new Set(times).size, times.length);
  t.is(times.length + missed_runs, (next_ms - first_ms) / 1_000);
});

test('a step whose proposal fails is repeated, and a second copy of a step has no effect', async (t) => {
  const { clock, store, put, drain } = await start(t);
  const first_ms = await put('tick', { every_ms: 10_000 });
  const { context } = store.queues;
  const apply = context.apply.bind(context);
  let attempts = 0;
  context.apply = async (target, operation, fields) => {
    if (operation !== 'send') return apply(target, operation, fields);
    attempts += 1;
    if (attempts === 1) throw new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded');
    await apply(target, operation, fields);
    return apply(target, operation, fields);
  };
  await clock.advance(12_000);
  t.deepEqual([await drain(), attempts], [[first_ms], 2]);
});

test('a follower sends no run, and sends the due one once it is master', async (t) => {
  const { clock, store, put, drain } = await start(t);
  const first_ms = await put('tick', { every_ms: 10_000 });
  const { role } = store.log;
  store.log.role = () => ({ role: 'unknown' });
  await clock.advance(12_000);
  t.is(store.log.count('send'), 0);
  store.log.role = role;
  await clock.advance(200);
  t.deepEqual(await drain(), [first_ms]);
});

test('a pause sends and counts nothing, and a resumed interval keeps its phase', async (t) => {
  const { client, clock, run, put, get, drain } = await start(t);
  const first_ms = await put('tick', { missed: 'all' });
  await run(client.schedules.setPaused('jobs', 'tick', true));
  await clock.advance(5_300);
  await run(client.schedules.setPaused('jobs', 'tick', false));
  await clock.advance(2_000);
  t.deepEqual(await drain(), seconds(first_ms + 5_000, 2));
  t.is((await get('tick')).missed_runs, 0);
});

test('running a schedule now sends one message however often the request is repeated', async (t) => {
  const { client, clock, run, put, receive } = await start(t);
  const first_ms = await put('hourly', { every_ms: HOUR_MS });
  await run(client.schedules.setPaused('jobs', 'hourly', true));
  const change = { id: 'one', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  const runNow = () => client.schedules.run('jobs', 'hourly', { change });
  const results = [...(await run(Promise.all([runNow(), runNow()]))), await run(runNow())];
  const messages = await receive();
  t.is(messages.length, 1);
  for (const result of results) {
    like(t, result, { id: messages[0]?.id, schedule: { next_ms: first_ms, last_ms: messages.map(scheduledFor)[0] } });
  }
});

test('deleting a schedule or its queue ends its runs', async (t) => {
  const { client, clock, store, run, put, get, drain } = await start(t);
  await put('tick');
  await run(client.schedules.delete('jobs', 'tick'));
  await clock.advance(3_000);
  t.deepEqual(await drain(), []);
  like(t, await t.throwsAsync(get('tick')), { reason: 'schedule_not_found' });
  await put('tick');
  await run(client.catalog.deleteQueue('jobs'));
  await run(client.catalog.createQueue('jobs'));
  await clock.advance(3_000);
  t.deepEqual([await drain(), store.lines.filter((line) => line.startsWith('WARN'))], [[], []]);
});

for (const place of ['its own', 'another'] as const) {
  test(`runs for ${place} partition arrive once each and in order, across restarts`, async (t) => {
    const { clock, store, put, drain, foreignKey } = await start(t, { partitions: 3 });
    const first_ms = await put('tick', {
      missed: 'all',
      message: place === 'another' ? { tenant: foreignKey('tick') } : {},
    });
    // The restarts fall on each step of a run in turn.
    for (let round = 0; round < 12; round += 1) {
      await clock.advance(first_ms + round * 1_001 - clock.wall_ms());
      if (round % 2 === 0) store.checkpoint();
      store.restart();
    }
    await clock.advance(800);
    t.deepEqual(await drain(), seconds(first_ms, 12));
  });

  test(`overlap: skip misses runs until every group has settled the last one in ${place} partition`, async (t) => {
    const { client, clock, store, run, put, get, drain, receive, foreignKey } = await start(t, {
      partitions: 3,
      groups: ['a', 'b'],
    });
    const key = place === 'another' ? foreignKey('tick') : 'tick';
    const first_ms = await put('tick', { overlap: 'skip', message: { key } });
    await clock.advance(2_300);
    t.deepEqual(await drain('a'), [first_ms]);
    const held = await receive('b');
    store.checkpoint();
    store.restart();
    await clock.advance(2_000);
    await run(client.leases.ack('jobs', receiptsOf(held)));
    // Another message of the key is not the schedule's.
    await run(sendAll(client, 'jobs', message('other', { key })));
    await clock.advance(1_000);
    t.deepEqual((await drain('a')).slice(1), [first_ms + 4_000]);
    t.is((await get('tick')).missed_runs, 3);
  });

  test(`a run that finds ${place} partition full is sent once there is space`, async (t) => {
    const { client, clock, run, put, get, drain, foreignKey } = await start(t, { partitions: 3, max_bytes: 1_000 });
    const key = place === 'another' ? foreignKey('tick') : 'tick';
    const first_ms = await put('tick', { missed: 'all', message: { key, body: Buffer.alloc(800) } });
    await clock.advance(3_300);
    like(t, await t.throwsAsync(run(client.schedules.run('jobs', 'tick'))), { reason: 'queue_full' });
    for (const run_ms of seconds(first_ms, 4)) {
      t.deepEqual(await drain(), [run_ms]);
      await clock.advance(2_000);
    }
    t.is((await get('tick')).missed_runs, 0);
  });
}

test('a partition forgets the settled last messages of deleted schedules', async (t) => {
  const { client, store, run, put, drain } = await start(t);
  for (let count = 0; count < 20; count += 1) {
    await put(`once-${count}`, { every_ms: HOUR_MS, overlap: 'skip' });
    await run(client.schedules.run('jobs', `once-${count}`));
    await run(client.schedules.delete('jobs', `once-${count}`));
    await drain();
  }
  t.is(schedulesOf(store.partition('jobs'))?.last_messages.size, 1);
});

test('overlap: skip misses runs while the last one waits in the forwarder', async (t) => {
  const { cluster, clock, put, get, drain, foreignKey } = await start(t, { partitions: 3 });
  const first_ms = await put('tick', { overlap: 'skip', message: { key: foreignKey('tick') } });
  const { call } = cluster.rpc;
  cluster.rpc.call = (...request) =>
    request[2] === 'Send' ? Promise.reject(new PhxError('RPC_CONNECT', 'connection refused')) : call(...request);
  await clock.advance(3_100);
  t.is((await get('tick')).missed_runs, 2);
  cluster.rpc.call = call;
  await clock.advance(5_000);
  t.deepEqual(await drain(), [first_ms]);
});

for (const [missed, is_raised, sent] of [
  ['all', true, [0, 1, 2]],
  ['latest', true, [1, 2]],
  ['all', false, [2]],
] as const) {
  test(`with missed: ${missed}, a full disk costs ${3 - sent.length} runs ${is_raised ? 'after' : 'before'} the raise`, async (t) => {
    const { clock, store, put, get, drain } = await start(t);
    if (!is_raised) store.setLevel(FEATURE_LEVEL_MIN);
    const first_ms = await put('tick', { missed });
    store.reserve_bytes = 0;
    await clock.advance(2_300);
    store.reserve_bytes = null;
    await clock.advance(1_000);
    const times = sent.map((second) => first_ms + 1_000 * second);
    t.deepEqual([await drain(), (await get('tick')).missed_runs], [times, 3 - sent.length]);
  });
}

test('a schedule whose time zone this master does not know is logged, and holds up no other', async (t) => {
  const { clock, store, run, put, drain } = await start(t);
  const definition = definitionOf('odd', { cron: '* * * * * *', timezone: 'Mars/Olympus' });
  const command = { name: 'odd', definition, next_ms: clock.wall_ms() };
  await run(store.queues.context.apply(targetOf(store.partition('jobs')), 'schedule', command));
  const first_ms = await put('tick', { missed: 'none' });
  await clock.advance(3_100);
  t.deepEqual(await drain(), seconds(first_ms, 3));
  t.regex(store.lines.join('\n'), /WARN cannot send a run of a schedule.*schedule=odd.*Mars/);
});

test('more schedules than a Paxos group runs at once all send their runs, and idle ones write nothing', async (t) => {
  const { client, clock, store, run, drain } = await start(t, { partitions: 2 });
  const names = Array.from({ length: 600 }, (_, index) => `s${index}`);
  const declared = names.map((name) => client.schedules.put('jobs', name, definitionOf(name, { cron: '0 * * * *' })));
  const first_ms = (await run(Promise.all(declared)))[0]?.schedule.next_ms ?? 0;
  const instance = store.log.appliedThrough(0);
  await clock.advance(20_000);
  t.is(store.log.appliedThrough(0), instance);
  clock.wall_offset_ms += first_ms - 3_000 - clock.wall_ms();
  await clock.advance(3_100);
  t.deepEqual(await drain(), new Array(names.length).fill(first_ms));
});

test('a stored schedule whose times a new one may not have keeps running, and can be declared again', async (t) => {
  const { clock, store, run, put, drain } = await start(t);
  const times = { cron: '* * * * ? *', timezone: 'BST' };
  const first_ms = (Math.floor(clock.wall_ms() / 1_000) + 1) * 1_000;
  const command = { name: 'old', definition: definitionOf('old', times), next_ms: first_ms };
  await run(store.queues.context.apply(targetOf(store.partition('jobs')), 'schedule', command));
  await put('old', times);
  await put('old', { ...times, missed: 'all' });
  await clock.advance(first_ms + 2_100 - clock.wall_ms());
  t.deepEqual(await drain(), seconds(first_ms, 3));
  await t.throwsAsync(put('new', times), { message: /EventBridge/ });
  await t.throwsAsync(put('old', { ...times, timezone: 'IST' }), { message: /ambiguous/ });
});

test("a schedule's message cannot have retry settings", async (t) => {
  const { put } = await start(t);
  const error = await t.throwsAsync(put('report', { message: { retry: { max_attempts: 1 } } }));
  like(t, error, { reason: 'invalid_argument' });
});

test('a run that still waits for its partition does not show the outcome of the run before', async (t) => {
  const { cluster, clock, store, put, get, drain, foreignKey } = await start(t, { partitions: 4 });
  cluster.history_bytes_max = 2 ** 20;
  const first_ms = await put('tick', { message: { key: foreignKey('tick') } });
  await clock.advance(first_ms + 500 - clock.wall_ms());
  await drain();
  like(t, await get('tick'), { last_ms: first_ms, last_outcome: 'acknowledged' });
  store.log.refuse('send');
  await clock.advance(1_000);
  like(t, await get('tick'), { last_ms: first_ms + 1_000, last_outcome: '' });
});

test('a run for another partition is sent although a reply of the catalog lacks the queue', async (t) => {
  const { clock, store, put, drain, foreignKey } = await start(t, { partitions: 4 });
  const first_ms = await put('tick', { message: { key: foreignKey('tick') } });
  const misses = store.missLookups(1);
  await clock.advance(first_ms + 900 - clock.wall_ms());
  t.deepEqual(await drain(), [first_ms]);
  t.true(misses.left <= 0);
});

test('runs that are slow to plan start in several turns of the event loop', async (t) => {
  const { clock, store, put, drain } = await start(t);
  const names = [...'abcdef'];
  for (const name of names) await put(name, { cron: '0 0 1 1 *' });
  const schedules = schedulesOf(store.partition('jobs'));
  if (schedules === null) throw new Error('the partition has no schedules');
  const [now, postpone] = [clock.monotonic_ms.bind(clock), schedules.postpone.bind(schedules)];
  const turns: number[] = [];
  // Each start of a run takes 6 ms, in which no timer runs.
  clock.monotonic_ms = () => now() + 6 * turns.length;
  schedules.postpone = (schedule, until_ms) => {
    if (until_ms === Number.POSITIVE_INFINITY) turns.push(now());
    postpone(schedule, until_ms);
  };
  clock.wall_offset_ms += schedules.wake_ms - clock.wall_ms();
  await clock.advance(2_000);
  t.is(new Set(turns).size, names.length / 2);
  t.is((await drain()).length, names.length);
});

test('a schedule shows no outcome until every group has finished its last message', async (t) => {
  const { cluster, clock, put, get, drain } = await start(t, { groups: ['one', 'other'] });
  cluster.history_bytes_max = 2 ** 20;
  await clock.advance((await put('tick', { every_ms: 10_000 })) + 500 - clock.wall_ms());
  await drain('one');
  t.is((await get('tick')).last_outcome, '');
  await drain('other');
  t.is((await get('tick')).last_outcome, 'acknowledged');
});
