/** The requests that a master refuses, or answers without a command. */
import test, { type ExecutionContext } from 'ava';
import { FairBudget } from '../../../../src/ts/common/throttling/fair_budget.js';
import { QueueError } from '../../../../src/ts/protocol/queues/errors.js';
import { SettleAction } from '../../../../src/ts/protocol/queues/methods.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { DirectCaller } from '../../../../src/ts/rpc/server/direct_caller.js';
import { QueueService } from '../../../../src/ts/store/host/service.js';
import { like } from '../../../support/like.js';
import { holdSends, MIB } from '../../../support/virtual_store.js';
import { bodiesOf, message } from '../fixture.js';
import { definitionOf } from '../schedules/fixture.js';
import { assertRefused, HOUR_MS } from '../shared_store.js';
import { CATALOG, callService, startMaster } from './fixture.js';

const NO_MASTER = { message: /NO_MASTER$/ };

test('a service that has no queues yet answers NO_MASTER', async (t) => {
  await t.throwsAsync(callService({ service: new QueueService() }, 'ListQueues', CATALOG, { limit: 1 }), NO_MASTER);
});

test('a replica that the configuration does not list answers RANGE_ADDR', async (t) => {
  const { store, call } = await startMaster(t);
  Object.assign(store, { store_id: null });
  await t.throwsAsync(call('GetStats', {}), { message: /RANGE_ADDR$/ });
});

test('a master serves nothing before it has compared its clock with those of its peers', async (t) => {
  const { store, clock, call } = await startMaster(t);
  Object.assign(store.log, { clock: { is_starting: true, now_ms: () => clock.wall_ms() } });
  await t.throwsAsync(call('Send', { messages: [message('a')] }), NO_MASTER);
});

test("without an agreed time, a delay does not end because another Paxos group's time is ahead", async (t) => {
  const { store, clock, send, receive } = await startMaster(t);
  await send(message('later', { delay_ms: HOUR_MS }));
  const continueFrom = () => clock.wall_ms() + 2 * HOUR_MS;
  Object.assign(store.log, { clock: { is_starting: false, now_ms: () => null, continueFrom } });
  t.deepEqual(await receive({ wait_ms: 5_000 }), []);
});

test('a send is refused at once while an earlier one waits too long for the log', async (t) => {
  const { store, clock, begin, call } = await startMaster(t);
  holdSends(store);
  void begin('Send', { messages: [message('stuck')] });
  await clock.advance(900);
  await t.throwsAsync(call('Send', { messages: [message('next')] }), { message: /PROPOSE_FAST_REJECT$/ });
});

test('a large send is refused while too many bytes of its queue are in flight', async (t) => {
  const { run, begin, call } = await startMaster(t);
  const large = { messages: [{ body: Buffer.alloc(MIB) }] };
  const earlier = Array.from({ length: 16 }, () => begin('Send', large));
  await assertRefused(t, call('Send', large), 'overloaded', /large sends/);
  await run(Promise.all(earlier));
  like(t, await call('Send', large), { ids: [17] });
});

for (const [method, fields] of [
  ['Send', {}],
  ['Settle', { settlement: { action: SettleAction.ACK } }],
  ['PurgeMatching', { key: 'k' }],
] as const) {
  test(`${method} with nothing to store writes nothing`, async (t) => {
    const { store, call } = await startMaster(t);
    const before = store.log.proposals;
    await call(method, fields);
    t.is(store.log.proposals, before);
  });
}

test('a repeated change is refused once the store has dropped the records of its time', async (t) => {
  const { store, clock, send, receive, call, stamp } = await startMaster(t);
  await send('a');
  store.machine.features(0).changes.forgotten_ms = clock.wall_ms();
  const error = await t.throwsAsync(call('PurgeGroup', { change: { ...stamp(), age_ms: 5_000 } }));
  like(t, error, { reason: 'unavailable', outcome_unknown: true });
  t.deepEqual(bodiesOf(await receive()), ['a']);
});

for (const [method, fields] of [
  ['Send', { messages: [message('a')] }],
  ['PutSchedule', { name: 'tick', definition: definitionOf('tick') }],
  [
    'SetPush',
    { queue: 'pub-1', group: 'workers', push: { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1 } },
  ],
  ['StartMoves', { queue: 'pub-1', stores: [1] }],
] as const) {
  test(`${method} is refused for a pub`, async (t) => {
    const { cluster, store, client, run } = await startMaster(t);
    cluster.serve_topology = { catalog_store: 1, removed_stores: [] };
    cluster.pubs = [{ pub_id: 1, name: '', consumer_group_ids: [1], partitions: [{ store_id: 1, queue_id: 0 }] }];
    const { queue } = await run(client.catalog.putGroup('pub-1', 'workers'));
    const target = 'queue' in fields ? CATALOG : store.queues.connection.targetOf({ queue, index: 0 });
    await assertRefused(t, run(callService(store, method, target, fields as object)), 'defined_in_files');
  });
}

/** The store as its own gateway calls it. With `refusal`, the server admits no call. */
async function startDirect(t: ExecutionContext, refusal?: number) {
  const master = await startMaster(t);
  const newCaller = () => new DirectCaller(new FairBudget({ bytes_max: MIB, owner_bytes_max: MIB }));
  const server = {
    beginDirect: () => refusal ?? newCaller(),
    endDirect: () => undefined,
    failDirect: () => RetCode.SYS,
  };
  const own = master.store.service.direct(server, { ip: '127.0.0.1', port: 1, paxos_port: 0 });
  const find = () => new Promise((resolve) => own.call('FindMessage', { target: master.target, id: 1 }, resolve));
  return { ...master, own, find };
}

test('a direct call gets the return code with which the server refuses it', async (t) => {
  const { run, find } = await startDirect(t, RetCode.NO_MASTER);
  t.is(await run(find()), RetCode.NO_MASTER);
});

test('a direct call gets the QueueError of its handler', async (t) => {
  const { run, find } = await startDirect(t);
  t.true((await run(find())) instanceof QueueError);
});

test('a direct subscription does not open if the server refuses it', async (t) => {
  const { own, target } = await startDirect(t, RetCode.NO_MASTER);
  t.is(own.subscribe({ target, max: 1 }, { onDelivery: () => undefined, onEnd: () => undefined }), undefined);
});

test('a listing of tenants names them', async (t) => {
  const { send, call } = await startMaster(t);
  await send(message('a', { tenant: 'acme', priority: 7 }));
  like(t, (await call('ListTenants', { limit: 9 })).tenants, [{ name: 'acme', ready: 1 }]);
});
