/** A workflow undoes its steps only after its children have ended, and learns whether a dead child was refused. */
import test, { type ExecutionContext } from 'ava';
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { like } from '../../../../support/like.js';
import { ABORTED, startUndos } from './fixture.js';

/** Starts with an order that has charged, and awaits the running child of its invoke "part". */
async function startParent(t: ExecutionContext, declared?: 'undo' | 'final') {
  const world = await startUndos(t);
  const { order, next } = world;
  await order.steps('charge');
  if (declared !== undefined) await (declared === 'undo' ? order.begin('part') : order.beginFinal('part'));
  await order.invoke('part');
  await order.awaitInvoke('part');
  return { ...world, child: await next('parts') };
}

/** Like `startParent`, after an abort has reached the child. */
async function startAborted(...args: Parameters<typeof startParent>) {
  const world = await startParent(...args);
  await world.abort();
  args[0].is(await (await world.next()).undo(), 'suspended');
  await world.settle();
  return world;
}

test('a parent undoes its steps after its child has undone its own', async (t) => {
  const { child, abort, next, settle, poll, status, restart } = await startParent(t);
  await child.steps('pack');
  await abort();
  t.is(await (await next()).undo(), 'suspended');
  restart();
  await settle();
  t.deepEqual(await poll(), []);
  like(t, await status(), { details: { waiting_for: 'children' } });
  t.deepEqual(await child.undoAll(), ['pack', 'suspended']);
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
  like(t, await status(), ABORTED);
});

test('the undo of an invoke gets the result of a child that was acknowledged nonetheless', async (t) => {
  const { child, next } = await startAborted(t, 'undo');
  await child.ack('label');
  t.is(await (await next()).undo(), 'suspended');
  const undoing = await next();
  t.deepEqual(undoing.entries, ['start', 'run charge 1', 'invoke part acknowledged label']);
  t.deepEqual(await undoing.undoAll(), ['part', 'charge', 'suspended']);
});

test('without that undo, such a child makes the abort too late, and the workflow continues', async (t) => {
  const { child, next, abort, status } = await startAborted(t);
  await child.ack('label');
  t.is(await (await next()).undo(), 'suspended');
  const again = await next();
  like(t, again.progress, { abort_requested: false, undoing: false });
  like(t, await abort(), { too_late: true });
  like(t, await again.awaitInvoke('part'), { suspended: false });
  await again.ack();
  like(t, await status(), { details: { outcome: 'acknowledged' } });
});

test('such a child makes a refusal a dead letter that has undone nothing, and a redrive continues it', async (t) => {
  const { order, next, settle, redrive } = await startUndos(t);
  await order.steps('charge');
  await order.spawn('parts', 1);
  const child = await next('parts');
  t.is(await order.undo('no stock'), 'suspended');
  await settle();
  await child.ack();
  t.deepEqual(await (await next()).undoAll(), ['dead: no stock']);
  await redrive();
  like(t, (await next()).progress, { undoing: false, begun: ['charge'], repeats: [] });
});

test('a child that has died in its final step is redriven once, and ends as aborted if that step refuses', async (t) => {
  const { child, abort, next, clock, poll, client, run } = await startParent(t);
  await child.steps('pack');
  await child.beginFinal('ship');
  await child.fail('', { after: 'end', exhausted: true });
  await child.nack({ dead: true });
  await abort();
  await (await next()).undo();
  const second = await next('parts');
  await second.fail('', { after: 'end', exhausted: true });
  await second.nack({ dead: true });
  await clock.advance(30_000);
  t.deepEqual(await poll('parts'), []);
  await run(client.admin.redrive('parts', 'default', { all: true }));
  const third = await next('parts');
  await third.beginFinal('ship');
  await third.fail('ship', { after: 'refused' });
  t.deepEqual(await third.undoAll('no address'), ['pack', 'suspended']);
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
});

test('a parent waits for a child whose attempts are used up, and its abort undoes that child', async (t) => {
  const { child, abort, next, settle, status } = await startParent(t);
  await child.begin('pack');
  await child.fail('pack', { after: 'end' });
  await child.fail('', { after: 'end', exhausted: true });
  await child.nack({ dead: true });
  await settle();
  like(t, await status(), { state: 'delayed', details: { dead_children: 1 } });
  like(t, await status(child.id, 'parts'), { details: { journal: { failed_step: 'pack' } } });
  await abort();
  await (await next()).undo();
  t.deepEqual(await (await next('parts')).undoAll(), ['pack', 'suspended']);
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
});

test('a refused child fails its final invoke, and a redrive sends a new child', async (t) => {
  const { child, next, redrive } = await startParent(t, 'final');
  await child.nack({ dead: true });
  const again = await next();
  await again.beginFinal('part');
  const [entry] = (await again.awaitInvoke('part')).steps;
  like(t, decode('ChildOutcome', entry?.outcome ?? new Uint8Array(0)), { outcome: 'dead_lettered', refused: true });
  t.is(await again.undo('no parts'), 'suspended');
  t.deepEqual(await (await next()).undoAll(), ['charge', 'dead: no parts']);
  await redrive();
  t.deepEqual((await next()).renewed('charge', 'part'), ['charge', 'part']);
});

test('the refused child of a final invoke makes undos too late if it is redriven and acknowledged', async (t) => {
  const { child, next, settle, status, client, run } = await startParent(t, 'final');
  await child.nack({ dead: true });
  await settle();
  await run(client.admin.redrive('parts', 'default', { all: true }));
  await (await next('parts')).ack();
  await settle();
  like(t, await status(), { details: { undos: { pending: 0, is_too_late: true } } });
  const again = await next();
  await again.awaitInvoke('part');
  t.false((await again.undoAll('no parts')).includes('charge'));
});

test('a redrive after the undos keeps the invoke of an acknowledged child that has undos of its own', async (t) => {
  const { child, next, redrive } = await startParent(t);
  await child.steps('pack');
  await child.ack();
  const again = await next();
  await again.awaitInvoke('part');
  await again.undoAll('no address');
  await redrive();
  const restarted = await next();
  t.deepEqual(restarted.entries, ['start', 'invoke part acknowledged']);
  // A strict worker would otherwise refuse to charge before it has called that invoke.
  like(t, restarted.progress, { is_sequential: false });
});

test('a child that fails after its final step is not refused, so its parent waits for a redrive', async (t) => {
  const { child, settle, status } = await startParent(t, 'final');
  await child.beginFinal('ship');
  await child.step('ship');
  await child.undoAll('no mail');
  await settle();
  like(t, await status(), { state: 'delayed', details: { dead_children: 1, undos: { is_too_late: true } } });
});

for (const acknowledged of ['a sibling', 'the failed child itself']) {
  test(`a spawn with a failed child keeps its key after the undos if ${acknowledged} was acknowledged`, async (t) => {
    const { order, next, settle, redrive, client, run } = await startUndos(t);
    await order.spawn('parts', acknowledged === 'a sibling' ? 2 : 1);
    await order.steps('charge');
    await (await next('parts')).nack({ dead: true });
    await settle();
    if (acknowledged !== 'a sibling') await run(client.admin.redrive('parts', 'default', { all: true }));
    await (await next('parts')).ack();
    await settle();
    await order.undoAll('no address');
    if (acknowledged === 'a sibling') await (await next()).undoAll();
    await redrive();
    const again = await next();
    // A spawn whose only child has recovered is complete, and so stays.
    t.deepEqual(again.entries, acknowledged === 'a sibling' ? ['start'] : ['start', 'spawn parts 1']);
    t.deepEqual(again.renewed('charge', 'parts'), ['charge']);
  });
}

/** Starts with a refused order that has undone its charge. One child of "parts" is acknowledged, and one is stopped. */
async function startWithStoppedChild(t: ExecutionContext) {
  const world = await startUndos(t);
  const { order, next, settle } = world;
  await order.steps('charge');
  await order.spawn('parts', 2);
  const child = await next('parts');
  await child.steps('pack');
  await child.ack();
  await settle();
  t.is(await order.undo('no address'), 'suspended');
  await settle();
  return { ...world, undoing: await next() };
}

const STOPPED = /^dead: no address \(only some children of step "parts" are acknowledged.*redrive from that step/;

test('a redrive does not continue without the stopped children of a spawn that it cannot repeat', async (t) => {
  const { undoing, next, redrive } = await startWithStoppedChild(t);
  const [undone, first = ''] = await undoing.undoAll();
  await redrive();
  const again = await next();
  like(t, again.progress, { undoing: true });
  t.deepEqual([undone, await again.undoAll()], ['charge', [first]]);
  t.regex(first, STOPPED);
  await redrive('parts');
  const restarted = await next();
  t.deepEqual([restarted.entries, restarted.renewed('charge', 'parts')], [['start'], ['charge', 'parts']]);
});

test('nor does a redrive from a later step that came during the undos', async (t) => {
  const { undoing, next, redrive } = await startWithStoppedChild(t);
  await undoing.nack({ dead: true });
  await redrive('mail');
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
  t.regex((await (await next()).undoAll()).join(), STOPPED);
});

test('a redrive keeps such a spawn if a join has told the handler of its failed child', async (t) => {
  const { order, next, settle, redrive } = await startUndos(t);
  await order.steps('charge');
  await order.spawn('parts', 2);
  const child = await next('parts');
  await child.steps('pack');
  await child.ack();
  await (await next('parts')).nack({ dead: true });
  await settle();
  like(t, await order.wait('all', 'children'), { suspended: false });
  t.is(await order.undo('no address'), 'suspended');
  await settle();
  t.deepEqual(await (await next()).undoAll(), ['charge', 'dead: no address']);
  await redrive();
  t.deepEqual((await next()).entries, ['start', 'spawn parts 2']);
});

test('a redrive from a step stops a removed child before it undoes the steps', async (t) => {
  const { order, next, redrive, settle, poll } = await startUndos(t);
  await order.steps('charge');
  await order.spawn('parts', 1);
  const child = await next('parts');
  await order.nack({ dead: true });
  await redrive('charge');
  await settle();
  t.deepEqual(await poll(), []);
  await child.nack();
  t.deepEqual(await (await next()).undoAll(), ['charge', 'suspended']);
  t.deepEqual((await next()).entries, ['start']);
});

test('a replay sends no child again whose descendant has an undo', async (t) => {
  const { order, next, settle, replay, poll } = await startUndos(t);
  await order.spawn('parts', 1);
  const child = await next('parts');
  await child.spawn('screws', 1);
  await (await next('parts')).begin('drill');
  await settle();
  await replay();
  t.deepEqual(await poll(), []);
  t.deepEqual(await order.ack(), [null]);
  await replay();
  t.deepEqual((await next()).entries, ['spawn parts 1']);
});

test('a replay sends no child again that has yet to end, unless it has new keys', async (t) => {
  const { order, next, replay } = await startUndos(t);
  await order.spawn('parts', 1);
  await replay();
  t.deepEqual((await next()).entries, ['spawn parts 1']);
  await replay({ new_keys: true });
  t.deepEqual((await next()).entries, []);
});
