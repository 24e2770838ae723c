/** A join with `must_succeed` says whether it has failed, and whether that failure is a refusal. */
import test, { type ExecutionContext } from 'ava';
import { ChildState } from '../../../../src/ts/protocol/queues/workflows.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import type { Wait } from '../../../../src/ts/store_client/queues/workflows/workflow_client.js';
import { like } from '../../../support/like.js';
import { callService } from '../master/fixture.js';
import { HOUR_MS, joined, SUSPENDED, startWorkflows } from './fixture.js';

const JOIN = { name: 'all', for: 'children', must_succeed: true } as const;

type Flows = Awaited<ReturnType<typeof startWorkflows>>;
type Handled = Awaited<ReturnType<Flows['next']>>;

/** The ways in which the next child can end. Its queue allows one attempt. */
const ENDS = {
  acknowledged: async ({ next }: Flows) => (await next('parts')).ack(),
  refused: async ({ next }: Flows) => (await next('parts')).nack({ dead: true }),
  exhausted: async ({ next }: Flows) => (await next('parts')).nack(),
  async aborted({ next, run, client }: Flows) {
    const child = await next('parts');
    await run(client.status.abort('parts', child.id, {}));
    await child.nack();
  },
  purged: ({ run, client }: Flows) => run(client.admin.purge('parts', 'default')),
};

const start = (t: ExecutionContext, level?: number) => startWorkflows(t, {}, { max_attempts: 1 }, level);
const failureOf = async (order: Handled, wait: Omit<Wait, 'receipt'> = JOIN) =>
  JSON.parse((await order.suspend(wait)).value).failure;

async function endChildren(flows: Flows, ...ends: (keyof typeof ENDS)[]): Promise<void> {
  await flows.clock.advance(2_000);
  for (const end of ends) await ENDS[end](flows);
  await flows.clock.advance(2_000);
}

for (const [ends, failure] of [
  [['acknowledged', 'acknowledged'], undefined],
  [['acknowledged', 'refused'], 'refused'],
  [['aborted', 'refused', 'purged'], 'refused'],
  [['acknowledged', 'exhausted'], 'exhausted'],
  [['refused', 'exhausted', 'refused'], 'exhausted'],
] as const) {
  test(`children that are ${ends.join(', ')} give the failure ${failure}, also after a restart`, async (t) => {
    const flows = await start(t);
    const order = await flows.begin();
    await order.spawn('parts', ends.length);
    t.true((await order.suspend(JOIN)).suspended);
    await endChildren(flows, ...ends);
    flows.restart();
    const woken = await flows.next();
    t.is(await failureOf(woken), failure);
    await woken.nack();
    flows.restart();
    t.is(JSON.parse((await flows.next()).journal['all'] ?? '').failure, failure);
  });
}

test('a timeout is a refusal, unless a child has used up its attempts', async (t) => {
  const flows = await start(t);
  const order = await flows.begin();
  await order.spawn('parts', 2);
  t.is(await failureOf(order, { ...JOIN, name: 'early', timeout_ms: 0 }), 'refused');
  await endChildren(flows, 'exhausted');
  t.is(await failureOf(order, { ...JOIN, timeout_ms: 0 }), 'exhausted');
});

test('a join of one spawn ignores the failures of another', async (t) => {
  const flows = await start(t);
  const order = await flows.begin();
  const ends = ['exhausted', 'refused', 'acknowledged'] as const;
  for (const end of ends) await order.spawn(end, 1);
  await endChildren(flows, ...ends);
  const failures = [];
  for (const spawn of ends) failures.push(await failureOf(order, { ...JOIN, name: `join ${spawn}`, spawn }));
  t.deepEqual(failures, ['exhausted', 'refused', undefined]);
});

test('a join that has begun without must_succeed keeps its meaning, and the next one fails', async (t) => {
  const flows = await start(t, 8);
  const order = await flows.begin();
  await order.spawn('parts', 1);
  await t.throwsAsync(order.suspend(JOIN), { message: /needs feature level 9/ });
  t.deepEqual(await order.wait('all', 'children', HOUR_MS), SUSPENDED);
  await endChildren(flows, 'refused');
  for (const store of flows.cluster.stores) await store.raiseLevel(9);
  const woken = await flows.next();
  t.is((await woken.suspend(JOIN)).value, joined(1, 0, 1).value);
  // Nothing says why a child has failed before the raise, so its parent must undo nothing.
  t.is(await failureOf(woken, { ...JOIN, name: 'again' }), 'exhausted');
});

test('only a wait for children takes must_succeed', async (t) => {
  const order = await (await start(t)).begin();
  await t.throwsAsync(order.suspend({ ...JOIN, for: 'signal' }), { message: /belongs to a wait for children/ });
});

test('a join leaves the failure of an invoke to that invoke', async (t) => {
  const flows = await start(t);
  const order = await flows.begin();
  await order.invoke('quote');
  await order.spawn('parts', 1);
  await endChildren(flows, 'refused', 'acknowledged');
  t.is((await order.suspend(JOIN)).value, joined(2, 1, 1).value);
  await order.spawn('more', 1);
  await endChildren(flows, 'exhausted');
  t.is(await failureOf(order, { ...JOIN, name: 'again' }), 'exhausted');
});

/** Makes a dead letter of a parent whose join has failed. `react` stands for its `catch`. */
async function failJoin(
  t: ExecutionContext,
  ends: (keyof typeof ENDS)[],
  react?: (order: Handled) => Promise<unknown>,
) {
  const flows = await start(t);
  const order = await flows.begin();
  await order.spawn('parts', ends.length);
  await endChildren(flows, ...ends);
  t.truthy(await failureOf(order));
  await react?.(order);
  await order.nack({ dead: true });
  const redriveChildren = () => flows.run(flows.client.admin.redrive('parts', 'default', { all: true }));
  return { ...flows, id: order.id, redriveChildren };
}

/** Returns a function that sends the parent a copy of a report on its first unfinished child. */
function reporterOfFirstChild({ store, run }: Flows) {
  const partition = store.partition('orders');
  const [to] = workflowsOf(partition)?.spawned.targets.values() ?? [];
  const [number, target] = [to?.unfinished.first, store.queues.connection.targetOf(partition)];
  return (state: number, outcome = '') => {
    const outcomes = [{ number, state, child: { outcome } }];
    return run(callService(store, 'ReportChildren', target, { queue_uid: to?.queue_uid, outcomes }));
  };
}

for (const end of ['exhausted', 'refused'] as const) {
  test(`a join that has failed on a child that is ${end} succeeds after redrives of the child and the parent`, async (t) => {
    const flows = await failJoin(t, ['acknowledged', end]);
    await flows.redriveChildren();
    await (await flows.next('parts')).ack('"paid"');
    await flows.clock.advance(2_000);
    flows.restart();
    await flows.redrive();
    const order = await flows.next();
    t.deepEqual([Object.keys(order.journal), order.progress?.repeats], [['', 'parts'], []]);
    t.is((await order.suspend(JOIN)).value, joined(2, 2, 0).value);
    t.deepEqual(await flows.children(flows.id, { finished: 2 }), ['1 acknowledged "paid"']);
  });
}

for (const [end, failure] of [
  ['acknowledged', undefined],
  ['exhausted', 'exhausted'],
] as const) {
  test(`a redriven join waits for a redriven child, which is then ${end}`, async (t) => {
    const flows = await failJoin(t, ['exhausted']);
    await flows.redriveChildren();
    await flows.clock.advance(2_000);
    await flows.redrive();
    t.true((await (await flows.next()).suspend(JOIN)).suspended);
    flows.restart();
    await endChildren(flows, end);
    t.is(await failureOf(await flows.next()), failure);
  });
}

test('a redrive of the parent alone fails its join again', async (t) => {
  const flows = await failJoin(t, ['exhausted']);
  await flows.redrive();
  t.is(await failureOf(await flows.next()), 'exhausted');
});

test('a recovered refusal leaves no refusal behind', async (t) => {
  const flows = await failJoin(t, ['refused', 'exhausted']);
  await flows.redriveChildren();
  await endChildren(flows, 'acknowledged', 'exhausted');
  await flows.redrive();
  t.is(await failureOf(await flows.next()), 'exhausted');
});

test('a redrive keeps a failed join to which the handler has begun to react', async (t) => {
  const flows = await failJoin(t, ['exhausted'], (order) => order.invoke('alert'));
  await flows.redrive();
  t.deepEqual(Object.keys((await flows.next()).journal), ['parts', 'all', 'alert']);
});

test('a child keeps its failure once a join has returned it', async (t) => {
  const flows = await failJoin(t, ['exhausted'], (order) => order.wait('settled', 'children'));
  const listed = await flows.children(flows.id);
  await flows.redriveChildren();
  await endChildren(flows, 'acknowledged');
  t.deepEqual([listed.length, await flows.children(flows.id)], [1, listed]);
});

test('a repeated report of the ack of a redriven child counts once, and a late failure changes nothing', async (t) => {
  const flows = await failJoin(t, ['exhausted', 'exhausted']);
  const report = reporterOfFirstChild(flows);
  await flows.redriveChildren();
  await report(ChildState.ended, 'acknowledged');
  await endChildren(flows, 'acknowledged', 'exhausted');
  await report(ChildState.ended, 'acknowledged');
  await report(ChildState.failed, 'dead_lettered');
  await flows.redrive();
  like(t, JSON.parse((await (await flows.next()).suspend(JOIN)).value), { total: 2, acknowledged: 1, failed: 1 });
});

test('a late report of a redrive holds a join up only until the next check', async (t) => {
  const flows = await failJoin(t, ['exhausted']);
  await reporterOfFirstChild(flows)(ChildState.redriven);
  await flows.redrive();
  t.true((await (await flows.next()).suspend(JOIN)).suspended);
  t.is(await failureOf(await flows.next()), 'exhausted');
});

test('a join stops waiting for a redriven child whose failure another join has returned', async (t) => {
  const flows = await start(t);
  const order = await flows.begin();
  await order.spawn('parts', 1);
  await endChildren(flows, 'exhausted');
  await flows.run(flows.client.admin.redrive('parts', 'default', { all: true }));
  await endChildren(flows);
  await order.wait('settled', 'children');
  t.true((await order.suspend(JOIN)).suspended);
  await endChildren(flows, 'acknowledged');
  t.is(await failureOf(await flows.next()), 'exhausted');
});

test('a join does not wait for the redriven child of a spawn that a redrive has removed', async (t) => {
  const flows = await start(t);
  const order = await flows.begin();
  await order.spawn('kept', 1);
  await order.spawn('parts', 1);
  await endChildren(flows, 'acknowledged', 'exhausted');
  await order.nack({ dead: true });
  await flows.run(flows.client.admin.redrive('parts', 'default', { all: true }));
  await endChildren(flows);
  await flows.redrive('parts');
  const again = await flows.next();
  await again.spawn('parts', 1);
  await endChildren(flows, 'exhausted');
  t.false((await again.suspend(JOIN)).suspended);
});

test('the failures that a join has returned do not prevent the repair of a later spawn', async (t) => {
  const flows = await start(t);
  const order = await flows.begin();
  await order.spawn('quotes', 1);
  await endChildren(flows, 'purged');
  await order.wait('quoted', 'children');
  await order.spawn('parts', 1);
  await endChildren(flows, 'exhausted');
  await flows.run(flows.client.admin.redrive('parts', 'default', { all: true }));
  await endChildren(flows, 'acknowledged');
  t.is((await order.suspend({ ...JOIN, spawn: 'parts' })).value, joined(1, 1, 0).value);
});

test('the value of a batch handler is no result of its children', async (t) => {
  const flows = await start(t);
  const order = await flows.begin();
  await order.spawn('parts', 1);
  const { receipt } = await flows.next('parts');
  await flows.run(flows.client.leases.ack('parts', [receipt], { not_kept: true }));
  await endChildren(flows);
  t.deepEqual([(await order.suspend(JOIN)).value, await flows.children(order.id)], [joined(1, 1, 0).value, []]);
});
