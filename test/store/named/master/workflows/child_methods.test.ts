/** Which details of its children a parent stores, and the pages in which they are listed. */
import test, { type ExecutionContext } from 'ava';
import type { ChildOutcome, Init } from '../../../../../src/ts/protocol/messages.js';
import { BODY_BYTES_MAX, CHILD_DETAILS_BYTES_MAX } from '../../../../../src/ts/protocol/queues/limits.js';
import { ResultNote } from '../../../../../src/ts/protocol/queues/methods.js';
import { workflowsOf } from '../../../../../src/ts/store/features/workflows/state/slot.js';
import type { ChildSelection } from '../../../../../src/ts/store_client/queues/workflows/workflow_client.js';
import { like } from '../../../../support/like.js';
import { assertRefused } from '../../shared_store.js';
import { startWorkflows } from '../../workflows/fixture.js';
import { callService } from '../fixture.js';
import { restartWithLimits } from './fixture.js';

const FAILED = { outcome: 'dead_lettered' };
const withResult = (bytes: number) => ({
  outcome: 'acknowledged',
  result_note: ResultNote.STORED,
  result: Buffer.alloc(bytes),
});

/** Starts a parent with spawns of these names and sizes. The test reports their outcomes itself. */
async function startParent(t: ExecutionContext, spawns: Record<string, number>) {
  const world = await startWorkflows(t);
  const { store, client, run } = world;
  const order = await world.begin();
  for (const [name, count] of Object.entries(spawns)) await order.spawn(name, count);
  const target = store.queues.connection.targetOf({
    queue: await run(client.catalog.getQueue('orders')),
    index: 0,
    group_id: 1,
  });
  const [to] = workflowsOf(store.partition('orders'))?.spawned.targets.values() ?? [];
  const numbers = [...(to?.unfinished.from(0) ?? [])];
  const list = (selection: ChildSelection = {}) => run(client.workflows.listChildren('orders', order.id, selection));
  return {
    ...world,
    order,
    target,
    list,
    indexes: async (selection?: ChildSelection) => (await list(selection)).children.map(({ index }) => index),
    /** Reports on the first children, in one request. */
    report(...children: Init<ChildOutcome>[]) {
      const outcomes = children.map((child, at) => ({ number: numbers[at], child }));
      return run(callService(store, 'ReportChildren', target, { queue_uid: to?.queue_uid, outcomes }));
    },
  };
}

test('a child that is acknowledged without a result is not listed', async (t) => {
  const { report, indexes } = await startParent(t, { parts: 2 });
  await report({ outcome: 'acknowledged' }, FAILED);
  t.deepEqual(await indexes(), [1]);
});

test('the results of one report fill the room of a parent to its last byte, and no further', async (t) => {
  const { store, report, list } = await startParent(t, { parts: 3 });
  const spawned = workflowsOf(store.partition('orders'))?.spawned;
  const parent = spawned?.parents.firstFrom(0);
  // This stands for the results of earlier children.
  if (parent !== undefined) spawned?.save({ ...parent, detail_bytes: CHILD_DETAILS_BYTES_MAX - 10 });
  await report(withResult(5), withResult(5), withResult(1));
  t.deepEqual(
    (await list()).children.map(({ result_note }) => result_note),
    [ResultNote.STORED, ResultNote.STORED, ResultNote.NO_SPACE],
  );
});

test('a full disk does not claim to have left out a reason that a child never had', async (t) => {
  const { store, report, list } = await startParent(t, { parts: 1 });
  store.reserve_bytes = 0;
  store.floors = { work: 0, carry: Number.POSITIVE_INFINITY };
  await report(FAILED);
  like(t, (await list()).children, [{ result_note: ResultNote.NONE }]);
});

test('a listing of children is refused for an unknown message and for an unknown spawn', async (t) => {
  const { store, target, run, list } = await startParent(t, { parts: 1 });
  await assertRefused(t, run(callService(store, 'ListChildren', target, { id: 99, limit: 1 })), 'message_not_found');
  await assertRefused(t, list({ spawn: 'other' }), 'invalid_argument', /must name a spawn/);
});

test('the unfinished children of a parent, or of one spawn, include no others', async (t) => {
  const { begin, indexes } = await startParent(t, { first: 1, second: 1 });
  await (await begin()).spawn('first', 1);
  t.deepEqual(await indexes({ unfinished: true }), [0, 1]);
  t.deepEqual(await indexes({ unfinished: true, spawn: 'second' }), [1]);
});

test('the children of a spawn that a redrive has removed are listed as unfinished, because the parent waits for them', async (t) => {
  const { order, redrive, indexes } = await startParent(t, { kept: 1, removed: 1 });
  await order.nack({ dead: true });
  await redrive('removed');
  t.deepEqual(await indexes({ unfinished: true }), [0, 1]);
});

test('the page with the last child of a spawn is the last page, although later spawns have children', async (t) => {
  const { report, list } = await startParent(t, { first: 1, second: 1 });
  await report(FAILED, FAILED);
  like(t, await list({ spawn: 'first', limit: 1 }), { children: [{ index: 0 }], next: 0 });
});

test('a join that has counted no child lists none', async (t) => {
  const { report, indexes } = await startParent(t, { parts: 1 });
  await report(FAILED);
  t.deepEqual(await indexes({ finished: 0 }), []);
});

test('a page ends once it has examined its share of outcomes, even if it has selected none', async (t) => {
  const world = await startParent(t, { parts: 3 });
  await world.report(FAILED, FAILED, FAILED);
  restartWithLimits(world, { scanned_children_max: 2 });
  t.deepEqual(await world.list({ finished: 0 }), { children: [], next: 2 });
});

test('a page ends once its results have 1 MiB', async (t) => {
  const { report, list } = await startParent(t, { parts: 3 });
  await report(withResult(BODY_BYTES_MAX / 2), withResult(BODY_BYTES_MAX / 2), FAILED);
  t.is((await list()).next, 2);
});
