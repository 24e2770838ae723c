/** When a Lease request costs a command, and what its reply says. */
import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { ArgumentsOf } from '../../../../../src/ts/protocol/queues/methods.js';
import { SMALL_REPLY_BYTES_MAX } from '../../../../../src/ts/rpc/server/connection.js';
import { SingleCaller } from '../../../../../src/ts/rpc/server/direct_caller.js';
import { Leasing, requestDigest } from '../../../../../src/ts/store/delivery/leasing.js';
import { RateLimits } from '../../../../../src/ts/store/delivery/rate_limits.js';
import { RecordReader } from '../../../../../src/ts/store/host/record_reader.js';
import { like } from '../../../../support/like.js';
import { assertRefused } from '../../shared_store.js';
import { callService, startMaster } from '../fixture.js';
import { BUSY_LOG, type Master, recordCommands, settle } from './fixture.js';

const ONE = { max: 1, per_key: 1 };

/** Leases for a caller whose server has no memory for large replies. */
async function leaseWithoutRoom({ store, target, run }: Master, fields: ArgumentsOf<'Lease'>) {
  const caller = Object.assign(new SingleCaller(), { reserveReply: async () => false });
  const request = complete('LeaseRequest', { stable_keys: true, ...fields });
  return run(Promise.resolve(store.queues.handlers.Lease(complete('QueueTarget', target), request, caller)));
}

test('a reply has the lease time of its request, or else that of its group', async (t) => {
  const { call } = await startMaster(t, { lease_ms: 7_000 });
  t.is((await call('Lease', { ...ONE, lease_ms: 500 })).lease_ms, 500);
  t.is((await call('Lease', ONE)).lease_ms, 7_000);
});

test('a leased message tells its worker that the queue keeps results', async (t) => {
  const { send, call } = await startMaster(t, { keep_results: true });
  await send('a');
  like(t, (await call('Lease', ONE)).messages, [{ keep_results: true }]);
});

test('the status of a leased message names its worker', async (t) => {
  const { send, call } = await startMaster(t);
  await send('a');
  await call('Lease', { ...ONE, worker: 'host-1' });
  like(t, (await call('FindMessage', { id: 1 })).messages, [{ details: { worker: 'host-1' } }]);
});

test('a poll of an empty group starts no measurements for it', async (t) => {
  const { store, call } = await startMaster(t);
  await call('Lease', ONE);
  t.false(store.queues.context.timings.has(store.partition('jobs').group(1)));
});

test('outdated push settings keep a gateway from leasing, but not from looking for its leases', async (t) => {
  const { call } = await startMaster(t);
  await assertRefused(t, call('Lease', { ...ONE, push_revision: 7 }), 'group_pushes');
  t.deepEqual((await call('Lease', { max: 0, request_id: 'r', push_revision: 7 })).messages, []);
});

test('only a worker that has waited must confirm its leases', async (t) => {
  const { send, call } = await startMaster(t);
  await send('a', 'b');
  t.false((await call('Lease', { ...ONE, confirms: true })).needs_confirmation);
  t.true((await call('Lease', { ...ONE, confirms: true, waited_ms: 60_000 })).needs_confirmation);
  like(t, await call('Confirm', { leases: [1, 2] }), { count: 1 });
});

test('a small reply does not wait for memory', async (t) => {
  const master = await startMaster(t);
  await master.send('small');
  like(t, (await leaseWithoutRoom(master, ONE)).messages, [{ id: 1 }]);
});

test('a large reply without memory has an unknown outcome, and its repetition gets the lease', async (t) => {
  const master = await startMaster(t);
  await master.send('x'.repeat(SMALL_REPLY_BYTES_MAX));
  const request = { ...ONE, request_id: 'r' };
  like(t, await t.throwsAsync(leaseWithoutRoom(master, request)), { reason: 'overloaded', outcome_unknown: true });
  like(t, (await master.call('Lease', request)).messages, [{ id: 1, lease: 1, attempt: 1 }]);
});

/** The only message is in flight for 100 ms, and no tick ends its lease. */
async function startWithoutTicks(t: ExecutionContext) {
  const master = await startMaster(t, { lease_ms: 100 });
  master.store.log.refuse('tick');
  await master.send('a');
  await master.receive();
  return master;
}

test('a poll writes nothing until a lease has expired, and then gets its message before any tick', async (t) => {
  const { store, clock, call } = await startWithoutTicks(t);
  const commands = recordCommands(store);
  await call('Lease', ONE);
  t.deepEqual(commands, []);
  await clock.advance(100);
  like(t, (await call('Lease', ONE)).messages, [{ id: 1, attempt: 2 }]);
});

test('a poll of a paused group writes nothing, although a lease has expired', async (t) => {
  const { store, clock, client, run, call } = await startWithoutTicks(t);
  await run(client.catalog.setPaused('jobs', 'default', true));
  await clock.advance(100);
  const commands = recordCommands(store);
  await call('Lease', ONE);
  t.deepEqual(commands, []);
});

/** The group has one ready message, and a full token bucket. */
async function startLimited(t: ExecutionContext, rate_per_s: number) {
  const master = await startMaster(t, { rate_per_s });
  await master.send('a');
  await master.clock.advance(1_000);
  return master;
}

test('under a rate limit, a repetition that overtakes its first attempt gets the same lease', async (t) => {
  const { store, clock, begin, call, run } = await startLimited(t, 1);
  store.log.intercept = () => {
    store.log.refuse(null);
    return sleep(clock, 100);
  };
  const first = begin('Lease', { ...ONE, request_id: 'r' });
  await clock.advance(10);
  like(t, (await call('Lease', { ...ONE, request_id: 'r' })).messages, [{ lease: 1 }]);
  like(t, (await run(first)).messages, [{ lease: 1 }]);
});

test('under a rate limit, the repetition of a request whose message is settled writes nothing', async (t) => {
  const master = await startLimited(t, 10);
  await master.call('Lease', { ...ONE, request_id: 'r' });
  await settle(master, 'ACK', [1, 1]);
  const commands = recordCommands(master.store);
  await master.call('Lease', { ...ONE, request_id: 'r' });
  t.deepEqual(commands, []);
});

for (const [request_id, searches] of [
  ['r', 1],
  ['', 0],
] as const) {
  const outcome = searches === 0 ? 'without an id are never searched for' : 'with an id are searched for once';
  test(`under a rate limit, the leases of a failed request ${outcome}`, async (t) => {
    const { store, call } = await startLimited(t, 10);
    const lease = () => call('Lease', { ...ONE, request_id });
    store.log.refuse('lease');
    await t.throwsAsync(lease(), BUSY_LOG);
    store.log.refuse(null);
    await call('PurgeGroup', {});
    const commands = recordCommands(store);
    await lease();
    await lease();
    t.is(commands.length, searches);
  });
}

test('a poll of an empty partition asks the first partition for no tokens', async (t) => {
  const { store, cluster, queue, run } = await startMaster(t, { rate_per_s: 10, partitions: 2 });
  const methods: string[] = [];
  const { call } = cluster.rpc;
  cluster.rpc.call = (...request) => {
    methods.push(request[2]);
    return call(...request);
  };
  await run(callService(store, 'Lease', store.queues.connection.targetOf({ queue, index: 1, group_id: 1 }), ONE));
  t.false(methods.includes('TakeRate'));
});

test('a replica remembers the last 10,000 failed requests of rate-limited groups', async (t) => {
  const master = await startLimited(t, 10);
  const { context, connection, lines } = master.store.queues;
  const failure = new Error('the first partition does not answer');
  const rates = Object.assign(new RateLimits(context, connection), { take: () => Promise.reject(failure) });
  const leasing = new Leasing(context, new RecordReader(context), rates, lines.availability);
  const [target, request] = [
    complete('QueueTarget', master.target),
    complete('LeaseRequest', { stable_keys: true, ...ONE }),
  ];
  const digest = requestDigest('');
  const attempt = (id: number) =>
    Promise.resolve(leasing.grant(target, { ...request, request_id: String(id) }, digest, 1, false)).catch(() => []);
  for (let id = 0; id <= 10_000; id += 1) await attempt(id);
  const searches = recordCommands(master.store);
  await master.run(attempt(1));
  t.is(searches.length, 1);
  await master.run(attempt(0));
  t.is(searches.length, 1);
});
