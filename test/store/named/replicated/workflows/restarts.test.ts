/** What a journal keeps when its workflow continues as new, and when its message is redriven. */

import test from 'ava';
import { StrictOrder } from '../../../../../src/ts/protocol/queues/strict_order.js';
import { AfterFailure } from '../../../../../src/ts/protocol/queues/workflows.js';
import { hashOf, hashText } from '../../../../../src/ts/store/delivery/names.js';
import { deliveredEntries } from '../../../../../src/ts/store/features/workflows/master/journal_reader.js';
import { JOURNAL_POSITIONS } from '../../../../../src/ts/store/features/workflows/state/journal_rows.js';
import { ENTRY_OVERHEAD_BYTES } from '../../../../../src/ts/store/features/workflows/state/journals.js';
import { INSTANCE_STEPS_MAX } from '../../../../../src/ts/store/queue/limits.js';
import { StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { like } from '../../../../support/like.js';
import { ackWith, forwarded } from '../../forwarding/fixture.js';
import { keyed, level4Replica, level8Replica, refusalOf } from '../leases/fixture.js';
import { Flows, Handler, joinEntry, recordOf } from './fixture.js';

const replyBytes = (flows: Flows, id: number) => flows.workflows.journals.replyBytes(flows.group(), id);

/** What the keys of a run depend on: its continuations, and the repeats of some steps. */
function versionsOf(flows: Flows, id: number, ...names: string[]): number[] {
  const [first] = deliveredEntries(flows.group(), id);
  const { continuations = 0, repeats = [] } = first === undefined ? {} : flows.build(first);
  const countOf = (name: string) => repeats.find(({ name_hash }) => name_hash === hashText(hashOf(name)))?.count ?? 0;
  return [continuations, ...names.map(countOf)];
}

/** Adds a dead letter whose restart from the step "b" uses up the steps of a command. */
function addLargeDeadLetter(flows: Flows): void {
  const large = flows.begin();
  large.step('b');
  flows.inflate(large.id, { entries: 4 * INSTANCE_STEPS_MAX });
  large.die();
}

test('a workflow that continues as new keeps only its carried value, and counts its entries afresh', (t) => {
  const flows = new Flows({}, undefined, level8Replica());
  const order = flows.begin();
  order.step('a');
  order.wait('turn', 'any_signal', { awaited: ['said', 'left'], timeout_ms: 1_000 });
  flows.advance(1_000);
  flows.next().continueAsNew('7');
  t.is(flows.workflows.journals.rows.count, 1);
  t.is(replyBytes(flows, order.id), recordOf('', '7').length);
  like(t, flows.next().step('a'), { entries: [{ rank: 1 }] });
});

test('a workflow that continues as new gets all of its attempts again', (t) => {
  const flows = new Flows();
  flows.begin().nack();
  flows.next().continueAsNew();
  t.is(flows.next().leased.attempt, 1);
});

test('the sends of a continuation do not overtake a refused ack of the same key', (t) => {
  const flows = new Flows();
  flows.send(keyed('a1', 'a2'));
  const leased = flows.receive({ per_key: 2 });
  const [, second] = leased.map((each) => new Handler(flows, each));
  ackWith(flows, leased.slice(0, 1), [[forwarded('first')]], [0]);
  t.is(
    refusalOf(() => second?.continueAsNew('', [forwarded('second')])),
    'queue_full',
  );
  t.is(
    refusalOf(() => second?.continueAsNew()),
    null,
    'without sends, nothing can overtake',
  );
});

test('a worker that does not know the generation may still write after a redrive from a step', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('a');
  order.die();
  flows.redriveFrom('a');
  const old_worker = Object.assign(flows.next(), { generation: 0 });
  t.true(old_worker.step('a')?.is_new);
});

test('a redrive restarts the attempts of steps, and keeps an open invoke', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('mail', 0);
  order.invoke('label');
  order.die();
  flows.redrive();
  t.deepEqual(flows.delivered(order.id), ['open_invoke label']);
});

test('a journal from which a redrive removes every entry keeps a row, which reserves its number', (t) => {
  const flows = new Flows({}, undefined, level8Replica());
  const order = flows.begin();
  order.retry('mail', 0);
  order.die();
  flows.redrive();
  t.is(flows.workflows.journals.rows.count, 1);
});

for (const level of [4, 5]) {
  test(`at level ${level}, a redrive adds nothing to a journal whose entries are all finished`, (t) => {
    const flows = new Flows();
    flows.replica.level = level;
    const order = flows.begin();
    order.step('a');
    order.die();
    flows.redrive();
    t.is(flows.workflows.journals.rows.count, 1);
  });
}

test('a redrive forgets the step in which the message has failed', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.fail('hotel', { after: AfterFailure.end });
  order.die();
  flows.redrive();
  t.is(flows.workflows.journals.failedStepOf(flows.group(), order.id), undefined);
});

test('after a redrive, a full group still takes the signal of its open wait', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('mail', 9_000);
  order.wait('go', 'signal');
  flows.fillWithSignals(order.id);
  flows.next().die();
  flows.redrive();
  t.is(
    refusalOf(() => flows.signal(order.id, 'go')),
    null,
  );
});

test('the entries that a redrive removes stop counting against the size of the journal', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  for (const name of ['a', 'b', 'c']) order.step(name);
  order.die();
  flows.redriveFrom('b');
  t.is(flows.journal(order.id).bytes, recordOf('a', '1').length);
  t.true(
    replyBytes(flows, order.id) > recordOf('a', '1').length + ENTRY_OVERHEAD_BYTES,
    'a delivery has their repeats',
  );
});

test('a redrive removes the entries of its step only once', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('a');
  order.die();
  flows.redriveFrom('a');
  const second = flows.next();
  second.step('a', '2');
  second.nack();
  flows.next();
  t.deepEqual(flows.delivered(order.id), ['start', 'run a 2']);
});

test('a redrive from an open entry removes only that, because nothing has got its outcome', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.invoke('earlier');
  order.invoke('named');
  order.invoke('next');
  order.step('later');
  order.die();
  flows.redriveFrom('named');
  t.deepEqual(flows.delivered(order.id), ['start', 'run later 1', 'open_invoke earlier', 'open_invoke next']);
});

test('a redrive from an open invoke removes a join that has counted its child', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  flows.endChildren([order.invoke('named')]);
  order.wait('all', 'join');
  order.step('later');
  order.die();
  flows.redriveFrom('named');
  t.deepEqual(flows.delivered(order.id), ['start']);
});

const namesIn = (flows: Flows, id: number) => flows.delivered(id).flatMap((each) => each.split(' ')[1] ?? []);

test('a redrive keeps the invokes and the steps with retries that began before its step had ended', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const [bob, cy, , aborted] = [order.invoke('bob'), order.invoke('cy'), order.invoke('dee'), order.invoke('aborted')];
  order.retry('charge', 0);
  flows.endChildren([bob], { failed: true });
  order.await('bob');
  flows.endChildren([cy]);
  order.await('cy');
  order.step('hold', '1', { outer_hash: hashOf('charge') });
  order.step('charge');
  order.fail('aborted');
  const refund = order.invoke('refund');
  order.die();
  flows.redriveFrom('bob');
  flows.endChildren([aborted, refund]);
  t.deepEqual(namesIn(flows, order.id), ['cy', 'hold', 'charge', 'dee']);
  const second = flows.next();
  second.invoke('notice');
  second.die();
  flows.redriveFrom('cy');
  t.deepEqual(namesIn(flows, order.id), ['hold', 'charge', 'dee'], 'a second redrive sees the same order');
});

test('a redrive from a nested step removes the step around it, although that began earlier', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('charge', 0);
  order.step('hold', '1', { outer_hash: hashOf('charge') });
  order.step('charge');
  order.die();
  flows.redriveFrom('hold');
  t.deepEqual(flows.delivered(order.id), ['start']);
});

test('a failure that is inserted before a step does not hide that an invoke has followed that step', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('quote');
  order.invoke('pay');
  order.fail('cache', { before_hash: hashOf('quote') });
  order.die();
  flows.redriveFrom('quote');
  t.deepEqual(namesIn(flows, order.id), ['cache']);
});

test('a redrive gives new keys only to the steps whose values it removes', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('kept');
  order.step('quote');
  order.retry('backoff', 0);
  order.fail('failed');
  order.step('alert');
  order.die();
  flows.redriveFrom('quote');
  t.deepEqual(versionsOf(flows, order.id, 'kept', 'quote', 'backoff', 'failed', 'alert'), [0, 0, 1, 0, 0, 1]);
  const second = flows.next();
  second.step('quote');
  second.die();
  flows.redriveFrom('quote');
  t.deepEqual(versionsOf(flows, order.id, 'quote', 'alert'), [0, 2, 1]);
});

test('the repeats of a journal stop at the end of their range, and leave the next journal alone', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('quote');
  order.die();
  flows.redriveFrom('quote');
  const second = flows.next();
  const neighbour = flows.begin();
  neighbour.step('own');
  const { repeat_range, repeats } = flows.workflows.journals.sections;
  const range = repeat_range.get(flows.journal(order.id)) ?? { number: 0 };
  t.is(flows.journal(neighbour.id).number, range.number + 1);
  repeats.put({ key: repeats.keyOf(range, JOURNAL_POSITIONS - 1), continuations: 9, name_hash: 1, count: 1 });
  for (const name of ['quote', 'bill']) second.step(name);
  second.die();
  flows.redriveFrom('quote');
  t.deepEqual(versionsOf(flows, order.id, 'quote', 'bill'), [0, 2, 0]);
  t.is(flows.workflows.journals.find(flows.journal(neighbour.id), hashOf('own'))?.rank, 1);
});

test('each run of a replay has the keys that the last redrive has given to that run', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.step('quote');
  order.die();
  flows.redriveFrom('quote');
  flows.next().continueAsNew();
  const second = flows.next();
  second.step('bill');
  second.die();
  flows.redriveFrom('bill');
  flows.next();
  flows.replay();
  const replayed = flows.next();
  flows.advance(1_000);
  t.deepEqual(versionsOf(flows, order.id, 'quote', 'bill'), [0, 1, 0]);
  replayed.continueAsNew();
  t.deepEqual(versionsOf(flows, order.id, 'quote', 'bill'), [1, 0, 1]);
  flows.workflows.dropJournal(1, order.id);
  flows.workflows.journals.sweep(new StepBudget(10));
  t.is(flows.workflows.journals.rows.count, 0, 'the repeats end with the journal');
});

test('a redrive keeps an entry that began after its step, but was finished before it', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.retry('slow', 0);
  order.step('fast');
  order.step('slow');
  order.die();
  flows.redriveFrom('slow');
  t.deepEqual(flows.delivered(order.id), ['start', 'run fast 1']);
});

test('a redrive makes each signal of a removed wait unread once, and makes no signal of another entry', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  order.spawn('parts', 1);
  flows.signal(order.id, 'go');
  order.wait('go', 'signal');
  order.die();
  flows.redriveFrom('parts');
  t.deepEqual(flows.unreadSignals(order.id), ['go']);
});

test('the children of a spawn from level 4 stop counting once no spawn with children is left', (t) => {
  const flows = new Flows({}, undefined, level4Replica());
  const order = flows.begin();
  flows.signal(order.id, 'go');
  order.wait('go', 'signal');
  order.spawn('empty', 0);
  order.spawn('parts', 2);
  order.die();
  flows.replica.level = 5;
  flows.redriveFrom('parts');
  t.deepEqual(flows.next().wait('all', 'join'), [joinEntry('all', 0, 0)]);
});

test('a redrive from a step leaves the journal to a replay that is running', (t) => {
  const flows = new Flows();
  flows.begin().die();
  flows.replay();
  const replayed = flows.next();
  replayed.step('a');
  flows.redriveFrom('a');
  t.deepEqual(flows.delivered(replayed.id), ['run a 1']);
});

test('the next lease removes the entries that a redrive had no steps left for', (t) => {
  const flows = new Flows();
  addLargeDeadLetter(flows);
  const order = flows.begin();
  for (const name of ['a', 'b']) order.step(name);
  order.die();
  flows.redriveFrom('b');
  t.deepEqual(flows.delivered(order.id), ['run a 1', 'run b 1']);
  flows.receive();
  t.deepEqual(flows.delivered(order.id), ['start', 'run a 1']);
});

test('a signal is not late for a wait whose removal a redrive has put off', (t) => {
  const flows = new Flows();
  addLargeDeadLetter(flows);
  const order = flows.begin();
  order.wait('b', 'signal', { timeout_ms: 0 });
  order.die();
  flows.redriveFrom('b');
  t.false(flows.signal(order.id, 'b').is_late);
});

test('a second redrive without a step does not cancel the removal that the first has put off', (t) => {
  const flows = new Flows();
  flows.begin().die();
  flows.replay();
  const order = flows.next();
  order.step('b');
  order.retry('c', 0);
  addLargeDeadLetter(flows);
  order.die();
  // The message has two dead letters. This redrive takes the later one.
  const positions = Array.from(flows.group().dead.from(0), ({ position }) => position).slice(1);
  flows.apply('dead_letters', { redrive: true, positions, from_step_hash: hashOf('b') });
  flows.redrive();
  t.deepEqual(flows.delivered(order.id), ['start']);
});

for (const is_recorded of [true, false]) {
  test(`a redrive from a step that ${is_recorded ? 'has ended' : 'has failed'} removes only its own nested steps`, (t) => {
    const flows = new Flows();
    const order = flows.begin();
    const inside = { outer_hash: hashOf('quote') };
    order.fail('cache', inside);
    order.step('fetch', '1', inside);
    order.step('charge');
    if (is_recorded) order.step('quote');
    order.die();
    flows.redriveFrom('quote');
    const second = flows.next();
    like(t, second.step('fetch', '2'), { entries: [{ rank: 2 }] });
    t.deepEqual(flows.delivered(order.id), ['start', 'run charge 1', 'run fetch 2']);
  });
}

for (const level of [4, 5]) {
  test(`after continueAsNew, a child from level ${level} counts for no join, but an abort reaches it`, (t) => {
    const flows = new Flows({}, undefined, level4Replica());
    flows.replica.level = level;
    const order = flows.begin();
    const [ended = 0, running = 0] = order.spawn('parts', 2);
    flows.replica.level = 5;
    order.continueAsNew();
    const second = flows.next();
    const own = second.spawn('parts', 1);
    flows.endChildren([ended], { failed: true });
    flows.endChildren(own);
    t.deepEqual(second.wait('all', 'join'), [joinEntry('all', 1, 1)]);
    second.wait('go', 'signal');
    flows.abort(order.id);
    t.is(flows.workflows.spawned.ownerOf(running).parent?.is_aborted, 1);
  });
}

test('an abort reaches the children whose only spawn a redrive has removed', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const [child = 0] = order.spawn('parts', 1);
  order.die();
  flows.redriveFrom('parts');
  flows.abort(order.id);
  t.is(flows.workflows.spawned.ownerOf(child).parent?.is_aborted, 1);
});

test('with strict_order, a redrive from a step restarts a workflow in its old place', (t) => {
  const flows = new Flows({ strict_order: StrictOrder.ALWAYS });
  const order = flows.begin({ key: 'a' });
  flows.add('later', { key: 'a' });
  for (const name of ['quote', 'charge']) order.step(name);
  order.die();
  flows.redriveFrom('charge');
  t.deepEqual([flows.next().id, flows.delivered(order.id)], [order.id, ['start', 'run quote 1']]);
});

test('a redrive during which a replay ends the running copy restarts the journal, as in release 0.5.0', (t) => {
  const flows = new Flows({}, undefined, level4Replica());
  flows.replica.level = 5;
  const leaseAll = () => flows.receive({ max: INSTANCE_STEPS_MAX + 1 });
  // These leases use up the steps of a replay, just before it reaches the workflow.
  flows.send(Array(INSTANCE_STEPS_MAX).fill('other'));
  leaseAll();
  const order = flows.begin();
  order.step('a');
  order.die();
  // A journal with a repeated step outlasts a replay.
  flows.redriveFrom('a');
  flows.next().die();
  flows.replay();
  leaseAll();
  flows.replay();
  t.true(flows.group().unsettled.has(order.id));
  flows.redriveFrom('a');
  t.truthy(flows.workflows.journals.sections.failed_step.get(flows.journal(order.id)));
});
