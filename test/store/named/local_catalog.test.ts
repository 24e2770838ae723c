/** The queues of store 2 while store 1, which has the catalog, is down. */
import test, { type ExecutionContext } from 'ava';
import { PartitionCatalog } from '../../../src/ts/store/cluster/catalog/local_catalog.js';
import { message, receiptsOf, sendAll } from './fixture.js';
import { startMoves } from './moves/fixture.js';
import { assertRefused } from './shared_store.js';

/** `stranger` is a client that has not used any queue. */
async function startWithLocalCatalog(t: ExecutionContext) {
  const world = await startMoves(t, { partitions: 2, tags: [{ name: 'team', value: 'billing' }] });
  const { cluster, clock, source, first } = world;
  const local_catalog = new PartitionCatalog(clock);
  const outage = { is_noticed: false };
  local_catalog.source = { store_id: 2, states: () => [source.state], isCatalogDown: () => outage.is_noticed };
  const topology = { catalog_store: 1, removed_stores: [], local_catalog };
  cluster.serve_topology = topology;
  const setDown = (is_down: boolean): void => {
    first.is_reachable = !is_down;
    outage.is_noticed = is_down;
  };
  return { setDown, outage, stranger: cluster.connect(), ...world };
}

test('a client that has never used a queue sends and receives, with ids that stay valid', async (t) => {
  const { setDown, stranger, client, run } = await startWithLocalCatalog(t);
  setDown(true);
  const ids = await run(sendAll(stranger, 'jobs', message('a', { key: 'a' }), message('b', { key: 'd' })));
  const received = [
    ...(await run(stranger.receive('jobs', { max: 9 }))),
    ...(await run(stranger.receive('jobs', { max: 9 }))),
  ];
  t.deepEqual(received.map(({ id }) => id).sort(), ids.sort());
  setDown(false);
  t.deepEqual((await run(client.leases.ack('jobs', receiptsOf(received)))).filter(Boolean), []);
});

test('a dead letter reaches its dead_letter_queue in the same store', async (t) => {
  const { setDown, stranger, client, run, send, receive } = await startWithLocalCatalog(t);
  await run(client.catalog.createQueue('failed', { stores: [2] }));
  await run(client.catalog.updateQueue('jobs', { dead_letter_queue: 'failed' }));
  setDown(true);
  await send('a');
  await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true }));
  t.is((await run(stranger.receive('failed', { wait_ms: 10_000 }))).length, 1);
});

test('a read that begins before the outage is noticed ends once it is', async (t) => {
  const { first, outage, stranger, run, clock } = await startWithLocalCatalog(t);
  first.is_reachable = false;
  const reading = stranger.catalog.getQueue('jobs');
  await clock.advance(6_000);
  outage.is_noticed = true;
  t.is((await run(reading)).name, 'jobs');
});

test('an entry without tags replaces no complete one, and is replaced once the catalog is back', async (t) => {
  const { setDown, stranger, client, run, clock } = await startWithLocalCatalog(t);
  const tagsOf = async (reader: typeof client) =>
    (await run(reader.catalog.withQueue('jobs', undefined, async (entry) => entry))).settings?.tags.length;
  setDown(true);
  await run(client.catalog.getQueue('jobs'));
  t.is(await tagsOf(client), 1);
  t.is(await tagsOf(stranger), 0);
  setDown(false);
  await clock.advance(1_000);
  t.is(await tagsOf(stranger), 1);
});

test('a queue that is also in another store stays unknown', async (t) => {
  const { setDown, stranger, run, move } = await startWithLocalCatalog(t);
  await move([2, 3]);
  setDown(true);
  await assertRefused(t, run(stranger.catalog.getQueue('jobs', { timeout_ms: 7_000 })), 'unavailable');
});
