/** The sends of an outbox: their verdicts, their repetition after a restore, and the aborts that come with them. */
import test from 'ava';
import { HISTORY_LOST } from '../../../../src/ts/common/text/error_text.js';
import { Verdict } from '../../../../src/ts/protocol/queues/verdicts.js';
import { durableSourcesOf } from '../../../../src/ts/store/features/outbox/state/feature.js';
import { REMEMBERED_NUMBERS } from '../../../../src/ts/store/features/outbox/state/recent_verdicts.js';
import { like } from '../../../support/like.js';
import { HOUR_MS } from '../workflows/fixture.js';
import { outboxId, type Row, resent, SOURCE, startOutbox } from './fixture.js';

const PENDING = { dedup_id: 'x', dedup_mode: 'pending' };
const REPLACE = { dedup_id: 'x', dedup_mode: 'replace' };

test('each row gets a verdict, and a duplicate names its original', async (t) => {
  const { sendRows } = await startOutbox(t);
  const results = await sendRows([
    { name: 'a', dedup_id: 'y' },
    { name: 'b', dedup_id: 'y' },
    { name: 'c', ...REPLACE },
    { name: 'd', ...REPLACE },
  ]);
  like(t, results, [
    { verdict: 'stored_stable', duplicate: false },
    { verdict: 'duplicate', duplicate: true, id: results[0]?.id, target: outboxId('a') },
    { verdict: 'stored_stable' },
    { verdict: 'replacing_stable' },
  ]);
});

test('without stable_keys, the verdicts say so, an original is named by its id, and nothing is indexed', async (t) => {
  const { sendRows, store } = await startOutbox(t, { stable_keys: false });
  const results = await sendRows([
    { name: 'a', dedup_id: 'y' },
    { name: 'b', dedup_id: 'y' },
  ]);
  like(t, results, [{ verdict: 'stored' }, { verdict: 'duplicate', target: results[0]?.id }]);
  t.is(store.partition('orders').sparse, null);
});

test('a repeated request gets the first verdicts and ids from every partition, also after a restart', async (t) => {
  const { sendRows, store, ready } = await startOutbox(t, { partitions: 3 });
  const rows = [...'abcdefgh'].map((name, at) => ({ name, dedup_id: String(at % 5) }));
  const first = await sendRows(rows);
  store.checkpoint();
  store.restart();
  t.deepEqual(
    await sendRows(rows, 1),
    first.map((result) => ({ ...result, duplicate: true })),
  );
  t.deepEqual((await ready()).sort(), [...'abcde']);
});

test('a partition remembers the verdicts of a bounded range of numbers, until their source is deleted', async (t) => {
  const { sendRows, store, client, run } = await startOutbox(t, { stable_keys: false });
  const rows = (count: number): Row[] => Array.from({ length: count }, (_, at) => ({ name: String(at) }));
  await sendRows(rows(2));
  await sendRows(rows(REMEMBERED_NUMBERS - 1));
  const [forgotten, remembered] = await sendRows(rows(2), 1);
  t.deepEqual(forgotten, { id: '', duplicate: true });
  like(t, remembered, { verdict: 'stored', duplicate: true });
  const durable_sources = durableSourcesOf(store.partition('orders'));
  t.true(durable_sources.state_bytes > REMEMBERED_NUMBERS * 50);
  await run(client.sources.delete('orders', SOURCE));
  t.is(durable_sources.state_bytes, 0);
});

for (const stable_keys of [true, false]) {
  const stored = stable_keys ? 'stored_stable' : 'stored';
  const queue = stable_keys ? 'with stable_keys' : 'without stable_keys';

  test(`rows that were stored are stored again, although they now arrive together, ${queue}`, async (t) => {
    const { verdicts, ready } = await startOutbox(t, { stable_keys });
    const row = resent(stored);
    const modes = [PENDING, { ...REPLACE, dedup_id: 'y' }, { dedup_id: 'z' }];
    // Without keys of their own, the second replacement would wait for the first.
    const rows = modes.flatMap((mode, at) => [`a${at}`, `b${at}`].map((name) => ({ name, key: name, ...mode, row })));
    t.deepEqual(new Set(await verdicts(rows)), new Set([stored]));
    t.deepEqual(await ready(), ['a0', 'b0', 'a1', 'b1', 'a2', 'b2']);
  });

  test(`a row that may have finished in the lost cluster suppresses no new one, ${queue}`, async (t) => {
    const { verdicts } = await startOutbox(t, { stable_keys });
    const other = { ...PENDING, dedup_id: 'y' };
    const row = resent(stored);
    const first = [
      { name: 'a', ...PENDING, row },
      { name: 'b', ...other, row },
      { name: 'c', ...other },
    ];
    t.deepEqual(await verdicts(first), [stored, stored, stored]);
    const second = [
      { name: 'd', ...PENDING },
      { name: 'e', ...PENDING },
      { name: 'f', ...other },
    ];
    t.deepEqual(await verdicts(second), [stored, 'duplicate', 'duplicate']);
  });
}

test('a row that replaced another does so again', async (t) => {
  const { sendRows, ready } = await startOutbox(t);
  await sendRows([
    { name: 'a', ...REPLACE, row: resent('stored_stable') },
    { name: 'b', ...REPLACE, row: resent('replacing_stable') },
  ]);
  t.deepEqual(await ready(), ['b']);
});

test('a duplicate stays one after its window, and gets the present id of its original', async (t) => {
  const { sendRows, ready } = await startOutbox(t);
  const results = await sendRows([
    { name: 'a', dedup_id: 'x', row: resent('stored_stable', { created_ms: 1 }) },
    { name: 'b', dedup_id: 'x', row: resent('duplicate', { target: outboxId('a') }) },
  ]);
  like(t, results[1], { verdict: 'duplicate', id: results[0]?.id, target: outboxId('a') });
  t.deepEqual(await ready(), ['a']);
});

test('the dedup window of a row that is sent again counts from its own time', async (t) => {
  const { verdicts, clock } = await startOutbox(t, { dedup_window_ms: HOUR_MS });
  const aged = (age_ms: number) => resent('stored_stable', { created_ms: clock.wall_ms() - age_ms });
  const rows = [
    { name: 'a', dedup_id: 'old', row: aged(2 * HOUR_MS) },
    { name: 'b', dedup_id: 'recent', row: aged(HOUR_MS - 60_000) },
    { name: 'c', dedup_id: 'old' },
    { name: 'd', dedup_id: 'recent' },
  ];
  t.deepEqual((await verdicts(rows)).slice(2), ['stored_stable', 'duplicate']);
  await clock.advance(120_000);
  t.deepEqual(await verdicts([{ name: 'e', dedup_id: 'recent' }]), ['stored_stable']);
});

test('a row with a stable key waits until its queue has stable_keys', async (t) => {
  const { verdicts, client, run, storedThrough } = await startOutbox(t, { stable_keys: false });
  const rows = [{ name: 'a', row: resent('stored_stable') }];
  like(t, await t.throwsAsync(verdicts(rows)), { reason: 'stable_keys_off' });
  t.is(await storedThrough(), 0);
  await run(client.catalog.updateQueue('orders', { stable_keys: true }));
  t.deepEqual(await verdicts(rows, 1), ['stored_stable']);
});

test('a row that a recovery has stored without its number is not stored twice', async (t) => {
  const { sendRows, client, run, ready, abort } = await startOutbox(t);
  const first = await sendRows([{ name: 'a' }, { name: 'b' }]);
  await run(client.sources.delete('orders', SOURCE));
  const again = [
    { name: 'a', row: resent('stored_stable') },
    { name: 'b', row: { may_have_run: true, abort: {} } },
  ];
  like(
    t,
    await sendRows(again, 1),
    first.map(({ id }) => ({ id, verdict: 'stored_stable' })),
  );
  t.is(await abort('b'), 'aborted_unstarted');
  t.deepEqual(await ready(), ['a']);
});

test('a restored workflow suppresses pending rows while it waits for a signal, and none once it has that', async (t) => {
  const { verdicts, next, store, clock, pay } = await startOutbox(t);
  await verdicts([{ name: 'a', ...PENDING }]);
  await (await next('orders', { stable_keys: true })).wait('paid', 'signal');
  store.backUp()();
  await clock.advance(5_000);
  t.deepEqual(await verdicts([{ name: 'b', ...PENDING }]), ['duplicate']);
  await pay('a');
  t.deepEqual(await verdicts([{ name: 'c', ...PENDING }]), ['stored_stable']);
});

test("a row with the outbox id of another outbox's message does not abort that message", async (t) => {
  const { sendRows, relay, ready, abort } = await startOutbox(t);
  await sendRows([{ name: 'a' }]);
  relay.outbox = 'another';
  await sendRows([{ name: 'a', row: { may_have_run: true, abort: {} } }]);
  t.is(await abort('a'), 'forbidden');
  t.deepEqual(await ready(), ['a']);
});

test('a waiting worker never gets a message whose abort came with it', async (t) => {
  const { sendRows, client, run, abort, details } = await startOutbox(t);
  const receiving = client.receive('orders', { max: 10, wait_ms: 60_000 });
  const [aborted] = await sendRows([
    { name: 'a', row: { abort: { reason: 'cancelled' } } },
    { name: 'b', delay_ms: HOUR_MS, row: { abort: {} } },
    { name: 'c' },
  ]);
  like(t, await run(receiving), [{ body: Buffer.from('c') }]);
  like(t, await details(aborted?.id ?? ''), { outcome: 'aborted' });
  t.deepEqual([await abort('a'), await abort('b')], ['aborted_unstarted', 'aborted_unstarted']);
});

test('an abort that comes with a send spares other groups, and is ignored if it had no effect at first', async (t) => {
  const { sendRows, poll, ready } = await startOutbox(t, { groups: ['default', 'audit'] });
  await sendRows([
    { name: 'a', row: { abort: { group: 'default' } } },
    { name: 'b', row: { abort: { group: 'missing' } } },
    { name: 'c', row: resent('stored_stable', { abort: { verdict: Verdict.too_late } }) },
  ]);
  t.deepEqual(await ready(), ['b', 'c']);
  t.is((await poll('orders', { group: 'audit' })).length, 3);
});

test("a duplicate's abort applies to an original of the same request, and to no other sender's", async (t) => {
  const { sendRows, send, ready } = await startOutbox(t);
  await send({ dedup_id: 'y' });
  await sendRows([
    { name: 'a', dedup_id: 'x' },
    { name: 'b', dedup_id: 'x', row: { abort: {} } },
    { name: 'c', dedup_id: 'y', row: { abort: {} } },
  ]);
  t.deepEqual(await ready(), ['order']);
});

test('an aborted row suppresses the pending rows before its abort, and none after it', async (t) => {
  const { verdicts, ready } = await startOutbox(t);
  const rows = [
    { name: 'a', ...PENDING, row: { created_ms: 10, abort: { created_ms: 30 } } },
    { name: 'b', ...PENDING, row: { created_ms: 20 } },
    { name: 'c', ...PENDING, row: { created_ms: 40 } },
  ];
  t.deepEqual(await verdicts(rows), ['stored_stable', 'duplicate', 'stored_stable']);
  t.deepEqual(await ready(), ['c']);
});

test('a row that is sent again with its abort is history_lost, unless it is known never to have begun', async (t) => {
  const { sendRows, client, run, abort } = await startOutbox(t);
  const unstarted = { verdict: Verdict.aborted_unstarted };
  const results = await sendRows([
    { name: 'a', row: resent('stored_stable', { abort: unstarted }) },
    { name: 'b', row: resent('stored_stable', { abort: { verdict: Verdict.aborted } }) },
    { name: 'c', row: { may_have_run: true, abort: {} } },
  ]);
  // The aborts' own rows follow, and change nothing more.
  const verdicts = [await abort('a', unstarted), await abort('b', { verdict: Verdict.aborted }), await abort('c')];
  t.deepEqual(verdicts, ['aborted_unstarted', 'aborted', 'aborted']);
  const statuses = [];
  for (const { id } of results) statuses.push((await run(client.status.find('orders', id))).groups[0]);
  const lost = { state: 'dead', reason: HISTORY_LOST };
  like(t, statuses, [{ state: 'settled', details: { outcome: 'aborted' } }, lost, lost]);
});

test('without stable_keys, a pending row that is sent again ends as aborted, like any other', async (t) => {
  const { sendRows, control, details } = await startOutbox(t, { stable_keys: false });
  const [sent] = await sendRows([{ name: 'a', ...PENDING, row: resent('stored') }]);
  await control([{ dedup_id: PENDING.dedup_id, abort: {} }]);
  t.is((await details(sent?.id ?? ''))?.outcome, 'aborted');
});

test('a row that never began leaves no mark behind in a queue without history', async (t) => {
  const { sendRows, store, clock } = await startOutbox(t, { history_ms: 0 });
  await sendRows([{ name: 'a', row: resent('stored_stable', { abort: { verdict: Verdict.aborted_unstarted } }) }]);
  await clock.advance(HOUR_MS);
  t.is(store.partition('orders').sparse?.may_have_run.count, 0);
});

test('a row that is sent again before it is due cannot have begun', async (t) => {
  const { sendRows, abort, clock } = await startOutbox(t);
  await sendRows([{ name: 'a', deliver_at_ms: clock.wall_ms() + HOUR_MS, row: resent('stored_stable') }]);
  t.is(await abort('a'), 'aborted_unstarted');
});

test('a row that first had no stable key gets none, although its queue now has the setting', async (t) => {
  const { verdicts, poll } = await startOutbox(t);
  t.deepEqual(await verdicts([{ name: 'a', row: resent('stored') }, { name: 'b' }]), ['stored', 'stored_stable']);
  like(t, await poll(), [{ has_stable_key: false }, { has_stable_key: true }]);
});

test('the incarnation changes with each restore, and the queue id only with a deletion', async (t) => {
  const { client, run, backUp } = await startOutbox(t);
  const survey = () => run(client.sources.survey('orders'));
  const restore = backUp();
  const first = await survey();
  await run(client.catalog.deleteQueue('orders'));
  await run(client.catalog.createQueue('orders', { stores: [1] }));
  const recreated = await survey();
  t.is(recreated.incarnation, first.incarnation);
  t.not(recreated.queue.nonce, first.queue.nonce);
  await restore();
  const restored = await survey();
  t.not(restored.incarnation, first.incarnation);
  t.is(restored.queue.nonce, first.queue.nonce);
});
