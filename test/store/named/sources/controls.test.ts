/** The aborts and signals of an outbox, as numbered rows of its source. */
import test from 'ava';
import { HISTORY_LOST } from '../../../../src/ts/common/text/error_text.js';
import { UNREAD_SIGNALS_MAX } from '../../../../src/ts/protocol/queues/limits.js';
import { Verdict } from '../../../../src/ts/protocol/queues/verdicts.js';
import { dedupIdsOf } from '../../../../src/ts/store/features/dedup/state/dedup_ids.js';
import { outboxIdsOf } from '../../../../src/ts/store/features/outbox/state/feature.js';
import { REMEMBERED_NUMBERS } from '../../../../src/ts/store/features/outbox/state/recent_verdicts.js';
import { like } from '../../../support/like.js';
import { HOUR_MS } from '../workflows/fixture.js';
import { outboxId, resent, startOutbox } from './fixture.js';

const ABORT = { abort: {} };

test('an abort says whether its message had begun, had ended, or is unknown', async (t) => {
  const { sendRows, next, abort, ready } = await startOutbox(t);
  await sendRows([{ name: 'done' }, { name: 'runs' }, { name: 'naps' }, { name: 'new' }]);
  await (await next()).ack();
  await next();
  await (await next()).wait('nap', 'time', HOUR_MS);
  const verdicts = [];
  for (const name of ['done', 'runs', 'naps', 'new', 'none']) verdicts.push(await abort(name));
  t.deepEqual(verdicts, ['too_late', 'aborted', 'aborted', 'aborted_unstarted', 'unknown_target']);
  t.deepEqual(await ready(), []);
});

test('no abort calls a message unstarted that a purge may have interrupted', async (t) => {
  const { sendRows, next, abort, client, run } = await startOutbox(t, { history_ms: HOUR_MS });
  await sendRows([{ name: 'idle' }, { name: 'gone' }, { name: 'back' }]);
  const [released] = [await next(), await next(), await next()];
  // A release takes its attempt back.
  await run(client.leases.release('orders', [released.receipt]));
  await run(client.admin.purge('orders', 'default'));
  t.deepEqual([await abort('idle'), await abort('gone'), await abort('gone')], ['aborted', 'aborted', 'aborted']);
  await run(client.admin.replay('orders', 'default', 0, {}, { only_purged: true }));
  t.is(await abort('back'), 'aborted');
});

test('an abort is too late for a workflow that has begun a final step', async (t) => {
  const { sendRows, next, abort, client, run } = await startOutbox(t);
  await sendRows([{ name: 'paid' }, { name: 'sent' }]);
  for (const begin of [{ action_key: 'key' }, { final: true }])
    await run(client.workflows.record('orders', { receipt: (await next()).receipt, begin: { name: 'a', ...begin } }));
  t.deepEqual([await abort('paid'), await abort('sent')], ['aborted', 'too_late']);
});

test('controls reach their targets in any partition, by each selector, and advance all partitions', async (t) => {
  const { sendRows, control, ready, storedThrough } = await startOutbox(t, { partitions: 4 });
  const sent = await sendRows([
    { name: 'a', key: 'k1' },
    { name: 'b', key: 'k2', dedup_id: 'x' },
    { name: 'c', tenant: 't', dedup_id: 'x' },
    { name: 'd', dedup_id: 'x' },
    { name: 'e', key: 'k3' },
    { name: 'f', key: 'k4' },
    { name: 'g', key: 'k5' },
  ]);
  const results = await control([
    { outbox_id: outboxId('a'), ...ABORT },
    { dedup_id: 'x', key: 'k2', ...ABORT },
    { dedup_id: 'x', tenant: 't', ...ABORT },
    { dedup_id: 'x', ...ABORT },
    { message_id: sent[4]?.id, ...ABORT },
    { target: outboxId('f'), outbox_id: outboxId('g'), ...ABORT },
  ]);
  like(
    t,
    results,
    [...'abcdef'].map((name) => ({ verdict: 'aborted_unstarted', target: outboxId(name) })),
  );
  t.is(await storedThrough(), 13);
  t.deepEqual(await ready(), ['g']);
});

test('a repeated or late request gets the first results, and spares a later message with the dedup_id', async (t) => {
  const { sendRows, control, store, ready, relay } = await startOutbox(t, { partitions: 2 });
  const pending = { dedup_id: 'x', dedup_mode: 'pending' };
  await sendRows([{ name: 'a', ...pending }]);
  const controls = [
    { dedup_id: 'x', ...ABORT },
    { outbox_id: outboxId('b'), ...ABORT },
  ];
  const first = await control(controls);
  like(t, first, [{ verdict: 'aborted_unstarted', target: outboxId('a') }, { verdict: 'unknown_target' }]);
  await sendRows([{ name: 'b', ...pending }]);
  store.checkpoint();
  store.restart();
  t.deepEqual(await control(controls, 2), first);
  relay.last = 4;
  await sendRows(Array.from({ length: REMEMBERED_NUMBERS }, (_, at) => ({ name: String(at), delay_ms: HOUR_MS })));
  t.deepEqual(
    (await control(controls, 2)).map(({ verdict }) => verdict),
    [undefined, undefined],
  );
  t.deepEqual(await ready(), ['b']);
});

test('two copies of a request that arrive together apply once', async (t) => {
  const { sendRows, client, run, clock, store } = await startOutbox(t);
  await sendRows([{ name: 'a' }]);
  const signal = { name: 'paid', value: '1', created_ms: clock.wall_ms() };
  const source = { id: 'outbox-1', outbox: 'shop', first_sequence: 2, previous_sequence: 1 };
  const controls = [
    { outbox_id: outboxId('a'), signal },
    { outbox_id: outboxId('a'), ...ABORT },
  ];
  const copies = await run(Promise.all([1, 2].map(() => client.sources.sendControls('orders', controls, source))));
  for (const results of copies) like(t, results, [{ verdict: 'timely' }, { verdict: 'aborted_unstarted' }]);
  t.is(store.log.count('controls'), 2);
});

test('a request that only some partitions have applied is completed by its repetition', async (t) => {
  const { sendRows, control, store, ready } = await startOutbox(t, { partitions: 2 });
  const names = [...'abcdef'];
  await sendRows(names.map((name) => ({ name, key: name })));
  const controls = names.map((name) => ({ outbox_id: outboxId(name), ...ABORT }));
  store.log.intercept = () => store.log.refuse('controls');
  like(t, await t.throwsAsync(control(controls)), { outcome_unknown: true });
  store.log.refuse(null);
  t.deepEqual(new Set((await control(controls, 7)).map(({ verdict }) => verdict)), new Set(['aborted_unstarted']));
  t.deepEqual(await ready(), []);
});

test('a control waits for the rows before it', async (t) => {
  const { control, storedThrough } = await startOutbox(t);
  like(t, await t.throwsAsync(control([{ outbox_id: outboxId('a'), ...ABORT }], 2)), { reason: 'source_behind' });
  t.is(await storedThrough(), 0);
});

for (const stable_keys of [true, false]) {
  test(`only the right control aborts what another sender has sent, with stable_keys ${stable_keys}`, async (t) => {
    const { sendRows, send, control, relay, clock, ready } = await startOutbox(t, { stable_keys });
    const direct = await send({ headers: [{ name: 'outbox-id', value: Buffer.from(outboxId('z')) }] });
    const [own] = await sendRows([{ name: 'a' }]);
    relay.outbox = 'other';
    const [foreign] = await sendRows([{ name: 'b' }]);
    relay.outbox = 'shop';
    const aborts = [direct, foreign?.id].map((message_id) => ({ message_id, ...ABORT }));
    const signal = { name: 'paid', value: '1', created_ms: clock.wall_ms() };
    const results = await control([
      ...aborts,
      { outbox_id: outboxId('a'), message_id: own?.id, ...ABORT },
      { message_id: direct, signal },
    ]);
    like(t, results, [
      { verdict: 'forbidden', target: direct },
      { verdict: 'forbidden' },
      { verdict: 'aborted_unstarted', target: outboxId('a') },
      { verdict: 'timely' },
    ]);
    t.regex(results[0]?.detail ?? '', /needs the right "control"/);
    t.deepEqual(await ready(), ['order', 'b']);
    like(t, await control(aborts, undefined, true), [{ verdict: 'aborted' }, { verdict: 'aborted' }]);
  });
}

test('a control is refused for a missing group, a replaced message or too many signals, and the next applies', async (t) => {
  const { sendRows, control, clock } = await startOutbox(t);
  const replace = { dedup_id: 'x', dedup_mode: 'replace' };
  await sendRows([{ name: 'a', ...replace }, { name: 'b', ...replace }, { name: 'c' }]);
  const signalOf = (id: number) => ({
    outbox_id: outboxId('c'),
    signal: { name: 'paid', value: '1', id: String(id), created_ms: clock.wall_ms() },
  });
  await control(Array.from({ length: UNREAD_SIGNALS_MAX }, (_, id) => signalOf(id)));
  const results = await control([
    { outbox_id: outboxId('b'), abort: { group: 'missing' } },
    { outbox_id: outboxId('a'), ...ABORT },
    signalOf(UNREAD_SIGNALS_MAX),
    { dedup_id: 'x', ...ABORT },
  ]);
  t.deepEqual(
    results.map(({ verdict }) => verdict),
    ['refused', 'refused', 'refused', 'aborted_unstarted'],
  );
  t.regex(results.map(({ detail }) => detail).join('\n'), /no group "missing"\n.*replaced.*\n.*unread signals/);
});

test('with stable_keys, both ids find a message for as long as the queue has it, and are freed with it', async (t) => {
  const settings = { dedup_window_ms: 1_000, history_ms: 1_000 };
  const { sendRows, next, clock, store, client, run, pay, abort } = await startOutbox(t, settings);
  const [sent] = await sendRows([{ name: 'a', dedup_id: 'x' }, { name: 'dies' }]);
  await (await next()).wait('paid', 'signal');
  await (await next()).nack({ dead: true });
  await clock.advance(HOUR_MS);
  store.checkpoint();
  store.restart();
  t.is((await run(client.status.find('orders', { dedup_id: 'x' }))).id, sent?.id ?? '');
  t.is(await pay('a'), 'timely');
  await (await next()).ack();
  t.is(await abort('dies'), 'aborted');
  await clock.advance(HOUR_MS);
  t.is(await abort('a'), 'unknown_target');
  const partition = store.partition('orders');
  t.deepEqual([outboxIdsOf(partition)?.state_bytes, dedupIdsOf(partition)?.unique.state_bytes], [0, 0]);
});

test('a message that comes back from a dead-letter queue is still found, and still belongs to its outbox', async (t) => {
  const { sendRows, next, clock, client, run, abort } = await startOutbox(t, {
    dead_letter_queue: 'parts',
    history_ms: 0,
  });
  await sendRows([{ name: 'a' }]);
  await (await next()).nack({ dead: true });
  await clock.advance(60_000);
  t.is(await abort('a'), 'unknown_target');
  const queue = await run(client.catalog.getQueue('orders'));
  t.is(await run(client.status.returnDeadLetters(queue, ['default'], {})), 1);
  await clock.advance(5_000);
  t.is(await abort('a'), 'aborted');
});

test('a signal counts from the time of its row, as long as no worker has recorded the timeout', async (t) => {
  const { sendRows, next, clock, pay } = await startOutbox(t);
  await sendRows([{ name: 'a' }, { name: 'b' }, { name: 'c' }]);
  for (const _ of 'abc') await (await next()).wait('paid', 'signal', 60_000);
  const in_time = { created_ms: clock.wall_ms() };
  await clock.advance(HOUR_MS);
  t.deepEqual([await pay('a', in_time), await pay('b')], ['timely', 'late']);
  const values = [];
  for (const _ of 'abc') values.push((await (await next()).wait('paid', 'signal', 60_000)).value);
  t.is(values[0], '1');
  t.not(values[1], '1');
  t.is(await pay('c', in_time), 'late');
});

test('a signal keeps its first verdict, whatever the restored wait says', async (t) => {
  const { sendRows, next, clock, pay, poll } = await startOutbox(t);
  await sendRows([{ name: 'a' }, { name: 'b' }]);
  await (await next()).wait('paid', 'signal', 60_000);
  await clock.advance(HOUR_MS);
  t.is(await pay('a', { verdict: Verdict.timely }), 'timely');
  t.is(await pay('b', { verdict: Verdict.late }), 'late');
  like(t, await (await next()).wait('paid', 'signal', 60_000), { suspended: false, value: '1' });
  like(t, await (await next()).wait('paid', 'signal', 60_000), { suspended: true });
  t.deepEqual(await poll(), []);
});

test('a timely signal for a later round of a loop waits for that round', async (t) => {
  const { sendRows, next, pay } = await startOutbox(t);
  await sendRows([{ name: 'a' }]);
  await pay('a', { id: '1' });
  const first = await next();
  await first.wait('paid', 'signal');
  await pay('a', { id: '2', value: '2', verdict: Verdict.timely });
  await first.continueAsNew();
  like(t, await (await next()).wait('paid', 'signal'), { value: '2' });
});

test('a control that had no effect at first has none when it is sent again', async (t) => {
  const { sendRows, next, pay, abort, backUp, storedThrough } = await startOutbox(t);
  await sendRows([{ name: 'a' }]);
  const restore = backUp();
  await (await next()).ack();
  t.deepEqual([await pay('a'), await abort('a')], ['message_finished', 'too_late']);
  await restore();
  t.is(await pay('a', { verdict: Verdict.message_finished }), 'message_finished');
  t.is(await abort('a', { verdict: Verdict.too_late }), 'too_late');
  t.is(await storedThrough(), 3);
  like(t, await (await next()).wait('paid', 'signal'), { suspended: true });
});

test('after a restore, an abort reaches the work that it first found, and knows whether that had begun', async (t) => {
  const { sendRows, next, control, backUp, client, run, ready } = await startOutbox(t);
  const pending = { dedup_id: 'x', dedup_mode: 'pending' };
  const [begun, waiting] = await sendRows([{ name: 'a' }, { name: 'b', ...pending }]);
  const restore = backUp();
  await (await next()).step('charge');
  const first = await control([
    { outbox_id: outboxId('a'), ...ABORT },
    { dedup_id: 'x', ...ABORT },
  ]);
  await restore();
  await sendRows([{ name: 'c', ...pending, row: resent('stored_stable') }]);
  const again = first.map(({ verdict = 'none' as const, target }) => ({
    target,
    dedup_id: 'x',
    abort: { verdict: Verdict[verdict] },
  }));
  t.deepEqual(await control(again), first);
  const statusOf = async (id = '') => (await run(client.status.find('orders', id))).groups[0];
  like(t, await statusOf(begun?.id), { state: 'dead', reason: HISTORY_LOST });
  like(t, await statusOf(waiting?.id), { details: { outcome: 'aborted' } });
  t.deepEqual(await ready(), ['c']);
});
