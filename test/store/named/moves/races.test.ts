/** Moves and restores that meet sends, deletions and other attempts between two of their steps. */
import test from 'ava';
import { sleep } from '../../../../src/ts/common/time/environment.js';
import { decode, encode } from '../../../../src/ts/protocol/messages.js';
import { destinationOf } from '../../../../src/ts/protocol/queues/placement.js';
import { callCopy } from '../../../../src/ts/store/cluster/moves/master/copies.js';
import { targetOf } from '../../../../src/ts/store/host/context.js';
import { MASTER_LIMITS } from '../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../src/ts/store/host/named_queues.js';
import { bodiesOf, message, sendAll } from '../fixture.js';
import { CATALOG, callService, startMaster } from '../master/fixture.js';
import { assertRefused } from '../shared_store.js';
import { startMoves } from './fixture.js';

type World = Awaited<ReturnType<typeof startMoves>>;

/** Holds back the reply to each request that copies records until `meanwhile` has finished. */
function afterRecords({ cluster, source }: World, meanwhile: (is_frozen: boolean) => Promise<unknown>): void {
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) => {
    const reply = await call(...request);
    if (request[2] === 'MoveStep' && decode('MoveStepRequest', request[3]).command?.step === 'records')
      await meanwhile(source.state.serving().length === 0);
    return reply;
  };
}

test('a move copies a burst of sends before it freezes the partition', async (t) => {
  const world = await startMoves(t);
  const { cluster, client, source, send, move, drain } = world;
  const limits = { ...MASTER_LIMITS, move_bytes_max: 1_500 };
  cluster.createQueues = (_store, options) => new NamedQueues({ ...options, limits });
  source.restart();
  const burst = Array(4).fill(message('x'.repeat(1_000)));
  let [bursts, frozen_commands] = [0, 0];
  afterRecords(world, async (is_frozen) => {
    if (is_frozen) frozen_commands += 1;
    else if (bursts++ < 8) await sendAll(client, 'jobs', ...burst);
  });
  await send('first');
  await move();
  t.is(frozen_commands, 0);
  t.is((await drain()).length, 1 + 8 * burst.length);
});

test('a source that is thawed during its last records sends no state', async (t) => {
  const world = await startMoves(t);
  const { client, admin, source, catalog, send, move, drain, copies } = world;
  afterRecords(world, async (is_frozen) => {
    if (!is_frozen) return sendAll(client, 'jobs', message('more'));
    const [{ id = 0, epoch = 0 } = {}] = catalog().moves.by_id.values();
    await admin.moves.cancel(id, false);
    // A new master of the catalog would not wait for the upload before this step.
    return source.queues.context.apply(targetOf(source.partition('jobs')), 'move', { step: 'thaw', epoch });
  });
  await send('first');
  await move();
  t.deepEqual(copies(), [0, 1, 0]);
  t.deepEqual(await drain(), ['first', 'more', 'more']);
});

for (const field of ['records', 'epoch'] as const) {
  test(`an upload starts again if another attempt has raised the target's ${field}`, async (t) => {
    const { cluster, send, move, drain } = await startMoves(t);
    await send('a');
    const { call } = cluster.rpc;
    const steps: string[] = [];
    cluster.rpc.call = async (...request) => {
      const reply = await call(...request);
      const step = request[2] === 'MoveStep' && decode('MoveStepRequest', request[3]).command?.step;
      if (!step || steps.push(step) !== 2) return reply;
      const status = decode('CopyStatus', reply.body);
      return { ...reply, body: encode('CopyStatus', { ...status, [field]: status[field] + 1 }) };
    };
    await move();
    t.deepEqual(steps.slice(0, 3), ['open', 'records', 'open']);
    t.deepEqual(await drain(), ['a']);
  });
}

test('a move is refused once the partition numbers are used up', async (t) => {
  const { catalog, start } = await startMoves(t);
  catalog().last_partitions.set(3, 2 ** 31 - 2);
  await assertRefused(t, start(), 'too_many_partitions', /no partition number is left/);
});

test('accepting a loss spares a partition whose older copy returns at the last moment', async (t) => {
  const { cluster, clock, first, source, target, run, send, backUp, move, ended, drain } = await startMoves(t);
  await send('a');
  const restores = [backUp(source), backUp(target)];
  await move();
  for (const restore of restores) restore();
  source.queues.stop();
  const { call } = cluster.rpc;
  let checks = 0;
  cluster.rpc.call = async (...request) => {
    const reply = await call(...request);
    // The second answer that the partition is absent is the last check before the loss is recorded.
    if (request[2] !== 'MoveStep' || ++checks !== 2) return reply;
    source.restart();
    await sleep(clock, 3_000);
    return reply;
  };
  const starting = callService(first, 'StartMoves', CATALOG, { queue: 'jobs', stores: [3], accept_loss: true });
  t.deepEqual((await run(starting)).started_empty, []);
  await ended();
  t.deepEqual(await drain(), ['a']);
});

test('a restored store copes with a deletion of the partitions that it is confirming', async (t) => {
  const { cluster, clock, client, source, backUp } = await startMoves(t, { partitions: 2 });
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) => {
    if (request[2] !== 'LocatePartition') return call(...request);
    cluster.rpc.call = call;
    await client.catalog.deleteQueue('jobs');
    return call(...request);
  };
  backUp(source)();
  await clock.advance(3_000);
  t.is(source.state.count, 0);
  t.deepEqual(cluster.fatal, []);
});

test('a restored catalog does not give a lost queue the name that a new queue has just taken', async (t) => {
  const { cluster, clock, client, first, run, backUp } = await startMoves(t);
  const restore = backUp(first);
  const { queue } = await run(client.catalog.createQueue('mail', { stores: [2] }));
  await run(sendAll(client, 'mail', message('old')));
  restore();
  // The creation is still being committed when the stores have listed their partitions.
  first.log.intercept = (operation) => {
    if (operation !== 'catalog') return undefined;
    first.log.refuse(null);
    return sleep(clock, 2_000);
  };
  const [later, recovered] = [cluster.connect(), `mail.recovered-${queue.queue_uid}`];
  await run(later.catalog.createQueue('mail'));
  await run(sendAll(later, 'mail', message('new')));
  await clock.advance(5_000);
  t.deepEqual(bodiesOf(await run(cluster.connect().receive('mail'))), ['new']);
  t.deepEqual(bodiesOf(await run(cluster.connect().receive(recovered))), ['old']);
});

test('the only store of a cluster reports no problem while it compares itself with its restored catalog', async (t) => {
  const { store } = await startMaster(t);
  store.backUp()();
  t.false(store.queues.reconciler.is_done);
  t.is(store.queues.reconciler.problem(), '');
});

test('a cluster that has never been restored reports no problem of reconciliation', async (t) => {
  t.is((await startMoves(t)).first.queues.reconciler.problem(), '');
});

test('a target ignores the activation of a copy that is not complete', async (t) => {
  const { run, first, catalog, stopAt } = await startMoves(t);
  const move = catalog().moves.by_id.get(await stopAt('complete'));
  if (move === undefined) throw new Error('the move has ended');
  const copy = { ...move, ...destinationOf(move), cluster_id: catalog().cluster_id };
  const status = await run(callCopy(first.queues.connection, copy, { step: 'activate', epoch: move.epoch }));
  t.is(status.state, 'arriving');
});
