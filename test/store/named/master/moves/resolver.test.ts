/** What becomes of a copy that does not serve, for each answer of the catalog. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { Init, LocateResponse } from '../../../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { placementAt } from '../../../../../src/ts/protocol/queues/placement.js';
import { CopyResolver } from '../../../../../src/ts/store/cluster/moves/master/resolver.js';
import type { QueueConnection } from '../../../../../src/ts/store_client/queues/connection/connection.js';
import type { VirtualStore } from '../../../../support/virtual_store.js';
import { CATALOG, callService, startMaster } from '../fixture.js';
import { EPOCH, startCopying } from './fixture.js';

type Clock = Awaited<ReturnType<typeof startMaster>>['clock'];

/**
 * Lets a store ask once about its copies, and resolves to its requests to the catalog. Every other copy is absent.
 * Without an answer, the partition is moving. The real catalog answers GetQueue, unrecorded.
 */
async function resolve(store: VirtualStore, clock: Clock, answer?: Init<LocateResponse> | Error) {
  const requests: { method: string; fields: object }[] = [];
  const connection = {
    callAddress: async () => ({ state: 'absent' }),
    async callCatalog(method: string, fields: object) {
      if (method === 'GetQueue') return callService(store, method, CATALOG, fields);
      requests.push({ method, fields });
      if (answer instanceof Error) throw answer;
      return complete('LocateResponse', answer ?? { is_moving: true });
    },
  };
  new CopyResolver(store.queues.context, connection as unknown as QueueConnection).sweep(0);
  await clock.advance(10);
  return requests;
}

test('a complete copy serves if the catalog lists it, although its move is forgotten', async (t) => {
  const { copy, target, to, clock } = await startCopying(t);
  await copy();
  await resolve(target, clock, { placement: placementAt(to, 0, EPOCH) });
  t.is(target.state.serving().length, 1);
});

test('a failed question is logged', async (t) => {
  const { store, target, clock, run } = await startMaster(t);
  await run(store.queues.context.apply(target, 'move', { step: 'suspend' }));
  await resolve(store, clock, new QueueError('unavailable', 'the catalog is down'));
  t.regex(store.lines.join('\n'), /cannot confirm a partition.*the catalog is down/);
});

test('a frozen copy is not confirmed while the catalog says that it is moving', async (t) => {
  const { store, target, clock, run } = await startMaster(t);
  for (const step of ['freeze', 'suspend']) await run(store.queues.context.apply(target, 'move', { step, epoch: 1 }));
  await resolve(store, clock);
  t.true(store.state.placements.find(target)?.is_unconfirmed);
});

for (const starts_empty of [false, true]) {
  const title = starts_empty ? 'is not offered for one that is to start empty' : 'is offered for one that is lost';
  test(`an older copy ${title}`, async (t) => {
    const { store, target, clock, run } = await startMaster(t);
    await run(store.queues.context.apply(target, 'move', { step: 'suspend' }));
    const placement = { ...placementAt({ ...target, store_id: 2 }, 0, EPOCH), starts_empty };
    const requests = await resolve(store, clock, { placement });
    t.is(
      requests.some(({ fields }) => 'survivor' in fields),
      !starts_empty,
    );
  });
}

test('a paused restore asks the catalog to pause only those of its groups that are running', async (t) => {
  const { store, target, clock, run, callCatalog } = await startMaster(t, { groups: ['paused', 'running'] });
  await callCatalog('PauseGroup', { queue: 'jobs', group: { name: 'paused', paused: true } });
  await run(store.queues.context.apply(target, 'move', { step: 'suspend' }));
  store.state.placements.ensure(target).pause_groups = [1, 2];
  t.deepEqual((await resolve(store, clock, { placement: placementAt(target, 0, 0) })).slice(1), [
    { method: 'PauseGroup', fields: { queue: 'jobs', group: { name: 'running', paused: true } } },
  ]);
});
