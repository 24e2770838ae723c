/** What becomes of a signal in each group: it is stored, is a duplicate, is late, is missed or is refused. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { JOURNAL_ENTRIES_MAX, UNREAD_SIGNALS_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { hashOf } from '../../../../../src/ts/store/delivery/names.js';
import { ENTRY_PLACES } from '../../../../../src/ts/store/features/workflows/state/journal_rows.js';
import { endsWait } from '../../../../../src/ts/store/features/workflows/state/signals.js';
import { like } from '../../../../support/like.js';
import { level4Replica, level8Replica, refusalOf } from '../leases/fixture.js';
import { TWO_GROUPS } from '../leases/jobs.js';
import { Flows } from './fixture.js';

const wouldEndWait = (flows: Flows, id: number, name: string) =>
  endsWait(flows.partition, complete('SignalCommand', { id, name_hash: hashOf(name) }));

const missedBy = (flows: Flows, id: number) =>
  flows.workflows.journals.sections.signal_counts.get(flows.journal(id))?.missed ?? 0;

const storedSignals = (flows: Flows, id: number) => flows.workflows.journals.entries.signalsOf(flows.journal(id));

/** Starts with a message that has 100 unread signals in the first group, and none in the second. */
function startFull(flows = new Flows({}, TWO_GROUPS, level8Replica())) {
  const order = flows.begin();
  flows.next(2).die();
  flows.fillWithSignals(order.id);
  flows.redrive(2);
  return { flows, order, id: order.id, audit: flows.next(2) };
}

for (const signal_id of ['', 'first']) {
  test(`the repetition of an unread signal ${signal_id ? 'with' : 'without'} an id is not late`, (t) => {
    const flows = new Flows();
    const id = flows.add('order');
    flows.signal(id, 'go', '1', signal_id);
    t.deepEqual(flows.signal(id, 'go', '1', signal_id), { groups: 0, is_late: false });
  });
}

test('a signal is in time at the deadline of its wait, and late after it', (t) => {
  const flows = new Flows();
  const [punctual, late] = [flows.begin(), flows.begin()];
  for (const order of [punctual, late]) order.wait('go', 'signal', { timeout_ms: 1_000 });
  flows.advance(1_000);
  t.false(flows.signal(punctual.id, 'go').is_late);
  flows.advance(1);
  t.true(flows.signal(late.id, 'go').is_late);
});

test('a signal is late in the very millisecond in which its wait was finished', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('go', 'signal', { timeout_ms: 0 });
  t.true(flows.signal(order.id, 'go').is_late);
});

test('a wait does not read a signal from after its deadline, although another group can', (t) => {
  const flows = new Flows({}, TWO_GROUPS);
  const order = flows.begin();
  order.wait('go', 'signal', { timeout_ms: 1_000 });
  flows.advance(2_000);
  flows.signal(order.id, 'go', '7');
  t.deepEqual(flows.next().wait('go', 'signal', { timeout_ms: 1_000 }), ['signal go']);
  t.deepEqual(flows.next(2).wait('go', 'signal', { timeout_ms: 1_000 }), ['signal go 7']);
});

test('a signal without an id that was late can be sent again to a group that has been redriven since', (t) => {
  const flows = new Flows({}, TWO_GROUPS, level8Replica());
  const order = flows.begin();
  order.wait('go', 'signal', { timeout_ms: 0 });
  flows.next(2).die();
  flows.signal(order.id, 'go');
  flows.redrive(2);
  t.deepEqual(flows.signal(order.id, 'go'), { groups: 1, is_late: false });
});

test('a journal shows at most 100 late signals', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('go', 'signal', { timeout_ms: 0 });
  for (let at = 0; at <= UNREAD_SIGNALS_MAX; at += 1) flows.signal(order.id, 'go', '1', `id ${at}`);
  t.is(storedSignals(flows, order.id).length, UNREAD_SIGNALS_MAX);
});

test('a group that has aborted a delayed message gets none of its signals', (t) => {
  const flows = new Flows({}, TWO_GROUPS);
  const id = flows.add('order', { delay_ms: 9_000 });
  flows.abort(id, 1);
  t.is(flows.signal(id, 'go').groups, 1);
});

test('a replay that is being scheduled holds up the signals of its own messages, and no others', (t) => {
  const flows = new Flows({}, TWO_GROUPS);
  const earlier = flows.begin();
  earlier.ack();
  flows.advance(1_000);
  const [replayed = 0] = flows.send(Array(5_000).fill('order')).ids;
  flows.apply('purge', {});
  flows.apply('replay', { since_ms: flows.wall_ms });
  t.is(
    refusalOf(() => flows.signal(replayed, 'go')),
    'unavailable',
  );
  t.is(flows.signal(earlier.id, 'go').groups, 1);
});

test('a signal would end only a wait for its name, and only while the message is suspended', (t) => {
  const flows = new Flows();
  const [waiting, sleeping] = [flows.begin(), flows.begin()];
  waiting.wait('go', 'signal');
  sleeping.wait('go', 'sleep', { timeout_ms: 9_000 });
  t.true(wouldEndWait(flows, waiting.id, 'go'));
  t.false(wouldEndWait(flows, waiting.id, 'other'));
  t.false(wouldEndWait(flows, sleeping.id, 'go'));
  flows.signal(waiting.id, 'other');
  t.false(wouldEndWait(flows, waiting.id, 'go'));
});

test('a wait for any signal forgets the names that changed code has stopped asking for', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('turn', 'any_signal', { awaited: ['said', 'left'] });
  flows.signal(order.id, 'wake');
  flows.next().wait('turn', 'any_signal', { awaited: ['said'] });
  t.true(wouldEndWait(flows, order.id, 'said'));
  t.false(wouldEndWait(flows, order.id, 'left'));
});

test('the names of a wait for any signal take no state once the wait has ended', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('turn', 'any_signal', { awaited: ['said', 'left'] });
  flows.signal(order.id, 'said');
  flows.next().wait('turn', 'any_signal', { awaited: ['said', 'left'] });
  t.is(flows.workflows.journals.rows.count, 2, 'the wait and its signal');
});

test('a full group takes the signal of its open wait and no other, also while the message is not suspended', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('mail', 0);
  // The backoff is due, so the wait stays open and the lease continues.
  order.wait('go', 'signal', { pending: ['mail'] });
  flows.fillWithSignals(order.id);
  t.is(
    refusalOf(() => flows.signal(order.id, 'unwanted')),
    'workflow_limit',
  );
  t.is(
    refusalOf(() => flows.signal(order.id, 'go')),
    null,
  );
});

test('at level 4, a full group takes the signal of its wait only while the message is suspended', (t) => {
  const flows = new Flows({}, undefined, level4Replica());
  const order = flows.begin();
  flows.fillWithSignals(order.id);
  order.wait('go', 'signal', { timeout_ms: 1_000 });
  t.is(
    refusalOf(() => flows.signal(order.id, 'go')),
    null,
  );

  const woken = flows.next();
  woken.wait('stop', 'signal', { timeout_ms: 1_000 });
  flows.tick(1_000);
  t.is(
    refusalOf(() => flows.signal(order.id, 'stop')),
    'workflow_limit',
  );
});

test('at level 4, one full group is enough to refuse a signal', (t) => {
  const { flows, id } = startFull(new Flows({}, TWO_GROUPS, level4Replica()));
  t.is(
    refusalOf(() => flows.signal(id, 'go')),
    'workflow_limit',
  );
});

test('a signal is late if its only reader is full, and that group has missed it', (t) => {
  const { flows, id, audit } = startFull();
  audit.wait('go', 'signal', { timeout_ms: 0 });
  t.true(flows.signal(id, 'go').is_late);
  t.is(missedBy(flows, id), 1);
});

test('a full group does not miss a signal that is late in every group', (t) => {
  const { flows, id, order, audit } = startFull();
  for (const handler of [order, audit]) handler.wait('go', 'signal', { timeout_ms: 0 });
  t.true(flows.signal(id, 'go').is_late);
  t.is(missedBy(flows, id), 0);
});

test('a full group whose wait has ended does not store a signal that another group reads', (t) => {
  const { flows, id, order } = startFull();
  order.wait('go', 'signal', { timeout_ms: 0 });
  t.false(flows.signal(id, 'go').is_late);
  t.is(flows.unreadSignals(id).length, UNREAD_SIGNALS_MAX);
});

test('a wait that reaches a gap is recorded as a failure, which its repetition and later runs get too', (t) => {
  const { flows, id, order } = startFull();
  flows.signal(id, 'go');
  t.is(
    refusalOf(() => order.wait('go', 'signal')),
    'workflow_limit',
  );
  t.is(
    refusalOf(() => order.wait('go', 'signal')),
    'workflow_limit',
  );
  t.regex(flows.delivered(id).join(), /^failure go \{.*missed a signal.*"code":"workflow_limit"/);
});

test('a wait that reaches a gap finishes no invoke, because its error could not tell the worker', (t) => {
  const { flows, id, order } = startFull();
  flows.endChildren([order.invoke('label')]);
  flows.signal(id, 'go');
  t.is(
    refusalOf(() => order.wait('go', 'signal', { pending: ['label'] })),
    'workflow_limit',
  );
  t.is(flows.delivered(id).at(-1), 'open_invoke label');
});

test('a backoff that is due comes before the gap of the wait beside it', (t) => {
  const { flows, id, order } = startFull();
  order.retry('mail', 0);
  flows.signal(id, 'go');
  like(t, order.request('go', 'signal', { pending: ['mail'] }), { due: [0] });
});

test('after 100 gaps, one further gap stands for all new names, and stops every wait', (t) => {
  const { flows, id, order, audit } = startFull();
  const gaps = () => storedSignals(flows, id).filter(({ is_gap }) => is_gap).length;
  for (let at = 0; at < UNREAD_SIGNALS_MAX; at += 1) flows.signal(id, `missed ${at}`);
  for (const at of [0, 1, 2]) audit.wait(`missed ${at}`, 'signal');
  flows.signal(id, 'missed 99', '2', 'second');
  t.is(gaps(), UNREAD_SIGNALS_MAX, 'a name that has a gap needs no other');
  for (const name of ['new', 'newer']) flows.signal(id, name);
  t.is(gaps(), UNREAD_SIGNALS_MAX + 1);
  t.is(
    refusalOf(() => order.wait('never sent', 'signal')),
    'workflow_limit',
  );
});

test('a signal is refused if it would take a place that the journal needs for its entries', (t) => {
  const flows = new Flows();
  const id = flows.add('order');
  flows.signal(id, 'first');
  const { entries } = flows.workflows.journals;
  // This stands for the places that many redrives have used up. It leaves one.
  const position = entries.keyOf(flows.journal(id), ENTRY_PLACES - JOURNAL_ENTRIES_MAX - 2);
  for (const signal of storedSignals(flows, id)) entries.putSignal({ ...signal, position });
  t.is(
    refusalOf(() => flows.signal(id, 'last')),
    null,
  );
  t.is(
    refusalOf(() => flows.signal(id, 'beyond')),
    'workflow_limit',
  );
});

for (const signal_id of ['', 'second']) {
  test(`a wait for any signal gets one ${signal_id ? 'with' : 'without'} an id whose own wait has ended`, (t) => {
    const flows = new Flows();
    const order = flows.begin();
    order.wait('go', 'signal', { timeout_ms: 0 });
    t.true(flows.signal(order.id, 'go', '1').is_late);
    order.wait('again', 'any_signal', { awaited: ['go'] });
    t.deepEqual(flows.signal(order.id, 'go', '2', signal_id), { groups: 1, is_late: false });
    t.deepEqual(flows.signal(order.id, 'go', '2', signal_id), { groups: 0, is_late: false }, 'a repetition');
    t.regex(String(flows.next().wait('again', 'any_signal', { awaited: ['go'] })), /"value":2/);
  });
}

test('a signal stays late during a wait for other signals', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('go', 'signal', { timeout_ms: 0 });
  order.wait('again', 'any_signal', { awaited: ['stop'] });
  t.true(flows.signal(order.id, 'go').is_late);
});

test('a signal in a queue without groups is refused with that reason', (t) => {
  const flows = new Flows({}, []);
  t.throws(() => flows.signal(flows.add('order'), 'go'), { message: /no group/ });
});
