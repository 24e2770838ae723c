/** The commands that count the outcomes of children in their parents' partition, and abort them in their own. */
import test from 'ava';
import { workflowsOf } from '../../../../../src/ts/store/features/workflows/state/slot.js';
import { like } from '../../../../support/like.js';
import { TWO_GROUPS } from '../leases/jobs.js';
import { Flows, joinEntry } from './fixture.js';

/** Stores a child of a parent in another partition, and returns its id. */
function addChild(flows: Flows, number: number): number {
  const parent = { queue: 'parents', queue_uid: 9, child_group_id: 1 };
  return flows.apply('send', { messages: [{ record: Buffer.from('child'), sequence: number, parent }] }).ids[0] ?? 0;
}

const abortChildren = (flows: Flows, ...ids: number[]) =>
  flows.apply('abort_children', { ids, reason: Buffer.from('the parent was aborted') });

test('a partition without workflows ignores a report of outcomes', (t) => {
  t.is(new Flows().endChildren([1]), 0);
});

test('only the first outcome of a child is counted, with its failure and the size of its result', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const [good = 0, bad = 0] = order.spawn('parts', 3);
  t.is(flows.endChildren([good], { result: 'seven' }), 1);
  t.is(flows.endChildren([good, bad], { failed: true }), 1);
  like(t, flows.workflows.parentOf(flows.group(), order.id), { acknowledged: 1, failed: 1, detail_bytes: 5 });
  t.is(flows.workflows.failed_child_count, 1);
});

test('a delivery has the counts of a join and the result of an invoke', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  flows.endChildren([order.invoke('label')], { result: 'seven' });
  order.await('label');
  order.wait('all', 'join');
  t.deepEqual(flows.delivered(order.id), ['invoke label acknowledged seven', joinEntry('all', 1, 1)]);
});

test('the last child does not wake a parent that sleeps', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const children = order.spawn('parts', 1);
  order.wait('nap', 'sleep', { timeout_ms: 9_000 });
  flows.endChildren(children);
  t.true(flows.isSuspended(order.id));
});

test('a join of all children sleeps through the end of one spawn', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const [first, second] = [order.spawn('first', 1), order.spawn('second', 1)];
  order.wait('all', 'join');
  flows.endChildren(first);
  t.true(flows.isSuspended(order.id));
  flows.endChildren(second);
  t.false(flows.isSuspended(order.id));
});

test('the end of a spawn does not wake a wait for a signal of the same name', (t) => {
  const flows = new Flows();
  const order = flows.begin();
  const children = order.spawn('parts', 1);
  order.wait('turn', 'any_signal', { awaited: ['parts'] });
  flows.endChildren(children);
  t.true(flows.isSuspended(order.id));
});

test('the result of a child whose parent has lost its journal is not stored', (t) => {
  const flows = new Flows({ history_ms: 0 });
  const order = flows.begin();
  const children = order.spawn('parts', 1);
  order.ack();
  flows.tick(1);
  flows.tick();
  flows.endChildren(children, { result: 'seven' });
  t.is(flows.workflows.state_bytes, 0);
});

test("an outcome may arrive between the deletion of the parent's group and the removal of its journal", (t) => {
  const flows = new Flows({}, TWO_GROUPS);
  const children = flows.begin().spawn('parts', 1);
  flows.update({}, [{ group_id: 2 }]);
  t.is(flows.endChildren(children), 1);
});

test('an abort of children counts each unfinished child once, and spares other messages', (t) => {
  const flows = new Flows();
  const [child, plain] = [addChild(flows, 1), flows.add('plain')];
  t.is(abortChildren(flows, child, child, plain), 1);
  t.deepEqual(flows.outcomes(child), ['aborted']);
  t.deepEqual(flows.drain(), ['plain']);
});

test('a child that has just been purged is not aborted', (t) => {
  const flows = new Flows();
  const child = addChild(flows, 1);
  flows.apply('purge', {});
  t.false(workflowsOf(flows.partition)?.child_lifecycle.needsAbort(child, false), 'so a master proposes nothing');
  t.is(abortChildren(flows, child), 0);
  t.deepEqual(flows.outcomes(child), ['purged']);
});

test("the reason in a notice is among the records that the child's partition keeps in the log", (t) => {
  const flows = new Flows({ history_ms: 0 });
  const parent = { queue: 'parents', queue_uid: 9, child_group_id: 1, shares_details: true };
  flows.apply('send', { messages: [{ record: Buffer.from('child'), sequence: 1, parent }] });
  abortChildren(flows, flows.partition.messages.last_position);
  flows.tick(1);
  t.deepEqual(
    flows.oldRecords().map(({ record }) => String(record)),
    ['the parent was aborted'],
  );
});
