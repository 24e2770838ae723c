/** What clients and new queues see of a move or a restore. */
import test from 'ava';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { targetOf } from '../../../../src/ts/store/host/context.js';
import { KnownPlacements } from '../../../../src/ts/store_client/queues/connection/known_placements.js';
import { like } from '../../../support/like.js';
import { message, sendAll } from '../fixture.js';
import { startMoves } from './fixture.js';

test('a frozen partition offers its messages to no receiver', async (t) => {
  const { source, send, stopAt } = await startMoves(t);
  await send('a');
  const available = () => source.queues.lines.availability.available(targetOf(source.partition('jobs'), 1));
  t.is(available(), 1);
  await stopAt('state');
  t.is(available(), 0);
});

test("a client that has seen a queue's entry after a move uses the new address for older entries too", async (t) => {
  const { cluster, clock, run, move } = await startMoves(t);
  const read = () => run(cluster.connect().catalog.getQueue('jobs'));
  const placements = new KnownPlacements(clock, read);
  const before = await read();
  await move();
  const stores = [before, await read(), before].map((entry) => placements.addressOf(entry, 0).store_id);
  t.deepEqual(stores, [2, 3, 3]);
});

test('a queue that is created in a restored store numbers its messages above those of the lost state', async (t) => {
  const { client, run, source, backUp } = await startMoves(t);
  backUp(source)();
  await run(client.catalog.createQueue('newer', { stores: [2] }));
  await run(sendAll(client, 'newer', message('a')));
  t.true(source.partition('newer').end_position > 2 ** 33);
});

test('a restored catalog finds the queues of a store once that store lists its partitions', async (t) => {
  const { cluster, client, run, first, backUp, clock, catalog } = await startMoves(t);
  const restore = backUp(first);
  await run(client.catalog.createQueue('newer', { stores: [2] }));
  const { call } = cluster.rpc;
  cluster.rpc.call = async (...request) =>
    request[0].port === 2 && request[2] === 'ListPartitions'
      ? { result: RetCode.SYS, body: Buffer.alloc(0) }
      : call(...request);
  restore();
  await clock.advance(5_000);
  t.is(catalog().get('newer'), undefined);
  cluster.rpc.call = call;
  await clock.advance(30_000);
  like(t, catalog().get('newer'), { partitions: [{ store_id: 2 }] });
});
