/** How often a master asks for the children of its parents, and what it proposes then. */
import test, { type ExecutionContext } from 'ava';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { ChildChecker } from '../../../../../src/ts/store/features/workflows/master/child_checker.js';
import { workflowsOf } from '../../../../../src/ts/store/features/workflows/state/slot.js';
import { NO_CHILDREN, Spawned } from '../../../../../src/ts/store/features/workflows/state/spawned.js';
import type { MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { RecordReader } from '../../../../../src/ts/store/host/record_reader.js';
import { startWorkflows } from '../../workflows/fixture.js';
import { startMaster } from '../fixture.js';
import { restartWithLimits, type World, watchCalls, watchOperations } from './fixture.js';

/** The time after which a master has checked new children once, and not yet twice. */
const FIRST_CHECK_MS = 15_000;

/** Starts a parent whose children have arrived in their queue. */
async function startParent(t: ExecutionContext, count: number, limits: Partial<MasterLimits> = {}) {
  const world = await startWorkflows(t);
  restartWithLimits(world, limits);
  const order = await world.begin();
  await order.spawn('parts', count);
  await world.clock.advance(100);
  return { order, ...world };
}

test('a master asks the catalog and the partition of healthy children every ten seconds, and proposes nothing', async (t) => {
  const { store, child_store, clock } = await startParent(t, 1);
  const [lookups, checks] = [watchCalls(store, 'GetQueue'), watchCalls(child_store, 'CheckChildren')];
  const operations = watchOperations(store);
  await clock.advance(25_000);
  t.is(checks.count, 2);
  t.is(lookups.count, 2);
  t.deepEqual(operations, []);
});

test('many children are checked in several calls', async (t) => {
  const { child_store, clock } = await startParent(t, 3, { checked_children_max: 2 });
  const checks = watchCalls(child_store, 'CheckChildren');
  await clock.advance(FIRST_CHECK_MS);
  t.is(checks.count, 2);
});

test('a master does not ask for children that it has yet to send', async (t) => {
  const { begin, child_store, clock } = await startWorkflows(t);
  child_store.log.refuse('send');
  await (await begin()).spawn('parts', 1);
  const checks = watchCalls(child_store, 'CheckChildren');
  await clock.advance(FIRST_CHECK_MS);
  t.is(checks.count, 0);
});

const INTERRUPTIONS: Record<string, (world: World) => unknown> = {
  'the master is deposed': ({ store }) => Object.assign(store.log, { role: () => ({ role: 'unknown' }) }),
  'the state is loaded from a checkpoint': ({ store }) => store.recover(),
};

for (const [event, interrupt] of Object.entries(INTERRUPTIONS)) {
  test(`a check of children stops when ${event}`, async (t) => {
    const world = await startParent(t, 3, { checked_children_max: 1 });
    const checks = watchCalls(world.child_store, 'CheckChildren', () => interrupt(world));
    await world.clock.advance(FIRST_CHECK_MS);
    t.is(checks.count, 1);
  });
}

test('a child that ends while a check is in flight is not reported as lost', async (t) => {
  const { store, child_store, clock, next } = await startParent(t, 1);
  const child = await next('parts');
  const checks = watchCalls(child_store, 'CheckChildren', () => new Promise<void>((go) => clock.after(500, go)));
  const operations = watchOperations(store);
  await clock.until('the check has arrived', () => checks.count > 0);
  await child.ack();
  await clock.advance(1_000);
  t.deepEqual(operations, ['children_ended']);
});

test('children that their partition has lost take one command, and one warning', async (t) => {
  const { store, child_store, clock } = await startParent(t, 2);
  // A restore of the children's store has this effect.
  workflowsOf(child_store.partition('parts'))?.children.senders.clear();
  const operations = watchOperations(store);
  await clock.advance(FIRST_CHECK_MS);
  t.deepEqual(operations, ['children_ended']);
  t.is(store.lines.filter((line) => /children of workflows are lost.*children=2/.test(line)).length, 1);
});

test('there is no warning of lost children if their outcomes have overtaken the command', async (t) => {
  const { store, child_store, clock } = await startParent(t, 1);
  workflowsOf(child_store.partition('parts'))?.children.senders.clear();
  const { context } = store.queues;
  const apply = context.apply.bind(context);
  // The first copy of the command stands for the report.
  context.apply = async (target, operation, fields, change) => {
    if (operation === 'children_ended') await apply(target, operation, fields, change);
    return apply(target, operation, fields, change);
  };
  await clock.advance(FIRST_CHECK_MS);
  t.false(store.lines.some((line) => line.includes('are lost')));
});

/** The number of parts that a listing examines, if one parent has this many parts of one child each. */
async function examinedParts(t: ExecutionContext, parts: number, limit: number, is_listed: boolean): Promise<number> {
  const { store } = await startMaster(t);
  const { context, connection } = store.queues;
  const deleted = () => Promise.reject(new QueueError('queue_not_found', 'the queue has been deleted'));
  const tools = {
    context,
    reader: new RecordReader(context),
    findQueue: deleted,
    findUnlessDeleted: deleted,
    knownQueue: deleted,
  };
  const spawned = new Spawned();
  const parent = { key: 1, id: 1, group_id: 1, journal: 1, detail_bytes: 0, is_aborted: 0, ...NO_CHILDREN };
  const child = { queue_uid: 7, queue: 'parts', partition: 0 };
  for (let number = 1; number <= parts; number += 1) {
    const part = { first_number: number, first_index: number - 1, spawn_hash: 0, is_clean_up: 0 };
    // A part that is not listed needs no children, which would take long to add.
    if (is_listed) spawned.add(parent, part, [child], false);
    else spawned.parts.put({ key: number, parent: 2, unfinished: 1, is_replaced: 0, ...part });
  }
  let examined = 0;
  const isListed = () => {
    examined += 1;
    return is_listed;
  };
  await new ChildChecker(tools, connection).listUnfinished(store.partition('jobs'), spawned, 1, isListed, limit, false);
  return examined;
}

test('a listing of unfinished children stops once it has enough of them', async (t) => {
  t.is(await examinedParts(t, 5, 2, true), 2);
});

test('a listing of unfinished children gives up after 50,000 parts of other parents', async (t) => {
  t.is(await examinedParts(t, 50_002, 2, false), 50_000);
});
