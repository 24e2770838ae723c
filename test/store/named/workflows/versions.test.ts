/** A workflow keeps the version under which it began, and its delivery says whether its steps were sequential. */
import test from 'ava';
import { like } from '../../../support/like.js';
import { HOUR_MS } from './fixture.js';
import { startUndos } from './undos/fixture.js';

test('a workflow keeps the version of its first write until it continues as new', async (t) => {
  const { order, next, redrive, status, restart } = await startUndos(t);
  t.is(order.progress, undefined);
  await order.fail('', { after: 'end', version: 3 });
  await order.record({ name: 'a', version: 4 });
  await order.nack({ dead: true });
  await redrive('a');
  restart();
  const again = await next();
  like(t, again.progress, { version: 3 });
  like(t, await status(), { details: { version: 3 } });
  await again.continueAsNew({ version: 5 });
  const round = await next();
  like(t, round.progress, { version: 5 });
  await round.continueAsNew();
  like(t, (await next()).progress, { version: 0 });
});

test('a signal does not begin a workflow, but an open wait does', async (t) => {
  const { order, next, signal, id } = await startUndos(t);
  await signal(id, 'other');
  await order.nack();
  const again = await next();
  t.is(again.progress, undefined);
  await again.wait('nap', 'time', 1_000);
  const woken = await next();
  await woken.record({ name: 'a', version: 2 });
  await woken.nack();
  like(t, [woken.progress, (await next()).progress], [{ version: 0 }, { version: 0 }]);
});

for (const version of [0, 2]) {
  test(`a replay keeps version ${version}, unless it has new keys`, async (t) => {
    const { order, next, replay } = await startUndos(t);
    await order.record({ name: 'a', version });
    await order.ack();
    await replay();
    const again = await next();
    like(t, again.progress, { version });
    await again.ack();
    await replay({ new_keys: true });
    t.is((await next()).progress, undefined);
  });
}

test('a redrive that drops the only entry keeps version 0', async (t) => {
  const { order, next, redrive } = await startUndos(t);
  await order.fail('a', { after: 'retry', attempt: 1, delay_ms: HOUR_MS });
  await order.nack({ dead: true });
  await redrive();
  like(t, (await next()).progress, { version: 0 });
});

test('a journal is sequential until a step begins beside another, whatever the nested steps do', async (t) => {
  const { order, next } = await startUndos(t);
  await order.record({ name: 'inner', outer: 'a' });
  await order.record({ name: 'a', start_index: 0 });
  await order.step('b');
  await order.nack();
  const again = await next();
  like(t, again.progress, { is_sequential: true });
  await again.record({ name: 'c', start_index: 2 });
  await again.nack();
  like(t, (await next()).progress, { is_sequential: false });
});
