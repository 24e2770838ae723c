/** A redrive or a replay never runs an undone step under its old key, nor a step that was not undone under a new one. */
import test from 'ava';
import { UNDO_PREFIX } from '../../../../../src/ts/protocol/queues/workflows.js';
import { like } from '../../../../support/like.js';
import { ABORTED, startUndos } from './fixture.js';

const UNDO_CHARGE = `${UNDO_PREFIX}charge`;
const ALL = ['check', 'charge', 'inner', 'mail', 'book', 'ship', UNDO_CHARGE];

test('a redrive after the undos starts at the first undone step, and renews only the undone ones', async (t) => {
  const { order, redrive, next, signal, id, restart } = await startUndos(t);
  await order.step('check');
  await order.begin('charge');
  await order.record({ name: 'inner', outer: 'charge' });
  await order.record({ name: 'charge', start_index: 1 });
  await signal(id, 'packed');
  await order.wait('packed', 'signal');
  await order.step('mail');
  await order.begin('book');
  await order.undoAll('no stock');
  await redrive();
  restart();
  const again = await next();
  like(t, again.progress, { undoing: false, begun: [] });
  t.deepEqual(again.entries, ['start', 'run check 1']);
  t.deepEqual(again.renewed(...ALL), ['charge', 'inner', 'book', UNDO_CHARGE]);
  like(t, await again.wait('packed', 'signal'), { value: '1' });
  await again.steps('charge');
  t.deepEqual(await again.undoAll('still none'), ['charge', 'dead: still none']);
});

for (const from_step of [undefined, UNDO_CHARGE, 'ship']) {
  test(`a redrive from ${from_step ?? 'no step'} continues the undos of a refusal`, async (t) => {
    const { order, redrive, next } = await startUndos(t);
    await order.steps('charge', 'book');
    await order.undo('no stock');
    await order.undone('book');
    await order.fail(UNDO_CHARGE, { after: 'retry', attempt: 3, delay_ms: 0 });
    await order.nack({ dead: true });
    await redrive(from_step);
    t.deepEqual(await (await next()).undoAll(), ['charge', from_step === 'ship' ? 'suspended' : 'dead: no stock']);
    if (from_step !== 'ship') await redrive();
    t.deepEqual((await next()).renewed(...ALL), ['charge', 'book', UNDO_CHARGE]);
  });
}

test('a redrive after used-up attempts undoes nothing', async (t) => {
  const { order, redrive, next } = await startUndos(t);
  await order.steps('charge');
  await order.begin('book');
  await order.nack({ dead: true });
  await redrive('book');
  like(t, (await next()).progress, { undoing: false, begun: ['charge', 'book'], repeats: [] });
});

test('a redrive from a step first undoes the steps that it removes, and aborts stay too late', async (t) => {
  const { order, redrive, next, abort } = await startUndos(t);
  await order.steps('check', 'charge');
  await order.step('mail');
  await order.begin('book');
  await order.beginFinal('ship');
  await order.nack({ dead: true });
  await redrive('charge');
  const undoing = await next();
  like(t, undoing.progress, { undoing: true });
  t.deepEqual(Object.keys(undoing.journal), ['check', 'charge', 'mail']);
  t.deepEqual(await undoing.undoAll(), ['book', 'charge', 'suspended']);
  const again = await next();
  like(t, again.progress, { undoing: false, begun: ['check'] });
  t.deepEqual(again.renewed(...ALL), ['charge', 'mail', 'book', UNDO_CHARGE]);
  like(t, await abort(), { too_late: true });
  await again.beginFinal('ship');
  await again.fail('ship', { after: 'refused' });
  like(t, await abort(), { abort_applied: true });
});

test('a second redrive from a later step does not shorten the first', async (t) => {
  const { order, redrive, next } = await startUndos(t);
  await order.step('check');
  await order.steps('charge', 'book');
  await order.nack({ dead: true });
  await redrive('check');
  await (await next()).nack({ dead: true });
  await redrive('book');
  t.deepEqual(await (await next()).undoAll(), ['book', 'charge', 'suspended']);
  t.deepEqual((await next()).entries, ['start']);
});

test('an abort during the undos of a redrive undoes the other steps too', async (t) => {
  const { order, redrive, next, abort, status } = await startUndos(t);
  await order.steps('charge', 'book');
  await order.nack({ dead: true });
  await redrive('book');
  const undoing = await next();
  t.deepEqual(await undoing.undo(), ['book']);
  await abort();
  await undoing.undone('book');
  t.deepEqual(await undoing.undoAll(), ['charge', 'suspended']);
  like(t, await status(), ABORTED);
});

test('a redrive from a step removes nothing from an aborted workflow', async (t) => {
  const { order, redrive, next, abort, status } = await startUndos(t);
  await order.steps('charge');
  await abort();
  await order.undo();
  await order.nack({ dead: true });
  await redrive('charge');
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
  like(t, await status(), ABORTED);
});

test('a redrive with new keys first undoes the unfinished steps', async (t) => {
  const { order, next, client, run } = await startUndos(t);
  await order.steps('charge');
  await order.begin('book');
  await order.nack({ dead: true });
  await run(client.admin.redrive('orders', 'default', { all: true, new_keys: true }));
  t.deepEqual(await (await next()).undoAll(), ['book', 'suspended']);
  like(t, (await next()).progress, { undoing: false, begun: ['charge'] });
});

test('a final step that is refused under a new key undoes nothing, because its first key may have had effect', async (t) => {
  const { order, next, client, run } = await startUndos(t);
  await order.steps('charge');
  await order.beginFinal('ship');
  await order.nack({ dead: true });
  await run(client.admin.redrive('orders', 'default', { all: true, new_keys: true }));
  const again = await next();
  await again.beginFinal('ship');
  await again.fail('ship', { after: 'refused' });
  t.deepEqual(await again.undoAll('shipped already'), ['dead: shipped already']);
});

test('the replay of an acknowledged workflow undoes nothing, unless it has new keys', async (t) => {
  const { order, next, replay, abort, restart } = await startUndos(t);
  await order.steps('charge');
  await order.ack();
  await replay();
  restart();
  like(t, await abort(), { too_late: true });
  const again = await next();
  await again.steps('charge');
  t.deepEqual(await again.undoAll('no stock'), ['dead: no stock']);
  await replay({ new_keys: true });
  const renewed = await next();
  await renewed.steps('charge');
  t.deepEqual(await renewed.undoAll('no stock'), ['charge', 'dead: no stock']);
});

test('a replay leaves out a replayed workflow while a redrive from a step undoes it', async (t) => {
  const { order, next, replay, redrive } = await startUndos(t);
  await order.steps('charge', 'book');
  await order.ack();
  await replay();
  const again = await next();
  await again.steps('charge', 'book');
  await again.nack({ dead: true });
  await redrive('charge');
  const undoing = await next();
  await undoing.undo();
  await undoing.undone('book');
  await replay();
  t.deepEqual(await undoing.undoAll(), ['charge', 'suspended']);
  t.deepEqual((await next()).renewed('charge', 'book'), ['charge', 'book']);
});
