/** Changes of the catalog that share a command. */
import test from 'ava';
import { hasReason } from '../../../../../src/ts/protocol/queues/errors.js';
import { encodeCatalogCommand } from '../../../../../src/ts/store/cluster/catalog/state/feature.js';
import { AfterGapMachine } from '../../../../../src/ts/store/host/backup/after_gap.js';
import { CATALOG, callService, startMaster } from '../fixture.js';

const NAMES = Array.from({ length: 40 }, (_, number) => `queue-${number}`);

test('concurrent creations get their own ids, and share commands', async (t) => {
  const { store, client, run } = await startMaster(t);
  const before = store.log.count('catalog');
  await run(Promise.all(NAMES.map((name) => client.catalog.createQueue(name))));
  const commands = store.log.count('catalog') - before;
  t.true(commands <= 8, `${commands} commands`);
  store.restart();
  const { catalog } = store.machine.features(0);
  const entries = catalog.entries();
  t.is(new Set(entries.map(({ queue_uid }) => queue_uid)).size, 41);
  t.is(new Set(entries.map(({ partitions }) => partitions[0]?.queue_id)).size, 41);
  t.deepEqual([catalog.pending.size, catalog.loadOf(1)], [0, { partitions: 41, groups: 41 }]);
  await run(Promise.all(NAMES.map((name) => client.catalog.deleteQueue(name))));
  t.deepEqual([catalog.count, catalog.loadOf(1)], [1, { partitions: 1, groups: 1 }]);
});

test('a creation does not list the other queues', async (t) => {
  const { store, client, run } = await startMaster(t);
  store.machine.features(0).catalog.entries = () => t.fail('the catalog was listed');
  t.true((await run(client.catalog.createQueue('new'))).created);
});

test('a decision sees the earlier ones of its batch, and its refusal does not affect the others', async (t) => {
  const { store, run, stamp } = await startMaster(t);
  const settings = { fields: ['dead_letter_queue'], values: { dead_letter_queue: 'jobs' } };
  const create = (name: string, fields = {}) =>
    callService(store, 'CreateQueue', CATALOG, { name, change: stamp(), ...fields });
  const calls = [
    create('first'),
    create('source', { settings }),
    callService(store, 'DeleteQueue', CATALOG, { name: 'jobs', change: stamp() }).catch((error) => error),
    create('last'),
    create('last'),
  ] as const;
  const [, source, deletion, last, repeated] = await run(Promise.all(calls));
  t.true(hasReason(deletion, 'queue_in_use'));
  t.deepEqual([source.created, last.created, repeated.created], [true, true, true]);
});

test('a batch has no effect, and confirms nothing, if another command has changed the catalog first', async (t) => {
  const { store, run, queue } = await startMaster(t);
  const { catalog } = store.machine.features(0);
  store.log.intercept = () => {
    store.log.refuse(null);
    return store.log.propose(0, encodeCatalogCommand({ based_on: catalog.version, queue }));
  };
  const calls = ['a', 'b', 'c'].map((name) => callService(store, 'CreateQueue', CATALOG, { name }));
  for (const result of await run(Promise.allSettled(calls)))
    t.true(result.status === 'rejected' && hasReason(result.reason, 'unavailable'));
  t.is(catalog.count, 1);
});

test('a recovery applies the whole of a batch that follows a gap in the log', async (t) => {
  const { queue } = await startMaster(t);
  const following = [{ based_on: 1, queue: { ...queue, name: 'second' } }];
  const machine = new AfterGapMachine(1, 0, (counter) => counter);
  machine.apply(0, 1, [{ bytes: Buffer.concat(encodeCatalogCommand({ based_on: 0, queue, following })), offset: 0 }]);
  t.is(machine.features(0).catalog.count, 2);
});

test('a recovery applies a revocation that follows a gap in the log and a request that changed nothing', async (t) => {
  const { queue } = await startMaster(t);
  const change = { key: Buffer.alloc(16, 1) };
  const revocation = (id: string) => ({ based_on: 6, key_change: { key: { id, revoked_at_ms: 1 }, revision: 1 } });
  for (const unchanging of [
    { based_on: 6, change },
    { based_on: 5, queue, following: [{ based_on: 6, change }] },
  ]) {
    const machine = new AfterGapMachine(1, 0, (counter) => counter);
    // The old cluster refused the last command, because the one before it had used its version.
    const commands = [unchanging, revocation('revoked'), revocation('late')];
    for (const [index, command] of commands.entries())
      machine.apply(0, index + 1, [{ bytes: Buffer.concat(encodeCatalogCommand(command)), offset: 0 }]);
    const ids = Array.from(machine.features(0).catalog.keys.entries(), ({ id }) => id);
    t.deepEqual(ids, ['revoked']);
  }
});
