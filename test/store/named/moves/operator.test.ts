/** What an operator can change about moves, and what the replies say. */
import test, { type ExecutionContext } from 'ava';
import { complete } from '../../../../src/ts/protocol/complete.js';
import type { Move } from '../../../../src/ts/protocol/messages.js';
import type { Directory } from '../../../../src/ts/store/cluster/catalog/master/directory.js';
import { planMoves } from '../../../../src/ts/store/cluster/moves/master/plan.js';
import { nextMoves } from '../../../../src/ts/store/cluster/moves/master/turns.js';
import { like } from '../../../support/like.js';
import { KIB, MIB, startVirtual } from '../../../support/virtual_store.js';
import { assertRefused } from '../shared_store.js';
import { startMoves } from './fixture.js';

/** Starts a move of "jobs" that would take minutes. */
async function startSlowMove(t: ExecutionContext) {
  const world = await startMoves(t);
  await world.send(...Array.from({ length: 20 }, () => 'x'.repeat(10 * KIB)));
  const id = await world.start([3], { bytes_per_s: KIB });
  await world.clock.advance(1_000);
  return { id, ...world };
}

/** Moves "jobs" to store 3, which then loses it. */
async function startWithLostPartition(t: ExecutionContext) {
  const world = await startMoves(t, { partitions: 2 });
  await world.move([1, 2]);
  const restore = world.backUp(world.target);
  await world.move([2, 3]);
  restore();
  await world.run(world.client.catalog.updateQueue('jobs', { max_attempts: 9 }));
  const lost = world
    .catalog()
    .get('jobs')
    ?.partitions.findIndex(({ store_id }) => store_id === 3);
  const accept = (fields: object = {}, options = {}) =>
    world.run(world.admin.moves.start({ queue: 'jobs', stores: [2], accept_loss: true, ...fields }, options));
  return { lost, accept, ...world };
}

function changeOf(clock: { monotonic_ms(): number }) {
  return { change: { id: 'once', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false } };
}

test('a repeated request gives a running move its new rate', async (t) => {
  const { start, clock, catalog } = await startSlowMove(t);
  await start([3], { bytes_per_s: MIB });
  await clock.advance(3_000);
  t.is(catalog().get('jobs')?.partitions[0]?.store_id, 3);
});

test('a dry run shows a new rate, but neither it nor a request without a rate changes the move', async (t) => {
  const { id, start, run, admin, catalog } = await startSlowMove(t);
  const { moves } = await run(admin.moves.start({ queue: 'jobs', stores: [3], bytes_per_s: MIB, dry_run: true }));
  like(t, moves, [{ move: { id, bytes_per_s: MIB } }]);
  await start([3]);
  t.is(catalog().moves.by_id.get(id)?.bytes_per_s, KIB);
});

test('a request that accepts a loss names the partitions, in a dry run and in a repetition too', async (t) => {
  const { lost, accept, clock, ended } = await startWithLostPartition(t);
  t.deepEqual((await accept({ dry_run: true })).started_empty, [lost]);
  const options = changeOf(clock);
  t.deepEqual((await accept({}, options)).started_empty, [lost]);
  await ended();
  t.deepEqual((await accept({}, options)).started_empty, [lost]);
  t.deepEqual((await accept()).started_empty, []);
});

test('a request that is refused starts no partition empty', async (t) => {
  const { lost, accept, first } = await startWithLostPartition(t);
  first.free_disk_bytes = 0;
  await assertRefused(t, accept({ stores: [1] }), 'no_room', /^store 1 needs/);
  t.deepEqual((await accept({ dry_run: true })).started_empty, [lost]);
});

test('one request cancels all moves, apart from one that has switched', async (t) => {
  const { run, admin, client, stopAt, unblock, ended, catalog, target } = await startMoves(t);
  await run(client.catalog.createQueue('others', { partitions: 3, stores: [2] }));
  const switched = await stopAt('drop');
  target.log.refuse('other');
  const { moves } = await run(admin.moves.start({ queue: 'others', stores: [3] }));
  const reply = await run(admin.moves.cancelMany('all', false));
  t.deepEqual(reply, { cancelled: moves.map(({ move }) => move?.id), switched: [switched] });
  target.log.refuse(null);
  unblock();
  await ended();
  like(t, catalog().get('others')?.partitions, [{ store_id: 2 }, { store_id: 2 }, { store_id: 2 }]);
});

test('a late repetition of a cancellation gets the first answer, and spares newer moves', async (t) => {
  const { id, run, admin, clock, start, ended, catalog } = await startSlowMove(t);
  const options = changeOf(clock);
  await run(admin.moves.cancelMany('all', false, options));
  await ended();
  const newer = await start([3], { bytes_per_s: KIB });
  t.deepEqual((await run(admin.moves.cancelMany('all', false, options))).cancelled, [id]);
  t.deepEqual((await run(admin.moves.cancelMany([id], false))).cancelled, []);
  t.is(catalog().moves.by_id.get(newer)?.phase, 'copying');
});

test('moves to a store that is down do not hold up a move from the same source to another store', async (t) => {
  const { run, admin, client, clock, target, catalog } = await startSlowMove(t);
  await run(client.catalog.createQueue('behind', { partitions: 5, stores: [2] }));
  await run(client.catalog.createQueue('others', { stores: [2] }));
  await run(admin.moves.start({ queue: 'behind', stores: [3] }));
  await run(admin.moves.start({ queue: 'others', stores: [1] }));
  target.is_reachable = false;
  await clock.advance(30_000);
  t.is(catalog().get('others')?.partitions[0]?.store_id, 1);
});

test('a new master continues a frozen move that has passed a stuck one', async (t) => {
  const { run, admin, client, clock, first, target, catalog, cluster, blocked } = await startSlowMove(t);
  await run(client.catalog.createQueue('others', { stores: [2] }));
  target.is_reachable = false;
  blocked.step = 'complete';
  await run(admin.moves.start({ queue: 'others', stores: [1] }));
  await clock.until('the second move is frozen', () => blocked.count > 0);
  blocked.step = '';
  for (const store of cluster.stores) store.is_reachable = true;
  first.restart();
  await clock.advance(10_000);
  t.is(catalog().get('others')?.partitions[0]?.store_id, 1);
});

const moveOf = (from_store: number, to_store: number) => ({ from_store, to_store }) as Move;
const stuck = (move: Move, silent_store = 0) => ({ move, is_stuck: true, silent_store });

test('a move that needs a silent store reserves no other store', (t) => {
  t.deepEqual(nextMoves([stuck(moveOf(1, 3), 3)], [moveOf(2, 3), moveOf(1, 2)]), [moveOf(1, 2)]);
});

test('a move passes two stuck moves between its own stores, but not three', (t) => {
  const move = moveOf(1, 2);
  t.deepEqual(nextMoves([stuck(move), stuck(move)], [move]), [move]);
  t.deepEqual(nextMoves([stuck(move), stuck(move), stuck(move)], [move]), []);
});

test('a move that waits for its throttle keeps its turn', async (t) => {
  const { run, admin, client, clock, send, start } = await startMoves(t);
  await send(...Array(3).fill('x'.repeat(20 * KIB)));
  await run(client.catalog.createQueue('others', { stores: [2] }));
  await start([3], { bytes_per_s: KIB });
  await start([3], { queue: 'others' });
  await clock.advance(10_000);
  like(t, (await run(admin.moves.list())).moves, [{ phase: 'copying' }, { phase: 'waiting' }]);
});

test('the only store with a weight cannot be drained', async (t) => {
  const { client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await assertRefused(t, run(client.moves.start({ drained_store: 1 })), 'invalid_argument', /raise a weight/);
});

test('a request that is refused starts no partition empty that is missing from an active store', async (t) => {
  const { run, admin, first, target, backUp, move } = await startMoves(t);
  const restore = backUp(target);
  await move();
  restore();
  const accept = (fields: object) => run(admin.moves.start({ queue: 'jobs', accept_loss: true, ...fields }));
  first.free_disk_bytes = 0;
  await assertRefused(t, accept({ stores: [1] }), 'no_room');
  t.deepEqual((await accept({ stores: [3], dry_run: true })).started_empty, [0]);
});

test('a rebalancing leaves each store less than one partition from its share, for any weights', async (t) => {
  const { catalog, client, run } = await startMoves(t);
  for (let count = 1; count <= 6; count += 1) {
    for (const weights of ['111', '121', '112', '131', '123', '321', '242']) {
      const shares = Array.from(weights, (weight, at) => ({ store_id: at + 1, scale: Number(weight) }));
      const total = shares.reduce((sum, { scale }) => sum + scale, 0);
      const planned = planMoves({ catalog: catalog() } as Directory, shares, complete('StartMovesRequest', {}));
      for (const { store_id, scale } of shares) {
        const held = store_id === 2 ? count - planned.length : planned.filter((m) => m.to_store === store_id).length;
        t.true(Math.abs(held - (count * scale) / total) < 1, `${count} partitions, weights ${weights}`);
      }
    }
    await run(client.catalog.createQueue(`more-${count}`, { stores: [2] }));
  }
});
