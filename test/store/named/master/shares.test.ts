/** `concurrency` and `max_bytes` in a queue with several partitions, in virtual time. */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { planShares } from '../../../../src/ts/store/features/shares/master/plan.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { partitionOfKey } from '../../../../src/ts/store_client/queues/sending/partitioning.js';
import { like } from '../../../support/like.js';
import { fc } from '../../../support/seeded.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from '../fixture.js';

const SETTLED_MS = 3_000;

async function start(t: ExecutionContext, settings: NewQueueSettings, store_ids: number[] = []) {
  const virtual = startVirtual(t);
  const { cluster, client, clock, run } = virtual;
  for (const store_id of store_ids) cluster.addStore(store_id);
  const { queue } = await run(client.catalog.createQueue('q', { lease_ms: 3_600_000, partitions: 4, ...settings }));
  const tenants = Array.from({ length: 100 }, (_, at) => `tenant ${at}`);
  const to = (index: number, body = 'job') =>
    message(body, { tenant: tenants.find((tenant) => partitionOfKey(queue, tenant) === index) });
  const fill = (index: number, count: number) => run(sendAll(client, 'q', ...Array(count).fill(to(index))));
  /** Receives all that the limit allows, once the shares have moved. */
  const take = async () => {
    await clock.advance(SETTLED_MS);
    const taken = [];
    for (const _ of queue.partitions) taken.push(...(await run(client.receive('q', { max: 100 }))));
    return taken;
  };
  const partitions = () => cluster.stores.flatMap(({ state }) => [...state.values()]).sort((a, b) => a.index - b.index);
  const shares = () => partitions().map((partition) => partition.shareOf(1));
  const setShare = (index: number, command: object) =>
    run(virtual.store.queues.connection.callPartition('SetShare', { queue, index, group_id: 1 }, { command }));
  /** The methods that the stores call while some time passes. */
  const calledMethods = async () => {
    const { call } = cluster.rpc;
    const methods: string[] = [];
    cluster.rpc.call = (...request) => {
      methods.push(request[2]);
      return call(...request);
    };
    await clock.advance(SETTLED_MS);
    return methods;
  };
  return { ...virtual, queue, to, fill, take, shares, setShare, calledMethods };
}

test('one partition can use all of the concurrency, and no more', async (t) => {
  const { fill, take } = await start(t, { concurrency: 8 });
  await fill(2, 30);
  t.is((await take()).length, 8);
  t.is((await take()).length, 0);
});

test('a second busy partition gets half of the concurrency as the first one frees it', async (t) => {
  const { client, run, fill, take, shares } = await start(t, { concurrency: 8 });
  await fill(2, 30);
  const running = await take();
  await fill(1, 30);
  t.is((await take()).length, 0, 'the limit is in use');
  await run(client.leases.ack('q', receiptsOf(running.slice(0, 3))));
  t.is((await take()).length, 3);
  t.deepEqual(shares(), [0, 3, 4, 0]);
});

test('the shares become equal again after a burst, and balancing stops', async (t) => {
  const { clock, client, run, fill, take, shares, calledMethods } = await start(t, { concurrency: 9 });
  await fill(2, 9);
  await run(client.leases.ack('q', receiptsOf(await take())));
  await clock.advance(SETTLED_MS);
  t.deepEqual(shares(), [3, 2, 2, 2]);
  t.false((await calledMethods()).includes('GetShare'));
});

test('a former master stops balancing, although a backlog remains', async (t) => {
  const { store, clock, fill, take, calledMethods } = await start(t, { concurrency: 8 });
  await fill(2, 30);
  await take();
  // The store keeps answering, as the next master would.
  store.queues.context.leads = () => false;
  await clock.advance(SETTLED_MS);
  t.false((await calledMethods()).includes('GetShare'));
});

test('moved shares survive a checkpoint, and follow a lowered limit at once', async (t) => {
  const { store, client, run, fill, clock, shares } = await start(t, { concurrency: 8 });
  await fill(2, 30);
  await clock.advance(SETTLED_MS);
  store.checkpoint();
  store.restart();
  store.log.intercept = (operation) => {
    if (operation === 'other') throw new PhxError('PROPOSE_FAST_REJECT', 'no share may move');
  };
  t.deepEqual(shares(), [0, 0, 8, 0]);
  await run(client.catalog.updateQueue('q', { concurrency: 4 }));
  t.deepEqual(shares(), [0, 0, 4, 0]);
});

test('a late or repeated step of a round changes no share', async (t) => {
  const { setShare } = await start(t, { concurrency: 8 });
  like(t, await setShare(0, { round: 5, limit: 8, share: 7 }), { share: 2, is_refused: false }, 'it cannot raise');
  like(t, await setShare(0, { round: 5, limit: 8, share: 1 }), { share: 2, is_refused: true });
  like(t, await setShare(0, { round: 4, limit: 8, share: 8, is_raise: true }), { share: 2, is_refused: true });
  like(t, await setShare(0, { round: 6, limit: 16, share: 1 }), { share: 2, is_refused: true });
});

test('a step of a round is refused if its share exceeds the limit', async (t) => {
  const { setShare } = await start(t, { concurrency: 8 });
  await setShare(0, { round: 5, limit: 8, share: 2 });
  like(t, await t.throwsAsync(setShare(0, { round: 5, limit: 8, share: 9, is_raise: true })), {
    reason: 'invalid_argument',
  });
});

test('the backlog of a paused group moves no share', async (t) => {
  const { client, clock, run, fill, shares } = await start(t, { concurrency: 8 });
  await run(client.catalog.setPaused('q', 'default', true));
  await fill(2, 30);
  await clock.advance(SETTLED_MS);
  t.deepEqual(shares(), [2, 2, 2, 2]);
});

test('a deleted group leaves no share behind', async (t) => {
  const { store, client, run, setShare } = await start(t, { concurrency: 8 });
  await setShare(0, { round: 5, limit: 8, share: 1 });
  await run(client.catalog.deleteGroup('q', 'default'));
  t.is(store.partition('q').shares?.roundOf(1), 0);
});

test('a round hands out nothing after another round has overtaken it', async (t) => {
  const { cluster, clock, fill, shares, setShare } = await start(t, { concurrency: 8 });
  const { call } = cluster.rpc;
  const held: (() => void)[] = [];
  cluster.rpc.call = async (...request) => {
    if (request[2] === 'SetShare' && held.length < 4) await new Promise<void>((resolve) => held.push(resolve));
    return call(...request);
  };
  await fill(2, 30);
  await clock.advance(20);
  t.is(held.length, 4);
  await setShare(0, { round: 1_000_000, limit: 8, share: 0 });
  for (const resume of held) resume();
  await clock.advance(20);
  t.deepEqual(shares(), [0, 0, 2, 0]);
  await clock.advance(SETTLED_MS);
  t.deepEqual(shares(), [0, 0, 8, 0], 'the next round repairs it');
});

test('across stores, an idle partition keeps a slot for the time when the other store is down', async (t) => {
  const { cluster, fill, take } = await start(t, { concurrency: 8, partitions: 2 }, [2]);
  await fill(0, 30);
  t.is((await take()).length, 7);
  t.is(cluster.stores.filter(({ state }) => state.count === 1).length, 2);
});

test('one partition can use all of max_bytes, and no partition gets more', async (t) => {
  const { client, run, to } = await start(t, { max_bytes: 10_500 });
  const send = async (index: number) => (await run(client.send('q', [to(index, 'x'.repeat(1_000))])))[0]?.error?.reason;
  for (let sent = 0; sent < 10; sent += 1) t.is(await send(2), undefined);
  t.is(await send(2), 'queue_full');
  t.is(await send(1), 'queue_full');
  await run(client.leases.ack('q', receiptsOf(await run(client.receive('q', { max: 1 })))));
  t.is(await send(1), undefined, 'the freed space serves another partition at once');
});

test('a message may be larger than an equal share of max_bytes', async (t) => {
  const { client, run, to } = await start(t, { max_bytes: 10_000 });
  t.is((await run(client.send('q', [to(1, 'x'.repeat(9_000))])))[0]?.error, undefined);
  t.is((await run(client.send('q', [to(1, 'x'.repeat(10_000))])))[0]?.error?.reason, 'message_too_large');
});

test('sends to a full queue write nothing', async (t) => {
  const { store, client, run, to } = await start(t, { max_bytes: 10_000 });
  await run(sendAll(client, 'q', to(1, 'x'.repeat(9_000))));
  const before = store.log.count('other');
  for (const index of [0, 1, 2, 3]) await run(client.send('q', [to(index, 'x'.repeat(2_000))]));
  t.is(store.log.count('other'), before);
});

test('a message that the concurrency holds back says so', async (t) => {
  const { client, run, fill, take } = await start(t, { concurrency: 4 });
  const last = (await fill(2, 5)).at(-1) ?? '';
  const running = await take();
  const waitingFor = async () => (await run(client.status.find('q', last))).groups[0]?.details?.waiting_for;
  t.is(await waitingFor(), 'concurrency');
  await run(client.leases.ack('q', receiptsOf(running)));
  t.is(await waitingFor(), 'worker');
});

test('a plan hands out exactly the limit, and no partition has a surplus while another lacks', (t) => {
  const needs = fc.array(fc.nat(40), { minLength: 2, maxLength: 8 });
  fc.assert(
    fc.property(fc.integer({ min: 8, max: 100 }), needs, (limit, needs) => {
      const shares = planShares(limit, needs, 0);
      const surpluses = shares.map((share, index) => share - (needs[index] ?? 0));
      t.is(
        shares.reduce((sum, share) => sum + share),
        limit,
      );
      t.false(surpluses.some((each) => each > 0) && surpluses.some((each) => each < 0));
    }),
  );
});

test('the shares still move after a reply of the catalog has lacked the queue', async (t) => {
  const { store, fill, take } = await start(t, { concurrency: 8 });
  const misses = store.missLookups(1);
  await fill(2, 30);
  t.is((await take()).length, 8);
  t.true(misses.left <= 0);
});
