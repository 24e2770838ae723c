/** How the catalog's master records, repeats, limits and finishes changes. */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../../../src/ts/errors.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { QueueEntry } from '../../../../../src/ts/protocol/messages.js';
import { LateAttemptError } from '../../../../../src/ts/protocol/queues/change_stamp.js';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { EntryState } from '../../../../../src/ts/protocol/queues/methods.js';
import { settingsOf, toPatch } from '../../../../../src/ts/protocol/queues/settings.js';
import { CatalogMaster, requireQueue } from '../../../../../src/ts/store/cluster/catalog/master/catalog_master.js';
import type { Directory } from '../../../../../src/ts/store/cluster/catalog/master/directory.js';
import { RefusalError } from '../../../../../src/ts/store/host/context.js';
import { QueueConnection } from '../../../../../src/ts/store_client/queues/connection/connection.js';
import { like } from '../../../../support/like.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { assertRefused } from '../../shared_store.js';
import { CATALOG, callService, startMaster } from '../fixture.js';
import { depose, recordCalls, SWEEP_MS } from './fixture.js';

const WAITING_CHANGES_MAX = 2_000;
const KEY = complete('KeyEntry', { id: 'key', name: 'admin' });
const NO_STAMP = { stamp: undefined, name: 'step' };
const UPDATE = { name: 'jobs', settings: toPatch({ max_attempts: 9 }) };
const REFUSAL = new QueueError('move_not_found', 'there is no such move');

/** A catalog master beside the store's own, which does nothing before its first sweep. */
function masterOf({ cluster, clock, store }: ReturnType<typeof startVirtual>) {
  const { context } = store.queues;
  const connection = new QueueConnection({ rpc: cluster.rpc, topology: context.options.view, environment: clock });
  return {
    connection,
    master: new CatalogMaster(context, connection),
    catalog: store.machine.features(0).catalog,
    /** An attempt of the change `id`. It is a repetition if it has an age. */
    step: (id = 'change', age_ms = 0) => ({
      name: 'step',
      stamp: { id, sent_ms: clock.wall_ms(), timeout_ms: 60_000, age_ms },
    }),
  };
}

async function startCatalog(t: ExecutionContext) {
  const world = await startMaster(t);
  const own = masterOf(world);
  /** Makes the installations of `master` wait until the result is called. */
  const holdInstallations = () => {
    const { connection } = own;
    const callPartition = connection.callPartition.bind(connection);
    let release = (): void => undefined;
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    connection.callPartition = (...call) => released.then(() => callPartition(...call));
    return release;
  };
  /** Records a change of "jobs" that no partition gets. */
  const failInstallation = async (error: Error) => {
    own.connection.callPartition = () => Promise.reject(error);
    return t.throwsAsync(world.run(own.master.change('jobs', tagged(1))));
  };
  return { ...world, ...own, holdInstallations, failInstallation };
}

/** Decides to give "jobs" a tag of some size. */
function tagged(bytes: number) {
  return (directory: Directory): QueueEntry => {
    const entry = requireQueue(directory, 'jobs', 0);
    const settings = { ...settingsOf(entry), tags: [{ name: 'tag', value: 'x'.repeat(bytes) }] };
    return { ...entry, settings, state: EntryState.UPDATING };
  };
}

function refuse(): never {
  throw REFUSAL;
}

test('a follower does not read the catalog, which may be outdated', async (t) => {
  const { store, master } = await startCatalog(t);
  depose(store);
  t.throws(() => master.directory(), { instanceOf: RefusalError });
});

test('every kind of change is refused while too many changes wait, and accepted afterwards', async (t) => {
  const { master, run } = await startCatalog(t);
  const waiting = Array.from({ length: WAITING_CHANGES_MAX }, () => master.changeMoves(() => null));
  const changes = [
    async () => master.change('jobs', tagged(1)),
    async () => master.changeKey(() => KEY, NO_STAMP),
    async () => master.changeMoves(() => null),
  ];
  await run(Promise.all(changes.map((change) => assertRefused(t, change(), 'overloaded'))));
  await run(Promise.all(waiting));
  for (const change of changes) await t.notThrowsAsync(run<unknown>(change()));
});

test('a creation waits for the deletion of the last queue of its name', async (t) => {
  const { store, clock, catalog, run, callCatalog } = await startCatalog(t);
  const deleting = callService(store, 'DeleteQueue', CATALOG, { name: 'jobs' });
  await clock.until('the deletion is recorded', () => catalog.get('jobs')?.state === EntryState.DELETING);
  t.true((await callCatalog('CreateQueue', { name: 'jobs' })).created);
  await run(deleting);
});

test('declaring a queue that exists calls none of its partitions', async (t) => {
  const { cluster, callCatalog } = await startCatalog(t);
  const calls = recordCalls(cluster);
  await callCatalog('CreateQueue', { name: 'jobs' });
  t.is(calls('InstallPartition').length, 0);
});

test('declaring a queue whose change is unfinished gives it no further version', async (t) => {
  const { catalog, failInstallation, callCatalog } = await startCatalog(t);
  await failInstallation(REFUSAL);
  const version = catalog.get('jobs')?.version;
  t.is((await callCatalog('CreateQueue', { name: 'jobs' })).queue?.version, version);
});

test('declaring a pub does not add it to the catalog', async (t) => {
  const { cluster, catalog, callCatalog } = await startCatalog(t);
  cluster.pubs = [{ pub_id: 1, name: '', consumer_group_ids: [1], partitions: [{ store_id: 1, queue_id: 0 }] }];
  t.false((await callCatalog('CreateQueue', { name: 'pub-1' })).created);
  t.is(catalog.get('pub-1'), undefined);
});

const FAILED_INSTALLATIONS: Record<string, [error: Error, reason: string]> = {
  'a lasting refusal': [new QueueError('wrong_store', 'this is another store'), 'wrong_store'],
  'a passing refusal': [new QueueError('store_full', 'the disks are full'), 'unavailable'],
  'a closed connection': [new PhxError('CLOSED', 'the client is closed', { retryable: false }), 'unavailable'],
};

for (const [cause, [error, reason]] of Object.entries(FAILED_INSTALLATIONS)) {
  test(`a change whose installation meets ${cause} fails with ${reason}`, async (t) => {
    const { failInstallation } = await startCatalog(t);
    like(t, await failInstallation(error), { reason, outcome_unknown: true });
  });
}

test('every attempt of a change is told whether the change has created a queue or a group', async (t) => {
  const { callCatalog, stamp } = await startCatalog(t);
  const change = stamp();
  for (const attempt of ['first', 'second']) {
    t.true((await callCatalog('CreateQueue', { name: 'other', change })).created, attempt);
    t.true((await callCatalog('PutGroup', { queue: 'jobs', group: { name: 'audit' }, change })).created, attempt);
    t.false((await callCatalog('UpdateQueue', { ...UPDATE, change })).created, attempt);
  }
});

test('an update of an outdated version can continue as the same change', async (t) => {
  const { queue, callCatalog, stamp } = await startCatalog(t);
  const update = { ...UPDATE, change: stamp() };
  await assertRefused(t, callCatalog('UpdateQueue', { ...update, if_version: queue.version + 1 }), 'queue_exists');
  const after = await callCatalog('UpdateQueue', { ...update, if_version: queue.version });
  t.is(after.queue?.settings?.max_attempts, 9);
});

test('a change that names the id of a deleted queue spares the new queue of that name', async (t) => {
  const { store, queue, run, callCatalog } = await startCatalog(t);
  await callCatalog('DeleteQueue', { name: 'jobs' });
  await callCatalog('CreateQueue', { name: 'jobs' });
  const deleting = callService(store, 'DeleteQueue', { ...CATALOG, queue_uid: queue.queue_uid }, { name: 'jobs' });
  await assertRefused(t, run(deleting), 'queue_not_found');
});

test('a decision that fails with a bug leaves no record', async (t) => {
  const { store, master, step, run } = await startCatalog(t);
  const [bug, before] = [new TypeError('a bug'), store.log.proposals];
  const decide = (): never => {
    throw bug;
  };
  await t.throwsAsync(run(master.changeMoves(decide, step())), { is: bug });
  t.is(store.log.proposals, before);
});

for (const [outcome, key] of [
  ['stored a key', KEY],
  ['changed no key', null],
] as const) {
  test(`a late copy of a change that has ${outcome} gets that answer, and has no effect`, async (t) => {
    const { master, catalog, step, run } = await startCatalog(t);
    t.is(await run(master.changeKey(() => key, step())), key !== null);
    t.is(await run(master.changeKey(() => ({ ...KEY, id: 'later' }), step())), key !== null);
    t.is(catalog.keys.get('later'), undefined);
  });
}

test('the first key creates the catalog', async (t) => {
  const virtual = startVirtual(t);
  const { master, catalog } = masterOf(virtual);
  await virtual.run(master.changeKey(() => KEY, NO_STAMP));
  t.not(catalog.cluster_id, 0);
});

test('no catalog is created for a sender that has given up during the search for one', async (t) => {
  const virtual = startVirtual(t);
  const { master, connection, catalog, step } = masterOf(virtual);
  const attempt = step();
  connection.findCatalog = async () => {
    virtual.clock.wall_offset_ms += attempt.stamp.timeout_ms + 1;
    return { store_id: 1 };
  };
  await t.throwsAsync(virtual.run(master.changeKey(() => KEY, attempt)), { instanceOf: LateAttemptError });
  t.is(catalog.version, 0);
});

test('a late copy of a refused change of the moves is refused too', async (t) => {
  const { master, step, run } = await startCatalog(t);
  await assertRefused(t, run(master.changeMoves(refuse, step())), REFUSAL.reason);
  await assertRefused(t, run(master.changeMoves(() => null, step())), REFUSAL.reason);
});

test('a change of the moves that changes nothing gives every attempt its first notes', async (t) => {
  const { master, step, run } = await startCatalog(t);
  const notes = { cancelled: [7] };
  t.deepEqual(await run(master.changeMoves(() => ({ notes }), step())), notes);
  t.deepEqual(await run(master.changeMoves(refuse, step())), notes);
});

test('a change of the moves without a stamp gets its notes too', async (t) => {
  const { master, run } = await startCatalog(t);
  const notes = { cancelled: [7] };
  t.deepEqual(await run(master.changeMoves(() => ({ notes }))), notes);
});

test('a change of the moves gives its queue the new version of the catalog', async (t) => {
  const { master, catalog, queue, run } = await startCatalog(t);
  await run(master.changeMoves(() => ({ queue, moves: { switches: true } })));
  t.is(catalog.get('jobs')?.version, catalog.version);
});

test('on a full disk, only a repetition records an answer that changes nothing', async (t) => {
  const { store, master, step, run } = await startCatalog(t);
  store.reserve_bytes = 0;
  const before = store.log.proposals;
  await run(master.changeMoves(() => null, step('first')));
  t.is(store.log.proposals, before);
  await run(master.changeMoves(() => null, step('repeated', 1)));
  t.is(store.log.proposals, before + 1);
});

test('on a full disk, a repeated change does not undo a later one', async (t) => {
  const { store, master, catalog, step, run } = await startCatalog(t);
  store.reserve_bytes = 0;
  await run(master.change('jobs', tagged(1), step('first')));
  await run(master.change('jobs', tagged(2), step('second')));
  await run(master.change('jobs', tagged(1), step('first', 1)));
  t.is(catalog.get('jobs')?.settings?.tags[0]?.value, 'xx');
});

/** Fills the disk, and makes ever smaller changes until none fits in the allowance. */
async function startWithoutAllowance(t: ExecutionContext) {
  const world = await startCatalog(t);
  const { store, master, step, run } = world;
  store.reserve_bytes = 0;
  const changeMoves = (id: string) => run(master.changeMoves(() => ({ moves: {} }), step(id)));
  for (const bytes of [300_000, 40_000, 5_000]) await run(master.change('jobs', tagged(bytes)));
  await t.throwsAsync(
    async () => {
      for (let count = 0; count < 30; count += 1) await changeMoves(`change ${count}`);
    },
    { message: /the disks of the store are full/ },
  );
  return { ...world, changeMoves };
}

test("once the allowance of a full disk is used up, only the master's own steps of moves are written", async (t) => {
  const { master, step, run } = await startWithoutAllowance(t);
  await assertRefused(t, run(master.change('jobs', tagged(1))), 'store_full');
  const unrecorded = await t.throwsAsync(run(master.changeMoves(() => null, step('repeated', 1))));
  like(t, unrecorded, { reason: 'store_full', outcome_unknown: true });
  await t.notThrowsAsync(run(master.changeMoves(() => ({ moves: {} }))));
});

test('a sweep that finds space renews the allowance for the next full disk', async (t) => {
  const { store, master, changeMoves } = await startWithoutAllowance(t);
  store.reserve_bytes = null;
  master.sweep();
  store.reserve_bytes = 0;
  await t.notThrowsAsync(changeMoves('later'));
});

test('a change does not count as unfinished while its request installs it', async (t) => {
  const { clock, master, run, holdInstallations } = await startCatalog(t);
  const release = holdInstallations();
  const changing = master.change('jobs', tagged(1));
  await clock.advance(10);
  master.sweep();
  t.deepEqual(master.unfinishedChanges(), []);
  release();
  await run(changing);
});

test('a change that an earlier master has left counts as unfinished while the sweep installs it', async (t) => {
  const { store, queue, master, run, holdInstallations } = await startCatalog(t);
  holdInstallations();
  await run(master.changeMoves(() => ({ queue: { ...queue, state: EntryState.UPDATING }, moves: {} })));
  const next = new CatalogMaster(store.queues.context, store.queues.connection);
  next.sweep();
  const problem = 'A change of queue "jobs" has not reached every partition.';
  t.deepEqual(next.unfinishedChanges(), [{ queue: 'jobs', problem }]);
});

test('an unfinished change keeps the cause of its failure during the next attempt', async (t) => {
  const { master, failInstallation } = await startCatalog(t);
  await failInstallation(new QueueError('unavailable', 'store 2 is down'));
  master.sweep();
  t.regex(master.unfinishedChanges()[0]?.problem ?? '', /: store 2 is down\.$/);
});

test('a follower does not install an unfinished change', async (t) => {
  const { cluster, clock, store, failInstallation } = await startCatalog(t);
  await failInstallation(REFUSAL);
  depose(store);
  const calls = recordCalls(cluster);
  await clock.advance(SWEEP_MS);
  t.is(calls('InstallPartition').length, 0);
});

test('a change that another master has finished meanwhile is not marked as ready again', async (t) => {
  const { clock, master, catalog, run, holdInstallations } = await startCatalog(t);
  const release = holdInstallations();
  const changing = master.change('jobs', tagged(1));
  await clock.advance(SWEEP_MS + 100);
  t.is(catalog.pending.size, 0);
  const { version } = catalog;
  release();
  await run(changing);
  t.is(catalog.version, version);
});

test('the lease groups of a pub get the queues that the pub gains in the files', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  const pubWith = (...queue_ids: number[]) => {
    const partitions = queue_ids.map((queue_id) => ({ store_id: 1, queue_id }));
    return { pub_id: 1, name: '', consumer_group_ids: [1], partitions };
  };
  cluster.pubs = [pubWith(0)];
  await run(client.catalog.putGroup('pub-1', 'workers'));
  cluster.pubs = [pubWith(0, 1)];
  await clock.advance(SWEEP_MS + 100);
  t.is(store.state.count, 2);
});
