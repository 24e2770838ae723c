/** The commands that suspend a message, finish its waits and move their deadlines. */
import test from 'ava';
import { StepKind } from '../../../../../src/ts/protocol/queues/workflows.js';
import { hashOf } from '../../../../../src/ts/store/delivery/names.js';
import { bytesMaxAt } from '../../../../../src/ts/store/features/workflows/state/journal_writer.js';
import { ENTRY_OVERHEAD_BYTES } from '../../../../../src/ts/store/features/workflows/state/journals.js';
import { like } from '../../../../support/like.js';
import { level4Replica, refusalOf } from '../leases/fixture.js';
import { TWO_GROUPS } from '../leases/jobs.js';
import { Flows, type Handler, recordOf } from './fixture.js';

/** The hashes of the entries that a message awaits. */
const awaitedBy = (flows: Flows, id: number) =>
  flows.workflows.journals.waitsOf(flows.group(), id).map(({ name_hash }) => name_hash);

/** Moves the deadline of a message in all groups. */
const reschedule = (flows: Flows, id: number, delay_ms: number) =>
  flows.apply('reschedule', { id, due_ms: flows.wall_ms + delay_ms }, { group_id: 0 });

/** Wakes a workflow, lets one attempt fail, and returns the handler of the second attempt. */
function secondAttempt(flows: Flows, id: number): Handler {
  flows.signal(id, 'wake');
  flows.next().nack();
  return flows.next();
}

test('a new wait gives the message all of its attempts again', (t) => {
  const flows = new Flows();
  flows.begin().nack();
  flows.next().wait('nap', 'sleep', { timeout_ms: 1_000 });
  flows.advance(1_000);
  t.is(flows.next().leased.attempt, 1);
});

test('the end of a wait gives the message all of its attempts again', (t) => {
  const flows = new Flows();
  const first = flows.begin();
  first.wait('nap', 'sleep', { timeout_ms: 1_000 });
  const second = secondAttempt(flows, first.id);
  flows.advance(1_000);
  second.wait('nap', 'sleep', { timeout_ms: 1_000 });
  second.nack();
  t.is(flows.next().leased.attempt, 2);
});

test('waiting again is no progress, so the message keeps its failed attempts', (t) => {
  const flows = new Flows();
  const first = flows.begin();
  first.wait('nap', 'sleep', { timeout_ms: 1_000 });
  secondAttempt(flows, first.id).wait('nap', 'sleep', { timeout_ms: 1_000 });
  flows.advance(1_000);
  t.is(flows.next().leased.attempt, 2);
});

test('a second copy of a wait gets the first answer, and changes nothing', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('over', 'sleep', { timeout_ms: 0 });
  like(t, order.request('over', 'sleep', { timeout_ms: 0 }), { is_new: false, entries: [{ rank: 1 }] });
  order.wait('go', 'signal');
  t.is(order.wait('go', 'signal'), null);
});

test('a sleep does not take a signal of its own name', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  flows.signal(order.id, 'nap');
  t.is(order.wait('nap', 'sleep', { timeout_ms: 1_000 }), null);
});

test('a signal that a wait has read counts against the size of the journal', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  flows.signal(order.id, 'go', '"some value"');
  order.wait('go', 'signal');
  const bytes = recordOf('go').length + recordOf('go', '"some value"').length + ENTRY_OVERHEAD_BYTES;
  t.is(flows.workflows.journals.replyBytes(flows.group(), order.id), bytes);
});

test('at level 4, a wait takes over the record of its signal, and needs room only for that', (t) => {
  const flows = new Flows({}, undefined, level4Replica());
  const order = flows.begin();
  flows.signal(order.id, 'go', '7');
  flows.inflate(order.id, { bytes: bytesMaxAt(4) - recordOf('go', '7').length });
  t.deepEqual(order.wait('go', 'signal'), ['signal go 7']);
  t.is(flows.workflows.journals.rows.count, 1);
  t.is(
    refusalOf(() => order.wait('nap', 'sleep', { timeout_ms: 0 })),
    'workflow_limit',
  );
});

test('a wait whose signal has come needs room for both records, also beside a backoff that is due', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('mail', 0);
  flows.signal(order.id, 'go', '7');
  flows.inflate(order.id, { bytes: bytesMaxAt(flows.replica.level) - recordOf('go', '7').length });
  t.is(
    refusalOf(() => order.wait('go', 'signal', { pending: ['mail'] })),
    'workflow_limit',
  );
});

test('of several invokes that are over, a command finishes those whose results fit into the journal', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  flows.endChildren([order.invoke('a'), order.invoke('b')], { result: 'seven' });
  const outcome = flows.workflows.journals.sections.children.get(flows.journal(order.id));
  const room = recordOf('').length + (outcome?.length ?? 0);
  flows.inflate(order.id, { bytes: bytesMaxAt(flows.replica.level) - room });
  t.deepEqual(order.await('a', 'b'), ['invoke a acknowledged seven']);
  t.is(
    refusalOf(() => order.await('b')),
    'workflow_limit',
  );
});

test('invokes are finished in the order in which their children have ended', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const [slow, fast] = [order.invoke('slow'), order.invoke('fast')];
  flows.endChildren([fast]);
  flows.advance(1);
  flows.endChildren([slow]);
  t.deepEqual(order.await('slow', 'fast'), ['invoke fast acknowledged', 'invoke slow acknowledged']);
});

test('a backoff is due at its deadline, and not before', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('early', 1_000);
  order.retry('late', 1_001);
  flows.advance(1_000);
  t.deepEqual(order.request('', 'sleep', { pending: ['late', 'early'] })?.due, [1]);
});

test('a message that awaits several backoffs names the earliest one, and wakes at its end', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('late', 9_000);
  order.retry('early', 1_000);
  order.await('late', 'early');
  t.deepEqual(awaitedBy(flows, order.id), ['early', 'late'].map(hashOf));
  flows.tick(1_000);
  t.false(flows.isSuspended(order.id));
});

test('a message does not await an invoke that its handler has given up', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.invoke('abandoned');
  order.invoke('awaited');
  order.wait('go', 'signal', { pending: ['awaited'] });
  t.deepEqual(awaitedBy(flows, order.id), ['go', 'awaited'].map(hashOf));
});

test('a message that is not suspended awaits nothing', (t) => {
  const flows = new Flows();
  const [failed, plain] = [flows.begin(), flows.begin()];
  failed.retry('mail', 1_000);
  failed.nack(1_000);
  t.deepEqual(awaitedBy(flows, failed.id), []);
  t.deepEqual(awaitedBy(flows, plain.id), []);
});

test('a pending name must be that of an invoke or of a step with a failed attempt', (t) => {
  const flows = new Flows();
  const [order, without_journal] = [flows.begin(), flows.begin()];
  order.part('parts', 1);
  t.is(
    refusalOf(() => order.await('parts')),
    'invalid_argument',
  );
  t.is(
    refusalOf(() => order.await('unknown')),
    'invalid_argument',
  );
  t.is(
    refusalOf(() => without_journal.await('unknown')),
    'invalid_argument',
  );
});

test('a join of one spawn must name a spawn that has all of its parts', (t) => {
  const order = new Flows().begin();
  order.step('charge');
  order.part('open', 1);
  for (const name of ['unknown', 'charge', 'open'])
    t.is(
      refusalOf(() => order.wait('join', 'join', { awaited: [name] })),
      'invalid_argument',
      name,
    );
});

test('a wait whose name has a recorded failure is refused as another kind, and not as a missed signal', (t) => {
  const order = new Flows().begin();
  order.fail('paid', { kind: StepKind.signal });
  order.retry('hotel', 0);
  order.fail('hotel');
  t.is(
    refusalOf(() => order.wait('paid', 'signal')),
    'invalid_argument',
  );
  t.is(
    refusalOf(() => order.wait('hotel', 'signal')),
    'invalid_argument',
  );
});

test('a reschedule without a group moves a sleep and the backoff of a step', (t) => {
  const flows = new Flows({}, TWO_GROUPS);
  const [sleeping, retrying] = [flows.begin(), flows.next(2)];
  sleeping.wait('nap', 'sleep', { timeout_ms: 9_000 });
  retrying.retry('mail', 9_000);
  retrying.await('mail');
  t.is(reschedule(flows, sleeping.id, 0), 2);
});

test('a reschedule to the present wakes the message at once', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('nap', 'sleep', { timeout_ms: 9_000 });
  reschedule(flows, order.id, 0);
  t.false(flows.isSuspended(order.id));
});

test('a rescheduled wait ends at its new deadline, and not at the old one', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.wait('nap', 'sleep', { timeout_ms: 1_000 });
  reschedule(flows, order.id, 5_000);
  flows.tick(4_999);
  t.true(flows.isSuspended(order.id));
  flows.tick(1);
  t.false(flows.isSuspended(order.id));
});

test('an upgrade moves a wait of level 4 to the wall clock, and leaves all other deadlines alone', (t) => {
  const flows = new Flows({}, undefined, level4Replica());
  const [recent, failed, old] = [flows.begin(), flows.begin(), flows.begin()];
  failed.step('a');
  failed.nack(9_000);
  old.wait('nap', 'sleep', { timeout_ms: 2_000 });
  flows.replica.level = 5;
  recent.retry('mail', 1_000);
  recent.wait('go', 'signal', { pending: ['mail'] });
  flows.tick();
  flows.tick();
  // The monotonic clock stops during an outage.
  flows.wall_ms += 9_000;
  t.deepEqual(new Set(flows.receive().map(({ id }) => id)), new Set([recent.id, old.id]));
});

test('at level 4, a wait stays on the monotonic clock when ticks visit its journal', (t) => {
  const flows = new Flows({}, TWO_GROUPS, level4Replica());
  flows.begin().wait('nap', 'sleep', { timeout_ms: 2_000 });
  flows.apply('purge', {}, { group_id: 2 });
  flows.tick();
  flows.wall_ms += 9_000;
  t.deepEqual(flows.receive(), []);
});

test('a wait that is only started keeps its lease, and fixes the deadline after which a signal is late', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const start = () =>
    flows.entriesIn(order.step('bid', '', { kind: StepKind.signal, timeout_ms: 100, start_only: true }));
  t.deepEqual(start(), []);
  flows.advance(200);
  t.deepEqual(start(), [], 'a repetition does not end the wait');
  t.true(flows.signal(order.id, 'bid').is_late);
  t.deepEqual(order.wait('bid', 'signal', { timeout_ms: 100 }), ['signal bid']);
});

test('a wait that is only started stays open although its signal has come', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  flows.signal(order.id, 'bid');
  t.deepEqual(flows.entriesIn(order.step('bid', '', { kind: StepKind.signal, timeout_ms: 0, start_only: true })), []);
  t.deepEqual(order.wait('bid', 'signal', { timeout_ms: 0 }), ['signal bid 1']);
});
