/** The mode `once`: how long an id lasts, and which sends are duplicates or conflicts. */

import test from 'ava';
import { KIND_HEADER } from '../../../../src/ts/common/queue_api/message_fields.js';
import { StrictOrder } from '../../../../src/ts/protocol/queues/strict_order.js';
import { ONCE_ID_BYTES } from '../../../../src/ts/store/features/dedup/state/once_ids.js';
import { usageOf } from '../../../../src/ts/store/host/memory/usage.js';
import { like } from '../../../support/like.js';
import { bodiesOf, message, sendAll } from '../fixture.js';
import { AFTER_GAP, cut, TWO_CUTS } from '../sources/cuts.js';
import { resent } from '../sources/fixture.js';
import { startWorkflowsAtLevel8 } from '../workflows/fixture.js';
import { HISTORY_MS, type OnceWorld, once, outcomeOf, startOnce, WINDOW_MS } from './fixture.js';

const header = (name: string, value: string) => ({ headers: [{ name, value: Buffer.from(value) }] });
const A = once('a', 'pay');

test('the content is the body, the key and the kind', async (t) => {
  const { first, outcomes } = await startOnce(t);
  await first(once('a', '{"cents":900,"to":"ada"}'));
  const again = (fields = {}) => once('a', '{"to": "ada", "cents": 900.0}', fields);
  const equal = [header('traceparent', 'new'), { delay_ms: 5 }, { priority: 9 }, { retry: { max_attempts: 1 } }];
  t.deepEqual(await outcomes(...equal.map(again)), Array(equal.length).fill('duplicate'));
  const other = [{ body: Buffer.from('{"cents":-900,"to":"ada"}') }, { key: 'k' }, header(KIND_HEADER, 'refund')];
  t.deepEqual(await outcomes(...other.map(again)), Array(other.length).fill('conflict unfinished'));
  t.deepEqual(await outcomes(again({ tenant: 'acme' })), ['stored']);
});

test('large bodies are compared to their last byte', async (t) => {
  const { outcomes } = await startOnce(t);
  const large = (end: string) => once('a', `["${'x'.repeat(500_000)}${end}"]`);
  t.deepEqual(await outcomes(large('a'), large('b'), large('a')), ['stored', 'conflict unfinished', 'duplicate']);
});

test('a conflict names the holder, and the rest of its batch is stored in order', async (t) => {
  const { first, client, run, ready } = await startOnce(t);
  const message_id = await first(A);
  const batch = [once('b', '1'), once('a', 'refund'), once('b', '2'), once('b', '1'), once('c', '3')];
  const results = await run(client.send('orders', batch));
  t.deepEqual(results.map(outcomeOf), ['stored', 'conflict unfinished', 'conflict unfinished', 'duplicate', 'stored']);
  like(t, results[1]?.error, { reason: 'dedup_conflict', retryable: false, outcome_unknown: false, message_id });
  like(t, results[2]?.error, { message_id: Object(results[0]).id });
  t.deepEqual(await ready(), ['pay', '1', '3']);
});

test('a repeated request of a producer or a source reports its conflict again', async (t) => {
  const { first, client, run, restart, ready } = await startOnce(t);
  await first(A);
  const queue = await run(client.catalog.getQueue('orders'));
  const batch = (name: string) => [message(`${name} 1`), once('a', 'refund'), message(`${name} 3`)];
  const producer = { id: 7n, first_sequence: 1, settled_below: 1 };
  for (const others of ['stored', 'duplicate']) {
    const numbered = await run(client.send('orders', batch('producer'), { producer }));
    const durable = await run(client.sources.sendChecked(queue, batch('source'), { id: 's', first_sequence: 1 }));
    for (const results of [numbered, durable])
      t.deepEqual(results.map(outcomeOf), [others, 'conflict unfinished', others]);
    restart();
  }
  t.is((await ready()).length, 5);
});

type Ending = (world: OnceWorld, id: string) => Promise<unknown>;
const kill: Ending = async ({ next }) => (await next()).nack({ dead: true });
const purge: Ending = ({ client, run }) => run(client.admin.purge('orders', 'default'));
const abort: Ending = ({ client, run }, id) => run(client.status.abort('orders', id, {}));
const ack: Ending = async ({ next }) => (await next()).ack();
const inTurn =
  (...endings: Ending[]): Ending =>
  async (world, id) => {
    for (const ending of endings) await ending(world, id);
  };
const drop: Ending = ({ client, run }) => run(client.admin.drop('orders', 'default', { all: true }));
const replay: Ending = ({ client, run }) => run(client.admin.replay('orders', 'default', 0));

for (const [name, end, state, is_duplicate] of [
  ['waits', inTurn(), 'unfinished', true],
  ['was acknowledged', ack, 'acknowledged', true],
  ['is a dead letter', kill, 'dead_lettered', true],
  ['was purged and replayed', inTurn(purge, replay), 'unfinished', true],
  ['has run, but whose replay was purged', inTurn(ack, replay, purge), 'unknown', true],
  ['was aborted', abort, 'aborted', false],
  ['is an aborted dead letter', inTurn(kill, abort), 'aborted', false],
  ['was purged', purge, 'purged', false],
  ['is a dropped dead letter', inTurn(kill, drop), 'dropped', false],
] as const) {
  test(`after the window, the repetition of a message that ${name} is a ${is_duplicate ? 'duplicate' : 'conflict'}`, async (t) => {
    const world = await startOnce(t);
    await end(world, await world.first(A));
    t.deepEqual(await world.outcomes(A), ['duplicate']);
    await world.clock.advance(WINDOW_MS);
    world.restart();
    const conflict = `conflict ${state}`;
    t.deepEqual(await world.outcomes(A, once('a', 'refund')), [is_duplicate ? 'duplicate' : conflict, conflict]);
  });
}

test('after the window, the repetition of an expired message is a conflict', async (t) => {
  const { first, outcomes, clock } = await startOnce(t, { retention_ms: WINDOW_MS });
  await first(A);
  await clock.advance(2 * WINDOW_MS);
  t.deepEqual(await outcomes(A), ['conflict expired']);
});

test('a message that one group has run is a duplicate, although another has purged it', async (t) => {
  const world = await startOnce(t, { groups: ['default', 'audit'] });
  await purge(world, await world.first(A));
  await (await world.next('orders', { group: 'audit' })).ack();
  await world.clock.advance(WINDOW_MS);
  t.deepEqual(await world.outcomes(A), ['duplicate']);
});

test('an id is freed when its message leaves the history, but not while that is a dead letter', async (t) => {
  const world = await startOnce(t);
  await ack(world, await world.first(A));
  await kill(world, await world.first(once('b', 'declined')));
  await world.clock.advance(HISTORY_MS + 10_000);
  t.is(world.idCount(), 1);
  t.deepEqual(await world.outcomes(once('a', 'next month'), once('b', 'declined')), ['stored', 'duplicate']);
  await drop(world, '');
  t.deepEqual(await world.outcomes(once('b', 'other card')), ['stored']);
});

test('without a history, an id lasts for its window, and counts as memory that no trimming frees', async (t) => {
  const world = await startOnce(t, { history_ms: 0 });
  const usage = () => usageOf(world.store.partition('orders'));
  await ack(world, await world.first(A));
  await world.clock.advance(WINDOW_MS / 2);
  world.restart();
  t.deepEqual(await world.outcomes(A, once('a', 'refund')), ['duplicate', 'conflict unknown']);
  const { live_bytes } = usage();
  await world.clock.advance(WINDOW_MS);
  t.is(world.idCount(), 0);
  t.true(live_bytes - usage().live_bytes >= ONCE_ID_BYTES);
  t.deepEqual(await world.outcomes(once('a', 'refund')), ['stored']);
});

test('the ids of a deleted group and of purged delays are freed', async (t) => {
  const world = await startOnce(t, { history_ms: 0, dedup_window_ms: 0 });
  await kill(world, await world.first(A));
  await purge(world, await world.first(once('b', 'later', { delay_ms: HISTORY_MS })));
  await world.clock.advance(10_000);
  t.is(world.idCount(), 1);
  await world.run(world.client.catalog.deleteGroup('orders', 'default'));
  await world.clock.advance(10_000);
  t.is(world.idCount(), 0);
});

test('a message that comes back from a dead-letter queue has its id and its fingerprint again', async (t) => {
  const world = await startOnce(t, { dead_letter_queue: 'parts' });
  const given = (body: string) => once('a', body, { dedup_fingerprint: 5 });
  await kill(world, await world.first(given('random 1')));
  await world.clock.advance(WINDOW_MS);
  t.deepEqual(await world.outcomes(given('random 2')), ['duplicate']);
  await world.clock.advance(HISTORY_MS);
  t.is(world.idCount(), 0);
  const { client, run } = world;
  t.is(await run(client.status.returnDeadLetters(await run(client.catalog.getQueue('orders')), ['default'], {})), 1);
  await world.clock.advance(1_000);
  t.deepEqual(await world.outcomes(given('random 3'), once('a', 'random 1')), ['duplicate', 'conflict unfinished']);
});

test('the modes once and window share the window, and pending sees a message of the mode once', async (t) => {
  const { outcomes, clock } = await startOnce(t);
  const windowed = (dedup_id: string) => message('any', { dedup_id });
  t.deepEqual(await outcomes(A, windowed('a'), windowed('b'), once('b', 'x')), [
    'stored',
    'duplicate',
    'stored',
    'duplicate',
  ]);
  t.deepEqual(await outcomes(windowed('a'), once('b', 'x')), ['duplicate', 'duplicate']);
  await clock.advance(WINDOW_MS);
  const pending = message('any', { dedup_id: 'a', dedup_mode: 'pending' });
  t.deepEqual(await outcomes(pending, windowed('a'), once('b', 'x')), ['duplicate', 'stored', 'stored']);
});

test('below feature level 9, the mode once is the mode window', async (t) => {
  const { client, run, store } = await startWorkflowsAtLevel8(t);
  const outcomes = async () => (await run(client.send('orders', [A, once('a', 'refund')]))).map(outcomeOf);
  t.deepEqual(await outcomes(), ['stored', 'duplicate']);
  t.is(store.partition('orders').sparse, null);
  await store.raiseLevel();
  t.deepEqual(await outcomes(), ['duplicate', 'duplicate']);
});

test('a follow-up with a conflict becomes a dead letter that blocks no key, and runs after a redrive', async (t) => {
  const world = await startOnce(t, { strict_order: StrictOrder.ALWAYS });
  const keyed = (dedup_id: string, body: string) => once(dedup_id, body, { key: 'k' });
  const id = await world.first(keyed('a', 'pay'));
  await world.followUp(keyed('a', 'pay'), keyed('a', 'refund'), keyed('b', 'mail'));
  world.restart();
  const dead = await world.list('dead');
  t.deepEqual(bodiesOf(dead), ['refund']);
  like(t, dead, [{ dedup_id: 'a', attempts: 0 }]);
  t.regex(dead[0]?.reason ?? '', /^dedup_conflict: /);
  t.is((await world.run(world.client.status.find('orders', { dedup_id: 'a', key: 'k' }))).id, id);
  const handled: string[] = [];
  for (const is_redrive of [false, false, true]) {
    if (is_redrive) await world.redrive();
    const leased = await world.next();
    handled.push(...bodiesOf([leased]));
    await leased.ack();
  }
  t.deepEqual(handled, ['pay', 'mail', 'refund']);
});

test('such a follow-up is a dead letter of each group that takes its kind, and moves to a dead-letter queue', async (t) => {
  const world = await startOnce(t, { groups: ['default', 'audit'] });
  const { client, run } = world;
  await run(client.catalog.putGroup('orders', 'mail', { kinds: ['mail'] }));
  await world.followUp(A, once('a', 'refund'));
  const counts = async () => (await run(client.admin.stats('orders'))).groups.map(({ dead }) => dead);
  t.deepEqual(await counts(), [1, 1, 0]);
  await run(client.catalog.updateQueue('orders', { dead_letter_queue: 'parts' }));
  await world.clock.advance(5_000);
  t.deepEqual(
    [await counts(), bodiesOf(await world.poll('parts'))],
    [
      [0, 0, 0],
      ['refund', 'refund'],
    ],
  );
});

test('a row of an outbox with a conflict fails its request by its position, however often that is repeated', async (t) => {
  const world = await startOnce(t, { partitions: 2 });
  const row = (name: string, dedup_id: string) => ({ name, dedup_id, dedup_mode: 'once' });
  await world.sendRows([row('pay', 'a')]);
  const rows = [...'bcdefghijklmnopqrstuvwxyz'].map((name) => row(name, name)).toSpliced(3, 0, row('undo', 'a'));
  const conflict = { reason: 'dedup_conflict', field: 'messages[3].dedup_id', outcome_unknown: true };
  for (let attempt = 0; attempt < 2; attempt += 1) like(t, await t.throwsAsync(world.sendRows(rows, 2)), conflict);
  t.is(await world.storedThrough(), 1);
  t.deepEqual(await world.verdicts(rows.slice(0, 3), 2), Array(3).fill('stored_stable'));
});

test('a row that is sent again with its verdict takes its id, and the earlier holder can still be found', async (t) => {
  const world = await startOnce(t);
  const row = (name: string) => ({ name, dedup_id: 'a', dedup_mode: 'once', row: resent('stored_stable') });
  const [may, june] = await world.sendRows([row('may'), row('june')]);
  t.deepEqual(await world.outcomes(once('a', 'june'), once('a', 'may')), ['duplicate', 'conflict unfinished']);
  await world.run(world.client.admin.cancelMessage('orders', june?.id ?? ''));
  t.is((await world.run(world.client.status.find('orders', { dedup_id: 'a' }))).id, may?.id ?? '');
});

for (const [name, newMachine] of Object.entries({ backup: TWO_CUTS, recovery: AFTER_GAP })) {
  test(`a ${name} repeats the duplicates, conflicts and dead letters of the sends that it adds`, async (t) => {
    const world = await startOnce(t);
    const restore = cut(world, newMachine);
    await world.outcomes(A, once('a', 'refund'), A);
    await world.followUp(once('a', 'follow-up'), once('b', 'mail'));
    await restore();
    t.deepEqual(
      [bodiesOf(await world.list('ready')), bodiesOf(await world.list('dead'))],
      [['pay', 'mail'], ['follow-up']],
    );
    t.deepEqual(await world.outcomes(A, once('b', 'other')), ['duplicate', 'conflict unfinished']);
  });

  test(`a ${name} keeps a send that has reused an id after its message was gone`, async (t) => {
    const world = await startOnce(t);
    const cancelled = await world.first(once('b', 'draft'));
    await world.first(A);
    const restore = cut(world, newMachine);
    await world.run(world.client.admin.cancelMessage('orders', cancelled));
    await ack(world, '');
    await world.clock.advance(WINDOW_MS);
    await world.run(sendAll(world.client, 'orders', once('b', 'final'), A));
    await world.clock.advance(HISTORY_MS);
    await world.first(A);
    await restore();
    t.deepEqual(bodiesOf(await world.list('ready')), ['draft', 'pay', 'final', 'pay']);
  });
}
