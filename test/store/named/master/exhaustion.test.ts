/** Which requests a master refuses once memory, disk or a limit is used up, and which it must still serve. */
import test from 'ava';
import { encode } from '../../../../src/ts/protocol/messages.js';
import { ADMIN_GRANTS, digestOf, keyIdOf } from '../../../../src/ts/protocol/queues/keys.js';
import { checkRequestSize } from '../../../../src/ts/store/delivery/request_size.js';
import { MASTER_LIMITS } from '../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../src/ts/store/host/named_queues.js';
import { like } from '../../../support/like.js';
import { message } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { HOUR_MS, startWorkflows } from '../workflows/fixture.js';
import { startMaster } from './fixture.js';

type World = Awaited<ReturnType<typeof startWorkflows>>;
type Handler = Awaited<ReturnType<World['begin']>>;
type Write = (order: Handler, world: World) => Promise<unknown>;

const nothing: Write = async () => undefined;
const step: Write = (order) => order.step('a');
const firstPart: Write = (order) => order.spawn('parts', 1, { done: false });
const wait: Write = (order) => order.wait('approved', 'signal', HOUR_MS);
const signal: Write = ({ id }, world) => world.signal(id, 'approved');
const continuation: Write = (order) => order.continueAsNew();
const retry: Write = (order) => order.fail('a', { after: 'retry', attempt: 1 });

/** Each write, after what came before it while there was memory. A workflow frees its memory only by finishing. */
const WRITES: Record<'refuses' | 'accepts', Record<string, [before: Write, write: Write]>> = {
  refuses: {
    'a new step': [nothing, step],
    'a new spawn': [nothing, firstPart],
    'further children of a spawn': [firstPart, (order) => order.spawn('parts', 1, { first_index: 1 })],
    'a new wait': [nothing, wait],
    'the first failure of a step': [nothing, retry],
    'a signal that nothing waits for': [step, signal],
    'a continuation without a journal': [nothing, continuation],
    'a continuation with a send': [
      step,
      (order) => order.continueAsNew({ sends: [{ queue: 'parts', message: message('a') }] }),
    ],
  },
  accepts: {
    'a repeated step': [step, step],
    'the end of a spawn': [firstPart, (order) => order.spawn('parts', 1)],
    'the value of a step that has failed before': [retry, step],
    'a further failure of a step': [retry, (order) => order.fail('a', { after: 'retry', attempt: 2 })],
    'a signal that ends a wait': [wait, signal],
    'a continuation that replaces a journal': [step, continuation],
  },
};

for (const [verdict, writes] of Object.entries(WRITES)) {
  for (const [name, [before, write]] of Object.entries(writes)) {
    test(`a master without memory ${verdict} ${name}`, async (t) => {
      const world = await startWorkflows(t);
      const order = await world.begin();
      await before(order, world);
      world.store.memory_limits.state_bytes_max = 1;
      const writing = write(order, world);
      await (verdict === 'refuses' ? assertRefused(t, writing, 'queue_full', /memory/) : t.notThrowsAsync(writing));
    });
  }
}

test('a replica watches no more leases than its limit, until other watches end', async (t) => {
  const { cluster, store, run, send, receive, begin, call } = await startMaster(t);
  const limits = { ...MASTER_LIMITS, watched_leases_max: 3 };
  cluster.createQueues = (_store, options) => new NamedQueues({ ...options, limits });
  store.restart();
  await send('a', 'b');
  await receive();
  const both = { ids: [1, 2], leases: [1, 2], wait_ms: 1_000 };
  const held = [begin('WatchLeases', both), begin('WatchLeases', { ...both, ids: [1], leases: [1] })];
  await assertRefused(t, call('WatchLeases', both), 'overloaded');
  await run(Promise.all(held));
  await t.notThrowsAsync(call('WatchLeases', both));
});

test('a full disk whose allowance is used up takes no new key, but still the revocation of one', async (t) => {
  const { store, client, run, callCatalog } = await startMaster(t);
  const created_by = keyIdOf(digestOf('root'));
  const create = (name: string) => {
    const key = { name, digest: digestOf(name), grants: ADMIN_GRANTS, created_by };
    return callCatalog('CreateKey', { key, is_first: name === 'root' });
  };
  for (const name of ['root', 'old']) await create(name);
  store.reserve_bytes = 2 ** 30;
  const fill = async () => {
    for (let round = 0; round < 1_000; round += 1)
      await client.catalog.updateQueue('jobs', { tags: [{ name: 'note', value: `${round}`.padEnd(8_000) }] });
  };
  await assertRefused(t, run(fill()), 'store_full');
  const createMany = async () => {
    for (let count = 0; count < 100; count += 1) await create(`new-${count}`);
  };
  await assertRefused(t, createMany(), 'store_full');
  await t.notThrowsAsync(callCatalog('RevokeKey', { id: keyIdOf(digestOf('old')), revoked_by: created_by }));
});

test('the limit on the size of a settlement counts its ids, but not its results', (t) => {
  const sizeOf = (settlement: object) => checkRequestSize('Settle', encode('SettleRequest', { settlement }));
  t.notThrows(() => sizeOf({ results: [new Uint8Array(200_000)] }));
  like(
    t,
    t.throws(() => sizeOf({ ids: Array(200_000).fill(1) })),
    { reason: 'request_too_large' },
  );
});
