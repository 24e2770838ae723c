/** An abort or a refusal undoes every step that may have begun, and nothing else ends such a workflow. */
import test from 'ava';
import { HISTORY_LOST } from '../../../../../src/ts/common/text/error_text.js';
import { DECLARED_STEPS_MAX, UNDO_PREFIX } from '../../../../../src/ts/protocol/queues/workflows.js';
import { workflowsOf } from '../../../../../src/ts/store/features/workflows/state/slot.js';
import { like } from '../../../../support/like.js';
import { message } from '../../fixture.js';
import { assertRefused } from '../../shared_store.js';
import { HOUR_MS, startWorkflowsAtLevel8 } from '../fixture.js';
import { ABORTED, startUndos } from './fixture.js';

const SEND = { sends: [{ queue: 'parts', message: message('mail') }] };

test('an abort undoes the recorded and the begun steps in reverse order, with their first keys', async (t) => {
  const { order, abort, status, restart, client, run } = await startUndos(t);
  like(t, await order.begin('charge'), { begun: true });
  like(t, await order.record({ name: 'charge', value: '7', begin: { name: 'book', action_key: 'first' } }), {
    value: '7',
    begun: true,
  });
  await order.begin('book', 'second');
  like(t, await status(), { details: { undos: { pending: 2 }, journal: { pending_undos: ['book', 'charge'] } } });
  like(t, await abort(), { abort_applied: true, too_late: false });
  restart();
  t.deepEqual((await run(client.workflows.undo('orders', order.write))).undos, [
    { name: 'book', action_key: 'first' },
    { name: 'charge', action_key: 'key of charge' },
  ]);
  await order.undone('book');
  const halfway = { pending: 1, undone: 1, is_undoing: true };
  like(t, await status(), { details: { undos: halfway, journal: { undone_steps: ['book'] } } });
  t.deepEqual(await order.undoAll(), ['charge', 'suspended']);
  like(t, await status(), { reason: 'cancelled', ...ABORTED });
  like(t, await status(), { details: { undos: { pending: 0, undone: 2, is_undoing: false } } });
});

test('after an abort, a value is still recorded, but no step begins, waits or continues', async (t) => {
  const { order, abort, poll } = await startUndos(t);
  await order.begin('charge');
  await abort();
  const stopped = { begun: false, abort_requested: true };
  like(t, await order.record({ name: 'charge', value: '7', begin: { name: 'ship', final: true } }), {
    value: '7',
    ...stopped,
  });
  like(t, await order.begin('charge'), stopped);
  like(t, await order.step('plain'), { abort_requested: true });
  like(t, await order.suspend({ name: 'nap', for: 'time', timeout_ms: 1 }), {
    suspended: false,
    abort_requested: true,
  });
  like(t, await order.continueAsNew(SEND), { suspended: false, abort_requested: true });
  t.deepEqual(await order.undoAll(), ['charge', 'suspended']);
  t.deepEqual(await poll('parts'), []);
});

test('an abort before the first start record begins no step, and ends the message as usual', async (t) => {
  const { order, abort, status } = await startUndos(t);
  await abort();
  like(t, await order.begin('charge'), { begun: false, abort_requested: true });
  t.is(await order.undo(), 'suspended');
  like(t, await status(), ABORTED);
});

test('an ack after an abort stores no follow-up, and releases the message for its undos', async (t) => {
  const { order, abort, next, poll, client, run } = await startUndos(t);
  await order.steps('charge');
  await abort();
  const acks = await run(client.leases.ack('orders', [order.receipt], { sends: [SEND.sends] }));
  like(t, acks, [{ reason: 'lease_lost' }]);
  const again = await next();
  like(t, again.progress, { abort_requested: true, has_undos: true, begun: ['charge'] });
  t.deepEqual(await poll('parts'), []);
});

test('a worker cannot report an abort as finished while an undo is open', async (t) => {
  const { order, abort, next } = await startUndos(t);
  await order.steps('charge');
  await abort();
  await order.fail('wait', { aborted: true });
  await order.fail('wait', { after: 'end', aborted: true });
  await order.nack();
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
});

for (const ending of ['a dead nack', 'a postponement', 'the expiry of its last lease']) {
  test(`a workflow that misses its abort by ${ending} is delivered once more`, async (t) => {
    const { order, abort, next, clock, status, client, run } = await startUndos(t, { max_attempts: 1 });
    await order.steps('charge');
    await abort();
    if (ending === 'a dead nack') await order.nack({ dead: true });
    else if (ending === 'a postponement')
      await run(client.leases.release('orders', [order.receipt], { delay_ms: HOUR_MS }));
    else await clock.advance(HOUR_MS + 1_000);
    await (await next()).nack();
    like(t, await status(), { state: 'dead', details: { abort_requested: true, undos: { pending: 1 } } });
  });
}

test('the reply to such a nack tells the worker that it has made no dead letter', async (t) => {
  const { order, abort, store } = await startUndos(t);
  await order.steps('charge');
  await abort();
  await order.nack({ dead: true });
  t.true(store.partition('orders').group(1).leases.isNackOfAborted(1));
});

test('a refusal undoes the steps, and makes a dead letter with its first reason', async (t) => {
  const { order, next, status } = await startUndos(t);
  await order.steps('charge', 'book');
  t.deepEqual(await order.undo('no stock'), ['book', 'charge']);
  like(t, await order.begin('other'), { begun: false });
  await assertRefused(t, order.spawn('parts', 1), 'invalid_argument');
  await order.undone('book');
  await order.ack();
  const again = await next();
  like(t, again.progress, { undoing: true, begun: ['charge'] });
  t.deepEqual(await again.undoAll('another reason'), ['charge', 'dead: no stock']);
  like(t, await status(), { state: 'dead', reason: 'no stock', details: { undos: { undone: 2, is_undoing: false } } });
});

for (const moment of ['between its undos', 'before its nack', 'as a dead letter']) {
  test(`a refused workflow that is aborted ${moment} ends as aborted`, async (t) => {
    const { order, abort, status } = await startUndos(t);
    await order.steps('charge');
    await order.undo('no stock');
    if (moment === 'between its undos') await abort();
    await order.undone('charge');
    t.is(await order.undo(), moment === 'between its undos' ? 'suspended' : 'dead: no stock');
    if (moment === 'before its nack') await abort();
    await order.nack({ dead: true });
    if (moment === 'as a dead letter') await abort();
    like(t, await status(), ABORTED);
  });
}

test('a worker that only acks an aborted workflow uses up its attempts', async (t) => {
  const { order, abort, next, status, clock } = await startUndos(t, { max_attempts: 1, lease_ms: 1_000 });
  await order.steps('charge');
  await abort();
  await order.ack();
  await (await next()).ack();
  await clock.advance(3_000);
  like(t, await status(), { state: 'dead', details: { undos: { pending: 1 } } });
});

test('the late ack of an expired lease does not acknowledge a workflow that has undone a step', async (t) => {
  const { order, abort, clock, status } = await startUndos(t);
  await order.steps('charge');
  await order.undo('no stock');
  await order.undone('charge');
  await clock.advance(HOUR_MS + 1_000);
  await order.ack();
  await abort({ force: true });
  await order.ack();
  like(t, await status(), ABORTED);
});

test('an undo backs off although an abort is pending, and can be neither skipped nor recorded early', async (t) => {
  const { order, abort, next } = await startUndos(t);
  const name = `${UNDO_PREFIX}charge`;
  await order.steps('charge');
  await assertRefused(t, order.undone('charge'), 'invalid_argument');
  await abort();
  await order.undo();
  await assertRefused(t, order.fail(name, {}), 'invalid_argument');
  await order.fail(name, { after: 'retry', attempt: 1, delay_ms: 10_000 });
  like(t, await order.suspend({ pending: [{ name, attempt: 1 }] }), { suspended: true });
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
});

test('an abort redrives a dead letter with open undos, also in a queue with a dead-letter queue', async (t) => {
  const { order, abort, next, settle } = await startUndos(t, { dead_letter_queue: 'parts' });
  await order.begin('charge');
  await order.nack({ dead: true });
  await settle();
  like(t, await abort(), { abort_applied: true });
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
});

test('a forced abort ends a dead letter whose undo has failed', async (t) => {
  const { order, abort, status } = await startUndos(t, { dead_letter_queue: 'parts' });
  await order.steps('charge');
  await abort();
  await order.undo();
  await order.nack({ dead: true });
  like(t, await abort(), { abort_applied: true, groups: [{ state: 'dead' }] });
  await abort({ force: true });
  like(t, await status(), ABORTED);
});

test('once a final step has begun, only a forced abort applies, and a refusal undoes nothing', async (t) => {
  const { order, abort, status, store } = await startUndos(t);
  await order.steps('charge');
  await order.beginFinal('ship');
  like(t, await abort(), { abort_applied: false, too_late: true });
  t.is(store.partition('orders').sparse?.aborted.count, 0);
  like(t, await order.step('ship'), { abort_requested: false });
  await order.fail('ship', { after: 'refused' });
  t.deepEqual(await order.undoAll('no mail'), ['dead: no mail']);
  like(t, await abort(), { too_late: true });
  like(t, await status(), { state: 'dead', details: { undos: { pending: 0, is_too_late: true } } });
  like(t, await abort({ force: true }), { abort_applied: true, too_late: false, groups: [ABORTED] });
});

test('a late abort redrives a workflow that has died in its final step, whose refusal undoes the others', async (t) => {
  const { order, abort, next } = await startUndos(t);
  await order.steps('charge');
  await order.beginFinal('ship');
  await order.nack({ dead: true });
  like(t, await abort(), { too_late: true, groups: [{ state: 'ready' }] });
  const again = await next();
  await again.beginFinal('ship');
  await again.fail('ship', { after: 'refused' });
  // A late copy of the request must not make the step final again.
  await again.beginFinal('ship');
  t.deepEqual(await again.undoAll('no address'), ['charge', 'dead: no address']);
});

test('a new round has no undos, is not final, and ends at an abort like any message', async (t) => {
  const { order, abort, next } = await startUndos(t);
  await order.steps('charge');
  await order.beginFinal('ship');
  await order.step('ship');
  await order.continueAsNew();
  const round = await next();
  like(t, round.progress, { has_undos: false, begun: [] });
  await round.wait('nap', 'time', HOUR_MS);
  like(t, await abort(), { groups: [ABORTED] });
});

test('after a restore, an abort undoes what the journal has, and then makes history_lost', async (t) => {
  const { order, abort, next, store, settle, status } = await startUndos(t);
  await order.steps('charge');
  await order.wait('packed', 'signal');
  store.backUp()();
  await settle();
  await abort();
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
  like(t, await status(), { state: 'dead', reason: HISTORY_LOST });
});

test('a workflow is undone on a full disk and without free memory', async (t) => {
  const { order, store, clock } = await startUndos(t);
  await order.steps('charge');
  store.memory_limits = { state_bytes_max: 1, heap_bytes_max: 1 };
  await clock.advance(2_000);
  await assertRefused(t, order.begin('book'), 'queue_full');
  store.reserve_bytes = 0;
  store.floors = { work: 0, carry: store.log.chosen_bytes + 2 ** 20 };
  t.deepEqual(await order.undo('x'.repeat(8_000)), ['charge']);
  await order.undone('charge');
  t.regex(String(await order.undo()), /^dead: x{1000}/);
});

test('a full journal takes the record of an undo', async (t) => {
  const { order, store, id } = await startUndos(t);
  await order.steps('charge');
  const group = store.partition('orders').group(1);
  const journal = workflowsOf(group)?.journals.get(group, 1);
  t.truthy(journal, id);
  if (journal !== undefined) workflowsOf(group)?.journals.save(group, { ...journal, bytes: 2 ** 23 });
  await assertRefused(t, order.step('other'), 'workflow_limit');
  t.deepEqual(await order.undoAll('too large'), ['charge', 'dead: too large']);
});

test(`a journal takes ${DECLARED_STEPS_MAX} start records`, async (t) => {
  const { order, client, run } = await startUndos(t);
  const begin = (_: unknown, at: number) =>
    client.workflows.record('orders', { begin: { name: String(at), action_key: 'key' }, ...order.write });
  await run(Promise.all(Array.from({ length: DECLARED_STEPS_MAX }, begin)));
  await assertRefused(t, order.begin('one more'), 'workflow_limit');
  t.is((await order.undo('too many')).length, DECLARED_STEPS_MAX);
});

for (const [settings, remedy] of [
  [{}, /new_keys/],
  [{ stable_keys: true, retention_ms: HOUR_MS }, /retention_ms/],
] as const) {
  test(`a start record is refused with a remedy that names ${remedy.source}, and records nothing`, async (t) => {
    const { begin, client, run, details } = await startWorkflowsAtLevel8(t, settings);
    const { id, receipt } = await begin();
    const request = { receipt, name: 'a', value: '1', begin: { name: 'b', action_key: 'key' } };
    await t.throwsAsync(run(client.workflows.record('orders', request)), { message: remedy });
    t.is((await details(id))?.journal, undefined);
  });
}

test('a step of a clean-up cannot have an undo, and an undo needs a cause', async (t) => {
  const { order, abort, handle, next, client, run } = await startUndos(t);
  await assertRefused(t, order.undo(), 'invalid_argument');
  await assertRefused(t, order.begin('x'.repeat(243)), 'invalid_argument');
  await run(client.leases.release('orders', [order.receipt]));
  const again = await next();
  await abort();
  await handle({ ...again, steps: [] }, 'orders', 'throw').fail('wait', { aborted: true });
  await t.throwsAsync(again.begin('refund'), { message: /caught abort/ });
});
