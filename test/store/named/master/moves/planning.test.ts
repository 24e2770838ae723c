/** The requests about moves at the catalog's master, and the changes that overtake them. */
import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { ignoreFailure, PhxError } from '../../../../../src/ts/errors.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { FIRST_PARTITION_NUMBER } from '../../../../../src/ts/protocol/queues/limits.js';
import type { ArgumentsOf, QueueMethod } from '../../../../../src/ts/protocol/queues/methods.js';
import { placementAt } from '../../../../../src/ts/protocol/queues/placement.js';
import { MOVES_MAX } from '../../../../../src/ts/store/cluster/moves/master/service.js';
import { targetOf } from '../../../../../src/ts/store/host/context.js';
import { like } from '../../../../support/like.js';
import { startMoves } from '../../moves/fixture.js';
import { assertRefused } from '../../shared_store.js';
import { CATALOG, callService } from '../fixture.js';

type World = Awaited<ReturnType<typeof startMoves>>;

/** Calls a method of the catalog once. */
function call<Method extends QueueMethod>(world: World, method: Method, fields: ArgumentsOf<Method>, queue_uid = 0) {
  return world.run(callService(world.first, method, { ...CATALOG, queue_uid }, fields));
}

function startOnce(world: World, fields: ArgumentsOf<'StartMoves'> = {}) {
  return call(world, 'StartMoves', { queue: 'jobs', stores: [3], ...fields });
}

function locate(world: World, queue: string, fields: ArgumentsOf<'LocatePartition'> = {}) {
  return call(world, 'LocatePartition', { queue, ...fields }, world.catalog().get(queue)?.queue_uid);
}

function stampOf({ clock }: World) {
  return { id: 'once', sent_ms: clock.wall_ms(), timeout_ms: 60_000 };
}

function asksForRoom([, , method, body]: World['requests'][number]): boolean {
  return method === 'MoveStep' && decode('MoveStepRequest', body).wants_room;
}

/** Holds back the last reply of the next planning until `meanwhile` has finished. */
function duringPlanning({ cluster }: World, meanwhile: () => unknown): void {
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) => {
    if (!asksForRoom(request)) return call(...request);
    cluster.rpc.call = call;
    const reply = await call(...request);
    await meanwhile();
    return reply;
  };
}

/** Moves "jobs" to store 3, which then loses it. */
async function startWithLostPartition(t: ExecutionContext): Promise<World> {
  const world = await startMoves(t);
  const restore = world.backUp(world.target);
  await world.move();
  restore();
  return world;
}

/** Starts a move that cannot continue, and one of the queue "others" that waits for its turn. */
async function startWithWaitingMove(t: ExecutionContext) {
  const world = await startMoves(t);
  await world.run(world.client.catalog.createQueue('others', { stores: [2] }));
  await world.stopAt('open');
  return { world, id: await world.start([3], { queue: 'others' }) };
}

const OVERTAKING_CHANGES: Record<string, (world: World) => unknown> = {
  'its queue is deleted': ({ client }) => client.catalog.deleteQueue('jobs'),
  'its target is removed': ({ cluster, target }) => cluster.removeStore(target),
  async 'its partition moves elsewhere'({ admin, clock }) {
    await admin.moves.start({ queue: 'jobs', stores: [1] });
    await sleep(clock, 100);
  },
  'other moves reach the limit'({ catalog }) {
    for (let id = 1; id <= MOVES_MAX; id += 1) catalog().moves.by_id.set(-id, complete('Move', { id: -id }));
  },
};

for (const [name, change] of Object.entries(OVERTAKING_CHANGES)) {
  test(`a move is refused if ${name} during its planning`, async (t) => {
    const world = await startMoves(t);
    duringPlanning(world, () => change(world));
    await assertRefused(t, startOnce(world), 'queue_in_use', /changed during the planning/);
  });
}

test('a request is planned once, and its reply shows the move as begun', async (t) => {
  const world = await startMoves(t);
  like(t, (await startOnce(world)).moves, [{ phase: 'copying' }]);
  t.is(world.requests.filter(asksForRoom).length, 1);
});

test('a request that needs no move succeeds although the partition numbers are used up', async (t) => {
  const world = await startMoves(t);
  world.catalog().last_partitions.set(3, 2 ** 31 - 1);
  t.deepEqual((await startOnce(world, { stores: [2] })).moves, []);
});

test('a request that has met an unavailable partition succeeds when it is repeated', async (t) => {
  const world = await startMoves(t);
  const { source, run } = world;
  const [change, copy] = [stampOf(world), targetOf(source.partition('jobs'))];
  await run(source.queues.context.apply(copy, 'move', { step: 'suspend' }));
  await assertRefused(t, startOnce(world, { change }), 'unavailable', /is unconfirmed/);
  await run(source.queues.context.apply(copy, 'move', { step: 'confirm' }));
  t.is((await startOnce(world, { change })).moves.length, 1);
});

test('a master that stops during the planning tells its caller to try again', async (t) => {
  const world = await startMoves(t);
  const starting = callService(world.first, 'StartMoves', CATALOG, { queue: 'jobs', stores: [3] });
  world.first.queues.stop();
  like(t, await t.throwsAsync(world.run(starting)), { reason: 'unavailable', message: 'the store is stopping' });
});

test('a master that is deposed while it records a move does not answer that there is none', async (t) => {
  const world = await startMoves(t);
  const { log } = world.first;
  log.intercept = () => Object.assign(log, { role: () => ({ role: 'unknown' }) });
  await t.throwsAsync(startOnce(world), { message: 'NO_MASTER' });
});

test('a reply names the partition that has started empty', async (t) => {
  t.deepEqual((await startOnce(await startWithLostPartition(t), { accept_loss: true })).started_empty, [0]);
});

test('a busy log keeps its return code after a partition has started empty, so that the caller retries', async (t) => {
  const world = await startWithLostPartition(t);
  let proposals = 0;
  world.first.log.intercept = () => {
    if (++proposals === 2) throw new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded');
  };
  await t.throwsAsync(startOnce(world, { accept_loss: true }), { message: 'PROPOSE_FAST_REJECT' });
});

test('a request whose target has too low a feature level starts no partition empty', async (t) => {
  const world = await startWithLostPartition(t);
  world.cluster.addStore(4).log.level = 8;
  await assertRefused(t, startOnce(world, { stores: [4], accept_loss: true }), 'upgrade_required');
  t.false(world.catalog().get('jobs')?.moved[0]?.starts_empty);
});

/** The catalog lists both partitions of "jobs" in a store that has been removed. */
async function startWithRemovedStore(t: ExecutionContext): Promise<World> {
  const world = await startMoves(t, { partitions: 2 });
  const restore = world.backUp(world.first);
  await world.move([1]);
  world.cluster.removeStore(world.source);
  restore();
  return world;
}

test('a request starts no partition of a removed store empty if its further move would be refused', async (t) => {
  const world = await startWithRemovedStore(t);
  world.cluster.addStore(4).free_disk_bytes = 0;
  await assertRefused(t, world.start([3, 4], { accept_loss: true }), 'no_room');
  t.deepEqual(world.catalog().get('jobs')?.moved, []);
});

test('a request starts no partition of a removed store empty unless each gets a number', async (t) => {
  const world = await startWithRemovedStore(t);
  world.catalog().last_partitions.set(3, 2 ** 31 - 2);
  await assertRefused(t, world.start([3], { accept_loss: true }), 'too_many_partitions');
  t.deepEqual(world.catalog().get('jobs')?.moved, []);
});

test('a request starts no partition empty if no number is left for its move', async (t) => {
  const world = await startWithLostPartition(t);
  world.catalog().last_partitions.set(3, 2 ** 31 - 1);
  await assertRefused(t, startOnce(world, { stores: [2], accept_loss: true }), 'too_many_partitions');
  t.false(world.catalog().get('jobs')?.moved[0]?.starts_empty);
});

test('a listing that holds the switches keeps a move from freezing its partition', async (t) => {
  const world = await startMoves(t);
  await call(world, 'ListMoves', { hold_ms: 10_000 });
  await world.start();
  await world.clock.advance(100);
  t.is(world.source.state.serving().length, 1);
});

test('a waiting move ends right after its cancellation', async (t) => {
  const { world, id } = await startWithWaitingMove(t);
  await call(world, 'CancelMove', { id });
  await world.clock.advance(10);
  t.false(world.catalog().moves.by_id.has(id));
});

test('a move begins out of turn when one of its copies asks about it', async (t) => {
  const { world } = await startWithWaitingMove(t);
  t.true((await locate(world, 'others')).is_moving);
  like(t, world.first.queues.moves.driver.reports(), [{ phase: 'copying' }, { phase: 'copying' }]);
});

test('a queue that is being deleted has no placement', async (t) => {
  const world = await startMoves(t);
  world.source.is_reachable = false;
  world.client.catalog.deleteQueue('jobs').catch(ignoreFailure);
  await world.clock.advance(10);
  t.is((await locate(world, 'jobs')).placement, undefined);
});

test('a surviving copy does not replace a partition that is moving', async (t) => {
  const world = await startMoves(t);
  await world.move();
  await world.stopAt('open', [1]);
  const [listed] = world.catalog().get('jobs')?.moved ?? [];
  await locate(world, 'jobs', {
    survivor: placementAt({ store_id: 2, queue_id: FIRST_PARTITION_NUMBER }, 0, listed?.epoch ?? 0),
  });
  t.deepEqual(world.catalog().get('jobs')?.moved, [listed]);
});
