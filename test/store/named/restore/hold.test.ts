/** What a held store does and leaves undone, and how its hold ends. */
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { encodeEndRestoreHold } from '../../../../src/ts/store/features/restores/state/last_restore.js';
import { markMayHaveRun } from '../../../../src/ts/store/features/restores/state/lost_time.js';
import { schedulesOf } from '../../../../src/ts/store/features/schedules/state/state.js';
import { RestorePause } from '../../../../src/ts/store/host/backup/pause.js';
import { RestoreMarker } from '../../../../src/ts/store/host/backup/restore_marker.js';
import { targetOf } from '../../../../src/ts/store/host/context.js';
import { MASTER_LIMITS } from '../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../src/ts/store/host/named_queues.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { like } from '../../../support/like.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { bodiesOf, message, sendAll } from '../fixture.js';
import { definitionOf } from '../schedules/fixture.js';
import { startWorkflows, startWorkflowsAtLevel8 } from '../workflows/fixture.js';
import { heldGroups, hold, resume } from './fixture.js';

const MINUTE_MS = 60_000;

test('a held store proposes and grants no lease, and serves a waiting receive when the hold ends', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('old')));
  hold([store]);
  const receiving = client.receive('jobs', { max: 10, wait_ms: 20_000 });
  await clock.advance(100);
  await run(sendAll(client, 'jobs', message('new')));
  t.deepEqual(await run(client.receive('jobs', { max: 10, wait_ms: 0 })), []);
  await clock.advance(2_100);
  t.is(store.log.count('lease'), 0);
  const [group_id] = store.partition('jobs').groups.keys();
  const lease = { max: 10, per_key: 1 };
  t.deepEqual(await run(store.queues.context.apply(targetOf(store.partition('jobs'), group_id), 'lease', lease)), []);
  t.is(store.lines.filter((line) => /^WARN the store is held .*backup resume/.test(line)).length, 1);

  const resumed_ms = clock.monotonic_ms();
  await run(resume(client));
  t.deepEqual(bodiesOf(await run(receiving)), ['old', 'new']);
  t.true(clock.monotonic_ms() - resumed_ms < 100, 'the receive does not wait for a sweep');
  await clock.advance(1_000);
  t.true(store.lines.some((line) => line.includes('the restore hold has ended')));
});

test('a wait that began at feature level 4, and is overdue at the restore, lasts until the resume', async (t) => {
  const { cluster, clock, store, client, run, begin, send, details } = await startWorkflowsAtLevel8(t);
  store.writeOldCommands(4);
  const order = await begin();
  await order.wait('paid', 'signal', MINUTE_MS);
  store.log.refuse('tick');
  await clock.advance(2 * MINUTE_MS);
  // This command moves the replicated clock beyond the deadline.
  await send();
  await store.raiseLevel(8);
  hold(cluster.stores);
  store.log.refuse(null);
  await clock.advance(MINUTE_MS);
  t.is((await details(order.id))?.waiting_for, 'signal');
  await run(resume(client));
  await clock.advance(2_000);
  t.is((await details(order.id))?.waiting_for, 'worker');
});

test('no message expires while the store is held, with or without a group', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { retention_ms: MINUTE_MS }));
  await run(client.catalog.createQueue('unread', { retention_ms: MINUTE_MS, groups: [] }));
  for (const queue of ['jobs', 'unread']) await run(sendAll(client, queue, message('a')));
  const unconsumed = (): boolean[] => ['jobs', 'unread'].map((name) => store.partition(name).unconsumed_bytes > 0);
  hold([store]);
  await clock.advance(2 * MINUTE_MS);
  t.is(store.log.count('tick'), 0);
  // A tick that has another reason must not expire them either.
  for (const name of ['jobs', 'unread'])
    await run(store.queues.context.apply(targetOf(store.partition(name)), 'tick', {}));
  t.deepEqual(unconsumed(), [true, true]);
  await run(resume(client));
  await clock.advance(2_000);
  t.deepEqual(unconsumed(), [false, false]);
});

test('no wait times out while the store is held, so a signal still reaches it', async (t) => {
  const { cluster, clock, store, client, run, begin, next, signal, send } = await startWorkflows(t);
  const signalled = await begin();
  const forgotten = await begin();
  for (const each of [signalled, forgotten]) await each.wait('paid', 'signal', MINUTE_MS);
  hold(cluster.stores);
  // The delay causes a tick after the deadlines.
  await send({ delay_ms: 1.5 * MINUTE_MS });
  await clock.advance(2 * MINUTE_MS);
  const [group] = store.partition('orders').groups.values();
  t.is(group?.unsettled.suspended_count, 2);
  await signal(signalled.id, 'paid', '7');

  await run(resume(client));
  await clock.advance(100);
  t.is(group?.unsettled.suspended_count, 0);
  const woken = [await next(), await next(), await next()];
  const resultOf = async (id: string) => (await woken.find((each) => each.id === id)?.wait('paid', 'signal'))?.value;
  t.deepEqual([await resultOf(signalled.id), await resultOf(forgotten.id)], ['7', '']);
});

test('the runs of a hold follow the policy of their schedule', async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  const policies = ['all', 'latest', 'none'];
  for (const missed of policies)
    await run(client.schedules.put('jobs', missed, definitionOf(missed, { every_ms: MINUTE_MS, missed })));
  hold([store]);
  await clock.advance((schedulesOf(store.partition('jobs'))?.wake_ms ?? 0) - clock.wall_ms() + 2.5 * MINUTE_MS);
  t.is(store.partition('jobs').sent, 0);
  await run(resume(client));
  await clock.advance(100);
  const { sent } = store.partition('jobs');
  const schedules = schedulesOf(store.partition('jobs'));
  t.deepEqual([sent, policies.map((name) => schedules?.get(name)?.missed_runs)], [4, [0, 2, 3]]);
});

test("the runs of a restore's pause follow the policy, and those of an operator's pause are skipped", async (t) => {
  const { clock, store, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  const names = ['all', 'none', 'paused'];
  const declare = (name: string, overlap = 'queue') => {
    const missed = name === 'none' ? 'none' : 'all';
    return run(client.schedules.put('jobs', name, definitionOf(name, { every_ms: MINUTE_MS, missed, overlap })));
  };
  for (const name of names) await declare(name);
  await run(client.schedules.setPaused('jobs', 'paused', true));
  const due_ms = schedulesOf(store.partition('jobs'))?.wake_ms ?? 0;
  store.backUp()(new RestorePause(), false);
  await clock.advance(due_ms - clock.wall_ms() + 2.5 * MINUTE_MS);
  await declare('none', 'skip');
  for (const name of names) await run(client.schedules.setPaused('jobs', name, false));
  await clock.advance(100);
  const counts = () => {
    const { sent } = store.partition('jobs');
    const schedules = schedulesOf(store.partition('jobs'));
    return [sent, names.map((name) => schedules?.get(name)?.missed_runs)];
  };
  t.deepEqual(counts(), [3, [0, 3, 0]]);

  for (const name of names) await run(client.schedules.setPaused('jobs', name, true));
  await clock.advance(2 * MINUTE_MS);
  for (const name of names) await run(client.schedules.setPaused('jobs', name, false));
  await clock.advance(100);
  t.deepEqual(counts(), [3, [0, 3, 0]]);
});

test('a late resume ends no hold of a later restore, and a repeated one writes nothing', async (t) => {
  const { store, client, run } = startVirtual(t);
  hold([store]);
  const first = await run(client.restore.state());
  hold([store], 'second');
  const second = await run(client.restore.state());
  t.not(second.incarnation, first.incarnation);
  await t.throwsAsync(run(client.restore.resume(first)), { message: /restored again/ });
  await run(store.log.propose(0, encodeEndRestoreHold('first')));
  t.deepEqual(heldGroups(store), [0]);

  await run(client.restore.resume(second));
  const { length } = store.log.chosen;
  await run(client.restore.resume(second));
  store.restart();
  t.deepEqual([heldGroups(store), store.log.chosen.length], [[], length]);
  t.deepEqual(await run(client.restore.state()), { incarnation: second.incarnation, stores_with_restore_hold: [] });
});

test('a resume that loses its master leaves the store held, and its retry finishes', async (t) => {
  const { clock, store, client, run } = startVirtual(t, 1, 3);
  hold([store]);
  let proposals = 0;
  store.log.intercept = () => {
    proposals += 1;
    if (proposals < 2) return;
    store.is_reachable = false;
    throw new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded');
  };
  const resuming = resume(client);
  await clock.advance(1_000);
  t.deepEqual(heldGroups(store), [0, 2]);
  store.log.refuse(null);
  store.restart();
  store.is_reachable = true;
  await run(resuming);
  t.deepEqual(heldGroups(store), []);
});

test('group 0 decides whether a backup from the middle of a resume is held', (t) => {
  const restoreWith = (held_group: number) => {
    const machine = new StoreStateMachine(2);
    machine.features(held_group).last_restore.hold = { since_ms: 5 };
    const marker = new RestoreMarker('later', false);
    for (const paxos_group of machine.paxos_groups) marker.mark(paxos_group);
    return machine.paxos_groups.map(({ features }) => features.last_restore.hold);
  };
  t.deepEqual(restoreWith(0), [{ since_ms: 5 }, { since_ms: 0 }]);
  t.deepEqual(restoreWith(1), [null, null]);
});

test('a partition stays held through a move, and waits for the resume if its target is not held', async (t) => {
  const { cluster, clock, store, run } = startVirtual(t);
  cluster.serve_topology = { catalog_store: 1, removed_stores: [] };
  const held = cluster.addStore(2);
  const running = cluster.addStore(3);
  const client = cluster.connect();
  await run(client.catalog.createQueue('jobs', { stores: [1] }));
  await run(sendAll(client, 'jobs', message('a')));
  hold([store, held]);
  like(t, (await run(client.restore.state())).stores_with_restore_hold, [{ store_id: 1 }, { store_id: 2 }]);
  const counts = (): number[] => [store, held, running].map(({ state }) => state.count);
  for (const store_id of [2, 3]) {
    await run(client.moves.start({ queue: 'jobs', stores: [store_id] }));
    await clock.advance(MINUTE_MS);
    t.deepEqual(counts(), [0, 1, 0]);
    t.deepEqual(await run(client.receive('jobs', { wait_ms: 1_000 })), []);
  }
  await run(sendAll(client, 'jobs', message('b')));
  await run(resume(client));
  await clock.until('the move has ended', () => running.state.count === 1 && held.state.count === 0);
  t.deepEqual(bodiesOf(await run(client.receive('jobs', { max: 10, wait_ms: 1_000 }))), ['a', 'b']);
});

test('a held cluster lists the unfinished workflows that have run, in pages', async (t) => {
  const { cluster, client, run, begin, next, send, signal } = await startWorkflows(t, { history_ms: MINUTE_MS });
  const finished = await begin();
  await finished.record('charge');
  await finished.ack();
  const parents = [await begin(), await begin(), await begin()];
  for (const parent of parents) await parent.record('charge');
  await parents[0]?.spawn('parts', 1);
  const child = await next('parts');
  await child.record('pack');
  await send();
  const limits = { ...MASTER_LIMITS, restored_journals_max: 2 };
  cluster.createQueues = (_store, options) => new NamedQueues({ limits, ...options });
  hold(cluster.stores);
  await signal(await send(), 'paid');

  const state = await run(client.restore.state());
  const workflows = [
    ...parents.map(({ id }) => ({ queue: 'orders', group: 'default', id })),
    { queue: 'parts', group: 'default', id: child.id },
  ];
  like(t, await run(client.restore.workflows(state, { limit: 10 })), { count: 4, workflows });
  like(t, await run(client.restore.workflows(state, { limit: 2 })), { count: 4, workflows: workflows.slice(0, 2) });
});

test('a held cluster lists a waiting workflow apart, unless its wait has ended since the backup', async (t) => {
  const { cluster, clock, client, run, begin, signal } = await startWorkflows(t);
  const waitingFor = async (what: 'time' | 'signal' | 'children', timeout_ms?: number): Promise<string> => {
    const order = await begin();
    if (what === 'children') await order.spawn('parts', 1);
    await order.wait('paid', what, timeout_ms);
    return order.id;
  };
  const quiet = [await waitingFor('time', 60 * MINUTE_MS), await waitingFor('signal')];
  const [overdue, signalled, aborted, parent] = [
    await waitingFor('time', MINUTE_MS),
    await waitingFor('signal'),
    await waitingFor('time', 60 * MINUTE_MS),
    await waitingFor('children'),
  ];
  const limits = { ...MASTER_LIMITS, restored_journals_max: 2 };
  cluster.createQueues = (_store, options) => new NamedQueues({ limits, ...options });
  hold(cluster.stores);
  await clock.advance(2 * MINUTE_MS);
  await signal(signalled, 'paid');
  // This ends the workflow, which then belongs in no list.
  await run(client.status.abort('orders', aborted, {}));

  const state = await run(client.restore.state());
  const { workflows, waiting, waiting_count } = await run(client.restore.workflows(state, { limit: 10 }));
  t.deepEqual(
    workflows.map(({ id }) => id),
    [overdue, signalled, parent],
  );
  t.deepEqual([waiting.map(({ id }) => id), waiting_count], [quiet, 2]);
});

test('a held cluster lists dead workflows too, and separately the messages that may have begun', async (t) => {
  const { cluster, clock, store, client, run, begin, send } = await startWorkflowsAtLevel8(t, { stable_keys: true });
  const [dead, dead_without_steps, finished] = [await begin(), await begin(), await begin()];
  await dead.record('charge');
  await dead.nack({ dead: true });
  await dead_without_steps.nack({ dead: true });
  await finished.ack();
  const waiting = [await send(), await send()];
  await send({ delay_ms: MINUTE_MS });
  await run(sendAll(client, 'parts', message('without stable keys')));
  for (const { state } of cluster.stores) for (const each of state.values()) markMayHaveRun(each, clock.wall_ms());
  store.checkpoint();
  const limits = { ...MASTER_LIMITS, restored_journals_max: 2 };
  cluster.createQueues = (_store, options) => new NamedQueues({ limits, ...options });
  hold(cluster.stores);
  await send();

  const state = await run(client.restore.state());
  const list = async (without_steps: boolean): Promise<string[]> =>
    (await run(client.restore.workflows(state, { limit: 10, without_steps }))).workflows.map(({ id }) => id);
  t.deepEqual(await list(false), [dead.id]);
  t.deepEqual(await list(true), [dead_without_steps.id, ...waiting]);
});
