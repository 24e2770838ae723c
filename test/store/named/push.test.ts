/** The push settings in the catalog, on a store in virtual time. Nothing here connects to a URL. */
import { inspect } from 'node:util';
import test from 'ava';
import { CATALOG_GROUP } from '../../../src/ts/store/cluster/catalog/state/feature.js';
import { Catalog } from '../../../src/ts/store/cluster/catalog/state/state.js';
import { like } from '../../support/like.js';
import { credentials, PUSH, SECRET, start } from './push_setup.js';

const EARLIER_SECRETS = ['B', 'C'].map((letter) => `whsec_${letter.repeat(32)}`);

test('a second rotation keeps the first secret', async (t) => {
  const { store, setPush } = await start(t);
  for (const secret of EARLIER_SECRETS) await setPush({ credentials: { secret } });
  const declare = async () => (await setPush({ credentials: { secret: SECRET } })).group?.push?.revision;
  t.is(await declare(), await declare());
  const snapshot = Buffer.concat(store.queues.context.options.machine.features(CATALOG_GROUP).catalog.encode());
  t.deepEqual(
    EARLIER_SECRETS.map((secret) => snapshot.includes(secret)),
    [true, true],
  );
});

test("the credentials are in the catalog's snapshot, but in no partition and no reply about the queue", async (t) => {
  const { store, client, run, setPush } = await start(t);
  for (const secret of [...EARLIER_SECRETS, SECRET]) await setPush({ credentials: { secret } });
  await setPush();
  const { catalog } = client;
  const queue = await run(catalog.getQueue('jobs'));
  const { context } = store.queues;
  const partition = context.find({ queue_uid: queue.queue_uid, queue_id: queue.partitions[0]?.queue_id ?? 0 });
  const shown = [
    queue,
    partition?.queue,
    await setPush({ concurrency: 2 }),
    await run(catalog.getPush('jobs', 'default')),
    await run(catalog.listQueues()),
    await run(catalog.createQueue('jobs')),
    await run(catalog.updateQueue('jobs', { lease_ms: 5 })),
    await run(catalog.putGroup('jobs', 'default', { max_attempts: 7 })),
    await run(catalog.setPaused('jobs', 'default', true)),
  ];
  for (const each of shown) {
    t.true(inspect(each, { depth: null }).includes(PUSH.url));
    t.notRegex(inspect(each, { depth: null }), /whsec_|x-token|hidden-value/);
  }
  const restored = Catalog.decode(Buffer.concat(context.options.machine.features(CATALOG_GROUP).catalog.encode()));
  like(t, restored.get('jobs')?.groups[0]?.push?.credentials, { secret: SECRET, ...credentials });
});

test('only a receive with the current revision of the push settings gets messages', async (t) => {
  const { client, run, setPush } = await start(t);
  const revisionAfter = async (fields: object): Promise<number> => (await setPush(fields)).group?.push?.revision ?? 0;
  const [old, same, current] = [
    await revisionAfter({}),
    await revisionAfter({}),
    await revisionAfter({ timeout_ms: 2 }),
  ];
  t.is(same, old, 'the same settings change nothing');
  await run(client.send('jobs', [{ body: Uint8Array.of(1) }]));
  for (const push_revision of [0, old]) {
    like(t, await t.throwsAsync(run(client.receive('jobs', { push_revision }))), { reason: 'group_pushes' });
  }
  like(t, await run(client.receive('jobs', { push_revision: current })), [{ attempt: 1 }]);
});
