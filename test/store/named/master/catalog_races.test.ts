/** Changes of the catalog and moves that meet another change, a lost store or a full disk. */
import test from 'ava';
import { decode, encode } from '../../../../src/ts/protocol/messages.js';
import { toPatch } from '../../../../src/ts/protocol/queues/settings.js';
import { encodeCatalogCommand } from '../../../../src/ts/store/cluster/catalog/state/feature.js';
import { balanceOnce } from '../../../../src/ts/store/features/shares/master/round.js';
import { like } from '../../../support/like.js';
import { message } from '../fixture.js';
import { startMoves } from '../moves/fixture.js';
import { assertRefused } from '../shared_store.js';
import { CATALOG, callService, startMaster } from './fixture.js';

const UPDATE = { name: 'jobs', settings: toPatch({ max_attempts: 9 }) };
const MOVE = { queue: 'jobs', stores: [3] };

test('a change that arrives together with the deletion of its queue must be repeated', async (t) => {
  const { store, run, callCatalog } = await startMaster(t);
  const deleting = callService(store, 'DeleteQueue', CATALOG, { name: 'jobs' });
  await assertRefused(t, callCatalog('UpdateQueue', UPDATE), 'unavailable', /is being deleted/);
  await run(deleting);
});

test('a change that an abandoned command overtakes is refused, and its repetition takes effect', async (t) => {
  const { store, queue, callCatalog, stamp } = await startMaster(t);
  const { version } = store.machine.features(0).catalog;
  store.log.intercept = () => {
    store.log.refuse(null);
    const abandoned = { based_on: version, queue: { ...queue, version: version + 1 } };
    return store.log.propose(0, encodeCatalogCommand(abandoned));
  };
  const update = { change: stamp(), ...UPDATE };
  await assertRefused(t, callCatalog('UpdateQueue', update), 'unavailable', /changed during the request/);
  t.is((await callCatalog('UpdateQueue', update)).queue?.settings?.max_attempts, 9);
});

test('a queue that is being deleted does not count as unusable', async (t) => {
  const { first, source, client, run } = await startMoves(t);
  source.is_reachable = false;
  const check = () => run(callService(first, 'CheckQueues', CATALOG, { failed_stores: [2] }));
  t.is((await check()).unusable_count, 1);
  await t.throwsAsync(run(client.catalog.deleteQueue('jobs', { timeout_ms: 100 })));
  t.is((await check()).unusable_count, 0);
});

test('an inactive copy that no move will activate makes its queue unusable', async (t) => {
  const { target, callCatalog } = await startMaster(t);
  t.is((await callCatalog('CheckQueues', { copies: [{ cause: 'inactive', ...target }] })).unusable_count, 1);
});

test('a queue is deleted without a wait for its removed store', async (t) => {
  const { cluster, clock, source, client, run } = await startMoves(t);
  source.is_reachable = false;
  cluster.serve_topology?.removed_stores.push(source.store_id);
  const began_ms = clock.monotonic_ms();
  await run(client.catalog.deleteQueue('jobs'));
  t.true(clock.monotonic_ms() - began_ms < 100);
});

test('a store with a full disk still gets the partition of a new queue', async (t) => {
  const { source, client, run } = await startMoves(t);
  source.reserve_bytes = 0;
  await run(client.catalog.createQueue('other', { stores: [2] }));
  t.is(source.state.count, 2);
});

test('a late installation of a deleted queue writes nothing to a full disk', async (t) => {
  const { store, queue, call, callCatalog } = await startMaster(t);
  await callCatalog('DeleteQueue', { name: 'jobs' });
  store.reserve_bytes = 0;
  const before = store.log.proposals;
  await call('InstallPartition', { config: { queue, index: 0 } });
  t.is(store.log.proposals, before);
});

test('a partition with a full disk tells a schedule that it has no room for a run', async (t) => {
  const { store, call } = await startMaster(t);
  store.reserve_bytes = 0;
  t.is((await call('CheckRun', { name: 'tick', message: message('a') })).reason, 'store_full');
});

test('a queue cannot move while it is being created', async (t) => {
  const { first, source, client, run, clock, catalog } = await startMoves(t);
  source.is_reachable = false;
  await t.throwsAsync(run(client.catalog.createQueue('other', { stores: [2] }, { timeout_ms: 2_000 })));
  await clock.until('the queue is recorded', () => catalog().get('other') !== undefined);
  const starting = callService(first, 'StartMoves', CATALOG, { ...MOVE, queue: 'other' });
  await assertRefused(t, run(starting), 'unavailable', /is being created/);
});

test('a partition that is still frozen for an earlier move cannot move', async (t) => {
  const { first, source, run } = await startMoves(t);
  const { queue, queue_id } = source.partition('jobs');
  await run(
    source.queues.context.apply({ queue_uid: queue.queue_uid, queue_id }, 'move', { step: 'freeze', epoch: 1 }),
  );
  await assertRefused(t, run(callService(first, 'StartMoves', CATALOG, MOVE)), 'unavailable', /is frozen/);
});

test('of two moves of a partition that are planned at once, the second is refused', async (t) => {
  const { first, run } = await startMoves(t);
  const starting = callService(first, 'StartMoves', CATALOG, MOVE);
  const second = callService(first, 'StartMoves', CATALOG, { ...MOVE, stores: [1] });
  await assertRefused(t, run(second), 'queue_in_use', /changed during the planning/);
  like(t, (await run(starting)).moves, [{ move: { to_store: 3 } }]);
});

test('a move is cancelled when its target store is removed', async (t) => {
  const { cluster, target, send, stopAt, ended, drain } = await startMoves(t);
  await send('a');
  await stopAt('records');
  cluster.removeStore(target);
  await ended();
  t.deepEqual(await drain(), ['a']);
});

/** The last request of a move with this step, for another call. */
function lastStep({ requests }: Awaited<ReturnType<typeof startMoves>>, step: string) {
  const all = requests.flatMap(([, , method, body]) => (method === 'MoveStep' ? decode('MoveStepRequest', body) : []));
  const { target = {}, command } = all.findLast((each) => each.command?.step === step) ?? {};
  return { target, command };
}

test('a target refuses to complete a copy whose state has another checksum', async (t) => {
  const world = await startMoves(t);
  await world.stopAt('complete');
  const { target, command } = lastStep(world, 'complete');
  const wrong = { ...command, checksum: ((command?.checksum ?? 0) ^ 1) >>> 0 };
  await t.throwsAsync(world.run(callService(world.target, 'MoveStep', target, { command: wrong })));
  t.is((await world.run(callService(world.target, 'MoveStep', target, { command }))).state, 'complete');
});

test('a complete copy ignores a late part of its state', async (t) => {
  const world = await startMoves(t);
  await world.stopAt('activate');
  const { target, command } = lastStep(world, 'state');
  const late = callService(world.target, 'MoveStep', target, { command: { ...command, offset: 7 } });
  t.is((await world.run(late)).state, 'complete');
});

test('no shares are balanced while a new limit has reached only some partitions', async (t) => {
  const { store, queue, run, call } = await startMaster(t, { partitions: 2, concurrency: 4 });
  const newer = { ...queue, version: queue.version + 1, settings: { ...queue.settings, concurrency: 8 } };
  await call('InstallPartition', {
    config: { queue: { ...newer, partitions: queue.partitions.slice(0, 1) }, index: 0 },
  });
  t.deepEqual(await run(balanceOnce(store.queues.connection, queue, 1, [])), []);
});

test('a round of balancing ends without an error if a partition is unreachable', async (t) => {
  const { store, queue, run } = await startMaster(t, { partitions: 2, concurrency: 4 });
  store.is_reachable = false;
  t.deepEqual(await run(balanceOnce(store.queues.connection, queue, 1, [])), []);
});

test('accepting a loss spares a partition whose move has already copied it', async (t) => {
  const { first, source, run, send, stopAt } = await startMoves(t);
  await send('a');
  await stopAt('complete');
  source.state.remove(source.partition('jobs'));
  const dry_run = callService(first, 'StartMoves', CATALOG, { ...MOVE, accept_loss: true, dry_run: true });
  t.deepEqual((await run(dry_run)).started_empty, []);
});

test('a frozen copy closes itself if the catalog has deleted its queue without reaching it', async (t) => {
  const { cluster, clock, source, client, run } = await startMoves(t);
  const { queue, queue_id } = source.partition('jobs');
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) =>
    request[2] === 'ClosePartition' ? { result: 0, body: Buffer.alloc(0) } : call(...request);
  await run(client.catalog.deleteQueue('jobs'));
  await run(
    source.queues.context.apply({ queue_uid: queue.queue_uid, queue_id }, 'move', { step: 'freeze', epoch: 1 }),
  );
  await clock.advance(10_000);
  t.is(source.state.count, 0);
});

test('accepting a loss spares a partition that is found again during the planning', async (t) => {
  const { cluster, first, source, run, send } = await startMoves(t);
  await send('a');
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) => {
    if (request[0].port !== source.store_id || request[2] !== 'MoveStep') return call(...request);
    cluster.rpc.call = call;
    return { result: 0, body: encode('CopyStatus', { state: 'absent' }) };
  };
  const starting = callService(first, 'StartMoves', CATALOG, { ...MOVE, accept_loss: true });
  t.deepEqual((await run(starting)).started_empty, []);
});
