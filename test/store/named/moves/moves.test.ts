/** What a partition keeps when it moves, and how a move copes with failures. */
import test from 'ava';
import { decode } from '../../../../src/ts/protocol/messages.js';
import { destinationOf, sourceOf } from '../../../../src/ts/protocol/queues/placement.js';
import { queuesIn } from '../../../../src/ts/serve/stores.js';
import { callCopy } from '../../../../src/ts/store/cluster/moves/master/copies.js';
import { MOVES_MAX } from '../../../../src/ts/store/cluster/moves/master/service.js';
import type { MoveStep } from '../../../../src/ts/store/cluster/moves/state/apply.js';
import { SEND_STATE_BYTES_MAX } from '../../../../src/ts/store/queue/limits.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../../src/ts/store/shared/producer_sequences.js';
import { like } from '../../../support/like.js';
import { KIB, MIB } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { joined, startWorkflows } from '../workflows/fixture.js';
import { HOUR_MS, startMoves } from './fixture.js';

const STEPS = ['open', 'records', 'state', 'complete', 'activate', 'drop'];

test('ids, receipts, results, errors, delays and deduplication survive a move there and back', async (t) => {
  const { client, run, send, receive, move, drain, copies, clock } = await startMoves(t, { keep_results: true });
  const [done = '', dead = ''] = await send('done', 'dead', 'running');
  const [one = '', two = '', three = ''] = receiptsOf(await receive());
  await run(client.leases.ack('jobs', [one], { results: [Buffer.from('42')] }));
  await run(client.leases.nack('jobs', [two], { dead: true, reason: 'declined' }));
  const producer = { id: 7n, first_sequence: 1, settled_below: 0 };
  const sendAgain = async () => [
    ...(await run(client.send('jobs', [message('numbered')], { producer }))).map((each) => 'id' in each && each.id),
    ...(await run(sendAll(client, 'jobs', message('later', { dedup_id: 'd', delay_ms: 60_000 })))),
  ];
  const observe = async () => [
    await sendAgain(),
    (await run(client.status.find('jobs', done))).groups,
    (await run(client.status.find('jobs', dead))).groups,
  ];
  const before = await observe();
  for (const store of [3, 1, 2]) {
    await move([store]);
    t.deepEqual(
      copies(),
      [1, 2, 3].map((each) => Number(each === store)),
    );
    t.deepEqual(await observe(), before);
    t.false((await run(client.catalog.createQueue('jobs', { stores: [2] }))).created);
  }
  t.deepEqual((await run(client.leases.ack('jobs', [one, three]))).filter(Boolean), []);
  t.is(await run(client.admin.redrive('jobs', 'default', { ids: [dead] })), 1);
  t.deepEqual(await drain(), ['numbered', 'dead']);
  await clock.advance(60_000);
  t.deepEqual(await drain(), ['later']);
  await run(client.admin.replay('jobs', 'default', 0));
  t.deepEqual(await drain(), ['done', 'dead', 'running', 'numbered', 'later']);
});

test('a journal, open children and unsent notices move with their partitions', async (t) => {
  const { cluster, clock, client, run, begin, next, signal, children, store, child_store } = await startWorkflows(t);
  const move = async (queue: string, to: number) => {
    await run(client.moves.start({ queue, stores: [to] }));
    await clock.until('the move has ended', () => store.machine.features(0).catalog.moves.by_id.size === 0);
  };
  const order = await begin();
  await order.record('charge', '"paid"');
  await signal(order.id, 'approved', '5');
  await order.spawn('parts', 3);
  await order.wait('all', 'children');
  await (await next('parts')).ack('10');
  const [second, third] = [await next('parts'), await next('parts')];
  await clock.advance(1_000);
  const { call } = cluster.rpc;
  cluster.rpc.call = (...request) =>
    /Child/.test(request[2]) ? call({ ip: '', port: 0 }, 'store', request[2], request[3]) : call(...request);
  await second.ack('11');
  await move('parts', 1);
  await move('orders', 2);
  t.true([...store.partition('parts').tables()].some(({ table, refs }) => table >= 1_000 && refs.sum.count === 1));
  t.is(child_store.state.count, 1);
  cluster.rpc.call = call;
  await third.ack('12');
  const resumed = await next();
  t.is(resumed.journal['charge'], '"paid"');
  t.deepEqual(await resumed.wait('all', 'children'), joined(3, 3, 0));
  t.regex((await resumed.wait('approved', 'signal')).value, /5/);
  t.deepEqual(await children(order.id), ['0 acknowledged 10', '1 acknowledged 11', '2 acknowledged 12']);
});

test('a purge that is repeated after a move spares newer messages', async (t) => {
  const { client, run, send, move, drain, clock } = await startMoves(t);
  await send('old', 'old');
  const change = { id: 'purge', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  const purge = () => run(client.admin.purge('jobs', 'default', { change }));
  t.is(await purge(), 2);
  await move();
  await send('new');
  t.is(await purge(), 2);
  t.deepEqual(await drain(), ['new']);
});

for (const ending of ['switch', 'cancellation']) {
  test(`a freeze that ends with a ${ending} does not count against a lease`, async (t) => {
    const { admin, run, send, receive, stopAt, unblock, ended, clock, target } = await startMoves(t);
    await clock.advance(20_000);
    // The restart sets the clock of the unused target back to 0.
    target.restart();
    await send('a');
    await receive({ lease_ms: 2_000 });
    const id = await stopAt('state');
    await clock.advance(3_000);
    if (ending === 'cancellation') await run(admin.moves.cancel(id, false));
    unblock();
    await ended();
    t.is((await receive({ wait_ms: 1_000 })).length, 0);
    like(t, await receive({ wait_ms: 1_500 }), [{ attempt: 2 }]);
  });
}

test('waiting receives and a wait for an outcome follow their partitions', async (t) => {
  for (const partitions of [1, 3]) {
    const { cluster, run, send, receive, move, clock, client } = await startMoves(t, { partitions });
    const [id = ''] = await send('a');
    const receipts = receiptsOf(await receive());
    const waiting = cluster.connect().receive('jobs', { wait_ms: 20_000 });
    const outcome = cluster.connect().status.awaitOutcome('jobs', id, { group: 'default', wait_ms: 20_000 });
    await clock.advance(100);
    await move();
    const moved_ms = clock.monotonic_ms();
    await send('b');
    await run(client.leases.ack('jobs', receipts));
    t.is((await run(waiting)).length, 1);
    t.is((await run(outcome)).groups[0]?.details?.outcome, 'acknowledged');
    t.true(clock.monotonic_ms() - moved_ms < 1_000);
  }
});

test('a client finds a partition whose old store has been removed or is down', async (t) => {
  for (const is_removed of [true, false]) {
    const { cluster, source, send, move, receive, clock, run } = await startMoves(t, { partitions: 2 });
    const worker = cluster.connect();
    await run(worker.catalog.getQueue('jobs'));
    await move();
    source.is_reachable = false;
    if (is_removed) cluster.removeStore(source);
    const began_ms = clock.monotonic_ms();
    await send('a');
    t.is((await run(worker.receive('jobs', { wait_ms: 20_000 }))).length, 1);
    t.true(clock.monotonic_ms() - began_ms < 2_000);
    t.deepEqual(await receive(), []);
  }
});

test('a move continues after all stores restart from checkpoints before any step', async (t) => {
  for (const step of STEPS) {
    const { cluster, client, run, send, stopAt, unblock, ended, drain, copies } = await startMoves(t);
    await send('a', 'b');
    await stopAt(step);
    for (const store of cluster.stores) {
      store.checkpoint();
      store.restart();
    }
    const meanwhile = Promise.all([sendAll(client, 'jobs', message('c')), client.catalog.putGroup('jobs', 'audit')]);
    unblock();
    await run(meanwhile);
    await ended();
    t.deepEqual(
      [await drain(), copies()],
      [
        ['a', 'b', 'c'],
        [0, 0, 1],
      ],
      step,
    );
    t.is((await run(client.receive('jobs', { group: 'audit', max: 10 }))).length, 3);
  }
});

test('a move can be cancelled until its switch, and its late requests do not disturb the next move', async (t) => {
  for (const step of STEPS) {
    const { cluster, admin, run, send, stopAt, unblock, ended, drain, copies, requests, clock, source } =
      await startMoves(t);
    await send('a');
    const id = await stopAt(step);
    const has_switched = step === 'activate' || step === 'drop';
    const cancelling = run(admin.moves.cancel(id, false));
    await (has_switched ? assertRefused(t, cancelling, 'queue_in_use', /has switched/) : cancelling);
    unblock();
    await ended();
    await assertRefused(t, run(admin.moves.cancel(id, false)), 'move_not_found', /no move/);
    const late = [...requests];
    for (const request of late) {
      await run(cluster.rpc.call(...request));
      t.is(source.state.serving().length, Number(!has_switched), step);
    }
    await send('b');
    await stopAt('drop', [1]);
    unblock();
    const [first_copy] = [...source.state.values()];
    const repeating = Promise.all(late.map((request) => cluster.rpc.call(...request)));
    await clock.advance(5);
    t.true(first_copy === undefined || source.state.serving().length === 0);
    await run(repeating);
    await clock.advance(3_000);
    t.deepEqual(
      [await drain(), copies()],
      [
        ['a', 'b'],
        [1, 0, 0],
      ],
      step,
    );
  }
});

test('a queue that is deleted during its move leaves no copy', async (t) => {
  for (const step of STEPS) {
    const { client, run, send, stopAt, unblock, ended, copies } = await startMoves(t);
    await send('a');
    await stopAt(step);
    await run(client.catalog.deleteQueue('jobs'));
    unblock();
    await ended();
    t.deepEqual(copies(), [0, 0, 0], step);
  }
});

test('a frozen partition serves again while its target is down, and moves when the target returns', async (t) => {
  const { admin, run, first, target, send, stopAt, unblock, ended, drain, copies, cluster, requests, clock } =
    await startMoves(t);
  await send('a');
  await stopAt('complete');
  target.is_reachable = false;
  unblock();
  await send('b');
  await clock.advance(10_000);
  t.regex((await run(admin.moves.list())).moves[0]?.problem ?? '', /^store 3 is unavailable.*refused/);
  t.true(first.queues.moves.driver.stalled_ms > 10_000);
  target.is_reachable = true;
  // The abandoned attempt completes after all, without the second message.
  const late = requests.find(
    ([, , method, body]) => method === 'MoveStep' && decode('MoveStepRequest', body).command?.step === 'complete',
  );
  if (late !== undefined) await run(cluster.rpc.call(...late));
  await ended();
  t.deepEqual(
    [await drain(), copies()],
    [
      ['a', 'b'],
      [0, 0, 1],
    ],
  );
});

test('a forced move ends without a lost store, which drops its copy if it returns', async (t) => {
  for (const [lost, step, left] of [
    ['target', 'state', [0, 1, 0]],
    ['source', 'complete', [0, 0, 1]],
    ['source', 'drop', [0, 0, 1]],
  ] as const) {
    const world = await startMoves(t);
    const { admin, run, send, stopAt, unblock, ended, drain, copies, clock, first } = world;
    await send('a');
    const id = await stopAt(step);
    world[lost].is_reachable = false;
    // The new master never hears the source's report.
    first.log.refuse('catalog');
    first.restart();
    unblock();
    await clock.advance(1_000);
    first.log.refuse(null);
    world[lost].queues.stop();
    await run(admin.moves.cancel(id, true));
    await ended();
    t.deepEqual(await drain(), ['a']);
    world[lost].is_reachable = true;
    world[lost].restart();
    await clock.advance(3_000);
    t.deepEqual(copies(), [...left]);
  }
});

test('after the switch, the source replaces a lost target only once that store is removed', async (t) => {
  const { cluster, admin, run, source, target, send, stopAt, drain, clock, catalog } = await startMoves(t);
  await send('a');
  const id = await stopAt('activate');
  target.is_reachable = false;
  target.queues.stop();
  await run(admin.moves.cancel(id, true));
  await clock.advance(30_000);
  t.deepEqual([source.state.serving().length, catalog().moves.by_id.size], [0, 1]);
  cluster.removeStore(target);
  t.deepEqual(await drain(), ['a']);
  t.true(source.partition('jobs').end_position > 2 ** 32, 'the target may have issued further ids');
});

test('a damaged record cancels the move, and a damaged state is sent again', async (t) => {
  for (const [step, left] of [
    ['records', [0, 1, 0]],
    ['state', [0, 0, 1]],
  ] as const) {
    const { cluster, send, move, drain, copies, target } = await startMoves(t);
    await send('default');
    const { call } = cluster.rpc;
    cluster.rpc.call = (address, service, method, body) => {
      if (method !== 'MoveStep' || decode('MoveStepRequest', body).command?.step !== step)
        return call(address, service, method, body);
      cluster.rpc.call = call;
      const damaged = Buffer.from(body);
      damaged.write('D', damaged.indexOf('default'));
      return call(address, service, method, damaged);
    };
    await move();
    t.deepEqual([await drain(), copies()], [['default'], [...left]]);
    if (step === 'state') t.is(target.partition('jobs').queue.groups[0]?.name, 'default');
  }
});

test('a backlog is throttled, faster sends do not keep a move from ending, and the source frees its log', async (t) => {
  const { source, target, send, start, catalog, clock } = await startMoves(t);
  const large = 'x'.repeat(200 * KIB);
  for (let count = 0; count < 10; count += 1) await send(large);
  const began_ms = clock.monotonic_ms();
  await start([3], { bytes_per_s: 400 * KIB });
  let sent = 10;
  for (; catalog().moves.by_id.size > 0 && sent < 100; sent += 1) await send(large).then(() => clock.advance(250));
  const elapsed_ms = clock.monotonic_ms() - began_ms;
  t.true(elapsed_ms > 4_500 && elapsed_ms < 7_000, `${elapsed_ms} virtual ms`);
  t.is(target.partition('jobs').messages.count, sent);
  await clock.advance(20_000);
  t.is(source.queues.context.memory.status().state_bytes, 0);
  t.true(source.log_bytes < MIB);
});

test('a backlog that needs several searches arrives whole', async (t) => {
  const { client, run, move, target } = await startMoves(t);
  const batch = Array.from({ length: 1_000 }, (_, at) => message(String(at), { delay_ms: at % 2 === 0 ? 0 : HOUR_MS }));
  for (let count = 0; count < 40; count += 1) await run(client.send('jobs', batch));
  await move();
  const { messages, delayed } = target.partition('jobs');
  t.deepEqual([messages.count, delayed.table.count], [20_000, 20_000]);
});

test('a move is refused without room or the feature level, but may leave a full store', async (t) => {
  const { source, target, send, start, move, copies, catalog } = await startMoves(t);
  await send('a');
  await assertRefused(t, start([9]), 'invalid_argument', /no active store 9/);
  await assertRefused(t, start([3], { queue: 'none' }), 'queue_not_found', /none/);
  target.log.level = 8;
  await assertRefused(t, start(), 'upgrade_required', /cluster upgrade/);
  target.log.level = source.log.level;
  target.reserve_bytes = MIB;
  await assertRefused(t, start(), 'no_room', /disk space/);
  target.reserve_bytes = null;
  target.free_disk_bytes = KIB;
  await assertRefused(t, start(), 'no_room', /disk space/);
  target.free_disk_bytes = MIB;
  target.memory_limits.heap_bytes_max = KIB;
  await assertRefused(t, start(), 'no_room', /heap memory/);
  target.memory_limits.heap_bytes_max = MIB;
  target.state.state_bytes = SEND_STATE_BYTES_MAX;
  await assertRefused(t, start(), 'no_room', /one Paxos group/);
  target.state.state_bytes = 0;
  target.memory_limits.state_bytes_max = KIB;
  await assertRefused(t, start(), 'no_room', /memory/);
  t.is(catalog().moves.by_id.size, 0);
  target.memory_limits.state_bytes_max = MIB;
  source.reserve_bytes = MIB;
  await move();
  t.deepEqual(copies(), [0, 0, 1]);
});

test('a late copy of a request to move, drain or cancel changes nothing, and succeeds', async (t) => {
  const { admin, run, move, stopAt, ended, copies, clock } = await startMoves(t);
  const change = { id: 'move', began_ms: clock.monotonic_ms(), until_ms: Infinity, is_repeated: false };
  for (const fields of [{ queue: 'jobs', stores: [3] }, { drained_store: 2 }]) {
    const request = () => run(admin.moves.start(fields, { change })).then(ended);
    await request();
    t.is(copies()[1], 0);
    await move([2]);
    await request();
    t.deepEqual(copies(), [0, 1, 0]);
  }
  const id = await stopAt('open');
  for (let count = 0; count < 2; count += 1) await run(admin.moves.cancel(id, false, { change })).then(ended);
});

test('a rebalancing and a drain make the fewest moves', async (t) => {
  const { admin, run, ended, copies, stopAt, start } = await startMoves(t, { partitions: 7 });
  const count = async (request: object) => {
    const { moves } = await run(admin.moves.start(request));
    await ended();
    return [moves.length, copies()];
  };
  t.deepEqual(await count({ dry_run: true }), [4, [0, 7, 0]]);
  t.deepEqual(await count({}), [4, [2, 3, 2]]);
  t.deepEqual(await count({}), [0, [2, 3, 2]]);
  t.deepEqual(await count({ drained_store: 2 }), [3, [4, 0, 3]]);
  t.deepEqual(await count({ queue: 'jobs', stores: [2, 3] }), [4, [0, 4, 3]]);
  t.is(await stopAt('open'), await start());
  await assertRefused(t, start([1]), 'queue_in_use', /still part of move/);
});

test('a partition serves most of the time although its target fails after every freeze', async (t) => {
  const { source, first, stopAt, clock, unblock, ended } = await startMoves(t);
  await stopAt('state');
  let serving_s = 0;
  for (let second = 0; second < 60; second += 1) {
    await clock.advance(1_000);
    serving_s += source.state.serving().length;
  }
  t.true(serving_s > 40, `${serving_s} of 60 virtual seconds`);
  t.not(first.queues.moves.driver.reports()[0]?.problem, '');
  unblock();
  await ended();
});

test('a freeze ends although the disks have filled up, so that a purge can free them', async (t) => {
  for (const step of ['state', 'activate']) {
    const { admin, run, source, target, send, stopAt, unblock, ended } = await startMoves(t);
    await send('a');
    const id = await stopAt(step);
    for (const store of [source, target]) Object.assign(store, { reserve_bytes: 0, floors: { work: 0, carry: 0 } });
    if (step === 'state') await run(admin.moves.cancel(id, false));
    unblock();
    await ended();
    t.is(await run(admin.admin.purge('jobs', 'default')), 1);
  }
});

test('a move waits before its freeze if the target has run out of memory during the copy', async (t) => {
  const { first, source, target, send, stopAt, unblock, clock } = await startMoves(t);
  await send('a');
  await stopAt('records');
  target.memory_limits.state_bytes_max = KIB;
  unblock();
  await clock.advance(3_000);
  t.is(source.state.serving().length, 1);
  t.regex(first.queues.moves.driver.reports()[0]?.problem ?? '', /of memory/);
});

test("a target takes over the source's wall clock, counter floor and knowledge of what it has forgotten", async (t) => {
  const { cluster, run, source, target, move, clock } = await startMoves(t);
  source.state.sequences = new GroupSequences({ ...SEQUENCE_LIMITS, producers_max: 1 });
  for (const body of ['a', 'b']) await run(sendAll(cluster.connect(), 'jobs', message(body)));
  const [from, to] = [source.machine.features(0), target.machine.features(0)];
  const ahead_ms = clock.wall_ms() + 30_000;
  from.partitions.wall_ms = ahead_ms;
  from.counter_floor.floor = 500;
  from.changes.forgotten_ms = 600;
  await move();
  t.true(to.partitions.wall_ms >= ahead_ms);
  t.deepEqual([to.counter_floor.floor, to.changes.forgotten_ms], [500, 600]);
  const { queue_id, queue } = target.partition('jobs');
  const repetition = { producer: 'unknown', runs: [{ first: 1, items: 1 }] };
  t.true(to.partitions.sequences.isForgotten(queue_id, repetition, queue.queue_uid, 1));
});

test("a tenant's rate limit continues on the target's clock", async (t) => {
  const { client, run, target, move, receive, clock } = await startMoves(t, { tenant_rate_per_s: 1 });
  await clock.advance(20_000);
  target.restart();
  await run(sendAll(client, 'jobs', ...Array(5).fill(message('', { tenant: 'acme' }))));
  await receive();
  await move();
  t.is((await receive({ wait_ms: 2_000 })).length, 1);
});

test('a step of an earlier epoch changes no copy, and a serving copy is never dropped', async (t) => {
  const { run, first, stopAt, unblock, ended, catalog, copies } = await startMoves(t);
  const move = catalog().moves.by_id.get(await stopAt('complete'));
  if (move === undefined) throw new Error('the move has ended');
  const [from, to, epoch] = [sourceOf(move), destinationOf(move), move.epoch - 1];
  const apply = (address: typeof from, step: MoveStep) =>
    run(callCopy(first.queues.connection, { ...move, ...address, cluster_id: catalog().cluster_id }, step));
  const refuses = (address: typeof from, step: MoveStep) =>
    assertRefused(t, apply(address, step), 'queue_in_use', /does not match/);
  await refuses(to, { step: 'open', move: { ...move, epoch } });
  await refuses(from, { step: 'drop', moved_to: { ...to, epoch: 0 } });
  like(t, await apply(to, { step: 'discard', epoch }), { state: 'arriving' });
  unblock();
  await ended();
  await refuses(to, { step: 'drop', moved_to: { ...from, epoch: epoch + 9 } });
  t.deepEqual(copies(), [0, 0, 1]);
});

test('the store that has the valid copy of a forced move can be removed only after the switch, if it is down', async (t) => {
  for (const [step, if_running, if_down] of [
    ['state', [2], [2]],
    ['activate', [3], []],
  ] as const) {
    const { admin, run, stopAt, catalog } = await startMoves(t);
    const needed = (is_down: boolean) => [2, 3].filter((store) => queuesIn(catalog(), store, is_down).length > 0);
    const id = await stopAt(step);
    t.deepEqual(needed(true), [2, 3]);
    await run(admin.moves.cancel(id, true));
    t.deepEqual([needed(false), needed(true)], [if_running, if_down]);
  }
});

test('a plan leaves out the moves beyond the limit, and says how many', async (t) => {
  const { admin, run } = await startMoves(t);
  for (let at = 0; at < MOVES_MAX / 50; at += 1)
    await run(admin.catalog.createQueue(`more-${at}`, { partitions: 50, stores: [2] }));
  const { moves, left_out } = await run(admin.moves.start({ drained_store: 2, dry_run: true }));
  t.deepEqual([moves.length, left_out], [MOVES_MAX, 1]);
});

test("a running message refers to the target's log after a move", async (t) => {
  const { target, send, receive, move } = await startMoves(t);
  await send('a', 'b');
  await receive();
  await move();
  const partition = target.partition('jobs');
  const { instance, offset } = partition.messages.get(2) ?? {};
  like(t, partition.group(1).unsettled.get(2)?.ref, { instance, offset });
});
