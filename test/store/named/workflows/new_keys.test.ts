/** Replays and redrives of a queue with `stable_keys`, through the masters: across queues, restarts, moves and restores. */

import test, { type ExecutionContext } from 'ava';
import { identitiesOf } from '../../../../src/ts/store/features/identities/state/identities.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import {
  type DeadLetterRemoval,
  removeDeadLetters,
} from '../../../../src/ts/store_client/queues/admin/dead_letter_removal.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { like } from '../../../support/like.js';
import { HOUR_MS, joined, levelFor, startWorkflows } from './fixture.js';

const STABLE = { stable_keys: true };

async function startOrders(
  t: ExecutionContext,
  settings: NewQueueSettings = {},
  child_settings: NewQueueSettings = {},
) {
  const world = await startWorkflows(t, { ...STABLE, ...settings }, child_settings, levelFor(settings));
  const { client, run, clock, store } = world;
  const next = (queue = 'orders') => world.next(queue, STABLE);
  return {
    ...world,
    next,
    poll: () => world.poll('orders', STABLE),
    begin: () => world.send().then(() => next()),
    replay: (new_keys = false, queue = 'orders') => run(client.admin.replay(queue, 'default', 0, {}, { new_keys })),
    redrive: (removal: Partial<DeadLetterRemoval> = {}) =>
      run(removeDeadLetters(client, 'orders', { action: 'redrive', ...removal }, {})),
    moved: () => clock.until('the dead letter has moved', () => store.partition('orders').group(1).dead.count === 0),
  };
}

test('each use of new_keys gives another renewal, which outlasts a retry, a restart, a restore and a move', async (t) => {
  const { begin, next, replay, redrive, restart, store, clock, client, run } = await startOrders(t);
  const first = await begin();
  await replay(true);
  const replayed = await next();
  await replayed.nack({ dead: true });
  await redrive({ new_keys: true });
  const redriven = await next();
  await redriven.nack({ dead: true });
  await redrive({ new_keys: true, reason: '' });
  let order = await next();
  const { renewal } = order;
  t.is(first.renewal, 0);
  t.is(new Set([0, replayed.renewal, redriven.renewal, renewal]).size, 4);
  const move = async () => {
    await run(client.moves.start({ queue: 'orders', stores: [2] }));
    await clock.until('the move has ended', () => store.machine.features(0).catalog.moves.by_id.size === 0);
  };
  for (const event of [() => undefined, replay, restart, () => store.backUp()(), move]) {
    await order.nack();
    await event();
    await clock.advance(5_000);
    order = await next();
    t.is(order.renewal, renewal);
  }
});

test('a repeated request renews once, and replays once', async (t) => {
  const { begin, next, poll, replay, client, run, clock } = await startOrders(t);
  await begin();
  const began_ms = clock.monotonic_ms();
  const request = (is_repeated: boolean) => {
    const change = { id: 'one change', began_ms, until_ms: began_ms + 60_000, is_repeated };
    return run(client.admin.replay('orders', 'default', 0, { change }, { new_keys: true }));
  };
  t.is(await request(false), 1);
  const first = await next();
  await first.ack();
  t.deepEqual([await request(true), await poll()], [1, []]);
  await replay();
  t.is((await next()).renewal, first.renewal);
});

test('a replay after a restore does not repeat a renewal of the lost cluster', async (t) => {
  const { begin, next, replay, store, clock } = await startOrders(t);
  await (await begin()).ack();
  const restore = store.backUp();
  await replay(true);
  const lost = await next();
  restore();
  await clock.advance(5_000);
  await replay(true);
  t.false([0, lost.renewal].includes((await next()).renewal));
});

test('new_keys is refused without stable_keys', async (t) => {
  const { begin, replay, redrive, store } = await startOrders(t, { stable_keys: false });
  await (await begin()).nack({ dead: true });
  for (const request of [() => replay(true), () => redrive({ new_keys: true })])
    like(t, await t.throwsAsync(request), { reason: 'invalid_argument', field: 'new_keys' });
  t.is(store.partition('orders').group(1).dead.count, 1);
});

test('a renewal comes back from the dead-letter queue after the history has lost it, unless the redrive gives another', async (t) => {
  const { begin, next, replay, redrive, moved, clock, store } = await startOrders(t, {
    dead_letter_queue: 'parts',
    history_ms: 1_000,
  });
  await begin();
  await replay(true);
  const renewals: number[] = [];
  for (const new_keys of [false, true, false, false]) {
    const order = await next();
    renewals.push(order.renewal);
    await order.nack({ dead: true });
    await moved();
    await clock.until('the history is empty', () => store.partition('orders').messages.count === 0);
    t.is(identitiesOf(store.partition('orders').group(1))?.renewals.state_bytes, 0);
    t.is(await redrive({ new_keys }), 1);
  }
  const [first = 0, , second = 0] = renewals;
  t.deepEqual(renewals, [first, first, second, second]);
  t.is(new Set([0, first, second]).size, 3);
});

for (const state of ['running', 'acknowledged', 'dead again'] as const) {
  test(`a moved dead letter whose replay is ${state} runs ${state === 'dead again' ? 'once' : 'no'} more`, async (t) => {
    const { begin, next, poll, replay, redrive, moved, store, child_store } = await startOrders(t, {
      dead_letter_queue: 'parts',
    });
    await (await begin()).nack({ dead: true });
    await moved();
    await replay();
    const order = await next();
    if (state !== 'running') await (state === 'acknowledged' ? order.ack() : order.nack({ dead: true }));
    await moved();
    await redrive();
    t.is(child_store.partition('parts').group(1).ledger.open_count, 0);
    if (state === 'running') await order.ack();
    t.is(store.partition('orders').group(1).ledger.open_count, Number(state === 'dead again'));
    t.is((await poll()).length, Number(state === 'dead again'));
  });
}

test('a redrive with new_keys runs a moved dead letter although its replay has succeeded', async (t) => {
  const { begin, next, replay, redrive, moved } = await startOrders(t, { dead_letter_queue: 'parts' });
  await (await begin()).nack({ dead: true });
  await moved();
  await replay();
  await (await next()).ack();
  await redrive({ new_keys: true });
  t.not((await next()).renewal, 0);
});

test('a parent stops counting a child as dead once a replay has taken its dead letter', async (t) => {
  const { begin, next, replay, store, clock } = await startOrders(t, {}, STABLE);
  const order = await begin();
  await order.spawn('pack', 1, { on_dead_child: 'wait' });
  await order.wait('packed', 'children');
  const deadChildren = () => {
    const group = store.partition('orders').group(1);
    return workflowsOf(group)?.awaitedChildrenOf(group, order.sequence_number).dead;
  };
  await (await next('parts')).nack({ dead: true });
  await clock.until('the parent knows of the dead child', () => deadChildren() === 1);
  await replay(false, 'parts');
  await clock.until('the parent knows that the child runs', () => deadChildren() === 0);
  await (await next('parts')).ack();
  t.deepEqual(await (await next()).wait('packed', 'children', HOUR_MS), joined(1, 1, 0));
});

test('neither a replay nor new_keys changes a dead letter history_lost', async (t) => {
  const { send, poll, replay, redrive, store, clock, client, run } = await startOrders(t);
  const id = await send();
  store.backUp()();
  await clock.advance(5_000);
  await run(client.status.abort('orders', id, {}));
  t.deepEqual([await replay(), await replay(true), await poll()], [0, 0, []]);
  await redrive({ new_keys: true });
  t.is(identitiesOf(store.partition('orders').group(1))?.renewals.is_empty ?? true, true);
  t.is(store.partition('orders').group(1).dead.count, 1);
});
