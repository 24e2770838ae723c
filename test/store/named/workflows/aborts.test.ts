/** The aborts that a handler catches. */
import test, { type ExecutionContext } from 'ava';
import { isAbortPending } from '../../../../src/ts/store/features/workflows/state/abort_requests.js';
import { like } from '../../../support/like.js';
import { message } from '../fixture.js';
import { assertRefused } from '../shared_store.js';
import { HOUR_MS, startWorkflows } from './fixture.js';

const PAID = { name: 'paid', for: 'signal' } as const;

/** Starts with a running handler that catches aborts, and has yet to write. */
async function startCatching(t: ExecutionContext) {
  const world = await startWorkflows(t, { keep_results: true });
  const { client, run, handle, store } = world;
  const next = async () => handle(await world.next(), 'orders', 'throw');
  const id = await world.send({ dedup_id: 'trip', dedup_mode: 'pending' });
  return {
    ...world,
    id,
    next,
    order: await next(),
    abort: (force = false) => run(client.status.abort('orders', id, { reason: 'left', force })),
    status: async () => (await run(client.status.find('orders', id))).groups[0],
    hasNotice: () => isAbortPending(store.partition('orders').group(1), 1),
  };
}

/** Starts with a handler that has recorded the error of an abort. */
async function startCleaningUp(t: ExecutionContext) {
  const world = await startCatching(t);
  await world.order.suspend(PAID);
  await world.abort();
  const order = await world.next();
  await order.fail('paid', { aborted: true });
  return { ...world, order };
}

test('an abort wakes the workflow, whose wait then refuses to suspend it', async (t) => {
  const { order, abort, next, restart, hasNotice } = await startCatching(t);
  await order.suspend(PAID);
  like(t, (await abort()).groups, [{ state: 'ready', reason: 'left', details: { abort_requested: true } }]);
  restart();
  const woken = await next();
  t.true(woken.start?.abort_requested);
  t.false(hasNotice(), 'a notice would make the worker give the message back');
  like(t, await woken.suspend(PAID), { suspended: false, abort_requested: true, rank: 0 });
});

test('a running handler learns of an abort with its next step, whose value is recorded', async (t) => {
  const { order, abort, hasNotice } = await startCatching(t);
  await order.step('a');
  await abort();
  t.true(hasNotice());
  like(t, await order.step('b'), { rank: 2, abort_requested: true });
});

test('an abort during the first action is caught too', async (t) => {
  const { order, abort, status } = await startCatching(t);
  await abort();
  await order.step('a');
  await order.nack({ delay_ms: HOUR_MS });
  like(t, await status(), { state: 'delayed', reason: 'left' });
});

test('a forced abort during the first action is not caught', async (t) => {
  const { order, abort, status } = await startCatching(t);
  for (const force of [false, true]) await abort(force);
  await order.step('a');
  await order.nack();
  t.is((await status())?.details?.outcome, 'aborted');
});

test('an abort ends the backoff of a workflow that catches it', async (t) => {
  const { order, abort } = await startCatching(t);
  await order.step('a');
  await order.nack({ delay_ms: HOUR_MS });
  like(t, (await abort()).groups, [{ state: 'ready' }]);
});

const BACKOFF = { pending: [{ name: 'undo', attempt: 1 }] };

/** Starts with a handler that is aborted while it runs, and whose step has begun a backoff. */
async function startBackingOff(t: ExecutionContext) {
  const world = await startCatching(t);
  await world.order.invoke('child');
  await world.order.fail('undo', { after: 'retry', attempt: 1, delay_ms: 10_000 });
  await world.abort();
  const redeliver = () => world.order.nack().then(world.next);
  return { ...world, redeliver };
}

test('a lease from before an abort cannot suspend the message for a backoff', async (t) => {
  const { order } = await startBackingOff(t);
  like(t, await order.suspend(BACKOFF), { suspended: false, abort_requested: true });
});

test('a later lease can, and the abort stays pending without waking the message', async (t) => {
  const { redeliver, abort, restart, poll, clock, next, status } = await startBackingOff(t);
  t.true((await (await redeliver()).suspend(BACKOFF)).suspended);
  await abort();
  restart();
  t.deepEqual(await poll('orders', { wait_ms: 5_000 }), []);
  like(t, await status(), { state: 'delayed', details: { abort_requested: true } });
  await clock.advance(5_000);
  const woken = await next();
  t.true(woken.start?.abort_requested);
  like(t, await woken.suspend(BACKOFF), { due: [0], abort_requested: true });
});

test('a later lease cannot suspend an aborted message for a wait or a child', async (t) => {
  const order = await (await startBackingOff(t)).redeliver();
  t.false((await order.suspend({ ...PAID, ...BACKOFF })).suspended);
  t.false((await order.suspend({ pending: [...BACKOFF.pending, { name: 'child' }] })).suspended);
});

test('a forced abort ends a backoff that has outlasted an abort', async (t) => {
  const { redeliver, abort, status } = await startBackingOff(t);
  await (await redeliver()).suspend(BACKOFF);
  await abort(true);
  t.is((await status())?.details?.outcome, 'aborted');
});

test('the clean-up may wait and fail as usual, and a second abort does not disturb it', async (t) => {
  const { order, abort, next, status } = await startCleaningUp(t);
  t.true((await order.wait('refund', 'time', 1_000)).suspended);
  like(t, (await abort()).groups, [{ state: 'delayed' }]);
  const woken = await next();
  t.is(woken.start, undefined);
  await woken.nack({ dead: true });
  t.is((await status())?.details?.outcome, 'dead_lettered');
});

test('the outcome is aborted if the handler ends with the error, also after a redrive of its clean-up', async (t) => {
  const { order, redrive, next, status } = await startCleaningUp(t);
  await order.nack({ dead: true });
  await redrive();
  const again = await next();
  await again.fail('paid', { after: 'end', aborted: true });
  await again.nack();
  like(t, await status(), { reason: 'left', details: { outcome: 'aborted' } });
});

test('a handler cannot confirm an abort that was not requested', async (t) => {
  const { order, status } = await startCatching(t);
  await order.fail('a', { after: 'end', aborted: true });
  await order.nack({ dead: true });
  t.is((await status())?.details?.outcome, 'dead_lettered');
});

test('a redrive from the step that the abort has failed makes the abort pending again', async (t) => {
  const { order, redrive, next } = await startCleaningUp(t);
  await order.nack({ dead: true });
  await redrive('paid');
  t.true((await next()).start?.abort_requested);
});

test('a forced abort ends a waiting clean-up', async (t) => {
  const { order, abort } = await startCleaningUp(t);
  await order.wait('refund', 'signal');
  like(t, (await abort(true)).groups, [{ details: { outcome: 'aborted' } }]);
});

test('a workflow that continues as new after an abort can be aborted again', async (t) => {
  const { order, abort, next } = await startCleaningUp(t);
  await order.continueAsNew();
  const second = await next();
  t.false(second.start?.abort_requested);
  await abort();
  t.true((await second.step('a')).abort_requested);
});

test('an abort during the clean-up reaches the run after continueAsNew, and no later one', async (t) => {
  const { order, abort, next, restart } = await startCleaningUp(t);
  await abort();
  restart();
  await order.continueAsNew();
  const second = await next();
  t.true(second.start?.abort_requested);
  await second.fail('paid', { aborted: true });
  await second.continueAsNew();
  t.false((await next()).start?.abort_requested);
});

test('a replay does not restart a workflow during its clean-up', async (t) => {
  const { client, run } = await startCleaningUp(t);
  t.is(await run(client.admin.replay('orders', 'default', 0)), 0);
});

test('a pending send is no duplicate of a workflow that is cleaning up', async (t) => {
  const { id, send } = await startCleaningUp(t);
  t.not(await send({ dedup_id: 'trip', dedup_mode: 'pending' }), id);
});

test('the abort of a parent reaches a child that catches it once', async (t) => {
  const { order, abort, handle, poll, clock, child_store } = await startCatching(t);
  await order.invoke('label');
  await order.suspend({ pending: [{ name: 'label' }] });
  const receive = async () => (await poll('parts', { wait_ms: 5_000 })).map((each) => handle(each, 'parts', 'throw'));
  await (await receive())[0]?.suspend(PAID);
  await abort(true);
  like(t, await receive(), [{ start: { abort_requested: true } }]);
  const commands = child_store.log.count('other');
  await clock.advance(11_000);
  t.is(child_store.log.count('other'), commands);
});

test('a worker that does not catch aborts cannot take a pending one for the end of its wait', async (t) => {
  const { order, abort, next, handle } = await startCatching(t);
  await order.suspend(PAID);
  await abort();
  await assertRefused(t, handle(await next()).suspend(PAID), 'invalid_argument', /catches aborts/);
});

test('an abort reaches the earlier children, but not those of the clean-up', async (t) => {
  const { order, abort, next, clock, poll } = await startCatching(t);
  await order.spawn('work', [message('work')]);
  await order.spawn('unfinished', [message('first part')], { done: false });
  await abort();
  await order.nack();
  const cleaning = await next();
  await cleaning.fail('paid', { aborted: true });
  await cleaning.spawn('unfinished', [message('second part')], { first_index: 1 });
  await cleaning.spawn('refund', [message('refund')]);
  await cleaning.fail('paid', { after: 'end', aborted: true });
  await cleaning.nack();
  await clock.advance(15_000);
  t.deepEqual(
    (await poll('parts')).map(({ body }) => String(Buffer.from(body))),
    ['refund'],
  );
});
