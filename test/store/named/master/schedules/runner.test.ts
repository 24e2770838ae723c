/** The one timer and the concurrent steps with which a master starts due runs. All runs are due before the first sweep. */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../../../src/ts/errors.js';
import { targetOf } from '../../../../../src/ts/store/host/context.js';
import type { MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { holdSends, startVirtual } from '../../../../support/virtual_store.js';
import { definitionOf } from '../../schedules/fixture.js';
import { HOUR_MS } from '../../shared_store.js';
import { depose, restartWith, warningsOf, watchTimers } from '../background/fixture.js';

const QUEUES = ['first', 'second', 'third'];
const RETRY_MS = 500;

async function startRunner(t: ExecutionContext, limits: Partial<MasterLimits> = {}) {
  const { cluster, clock, store, client, run } = startVirtual(t);
  restartWith(cluster, store, limits);
  for (const name of QUEUES) await run(client.catalog.createQueue(name));
  const { context } = store.queues;
  const first = targetOf(store.partition('first'));
  return {
    cluster,
    clock,
    store,
    run,
    context,
    first,
    /** Gives a queue an hourly schedule whose first run is at this time of the monotonic clock. */
    declare(queue: string, at_ms: number) {
      const definition = definitionOf('tick', { every_ms: HOUR_MS });
      const command = { name: 'tick', definition, next_ms: clock.wall_offset_ms + at_ms };
      return run(context.apply(targetOf(store.partition(queue)), 'schedule', command));
    },
    advanceTo: (at_ms: number) => clock.advance(at_ms - clock.monotonic_ms()),
    runs: () => store.log.count('send'),
  };
}

type Runner = Awaited<ReturnType<typeof startRunner>>;

test('the runs of several queues each start at their time', async (t) => {
  const { declare, advanceTo, runs } = await startRunner(t);
  await declare('first', 300);
  await declare('second', 100);
  await declare('third', 500);
  for (const [at, due_ms] of [100, 300, 500].entries()) {
    await advanceTo(due_ms - 1);
    t.is(runs(), at);
    await advanceTo(due_ms + 10);
    t.is(runs(), at + 1);
  }
});

test('the schedules of a Paxos group share one timer, which a stop cancels', async (t) => {
  const { clock, store, declare } = await startRunner(t);
  const timers = watchTimers(clock);
  await declare('first', 300);
  await declare('second', 100);
  t.is(timers.size, 1);
  store.queues.stop();
  t.is(timers.size, 0);
});

test('a run that a later sweep can find gets no timer', async (t) => {
  const { clock, declare, advanceTo } = await startRunner(t);
  const timers = watchTimers(clock);
  await declare('first', HOUR_MS);
  t.is(timers.size, 0);
  await declare('second', 100);
  await advanceTo(110);
  t.is(timers.size, 0);
});

test('a step that fails after a stop sets no timer', async (t) => {
  const { clock, store, declare, advanceTo } = await startRunner(t);
  const timers = watchTimers(clock);
  await declare('first', 100);
  store.log.intercept = () => {
    store.queues.stop();
    throw new PhxError('CLOSED', 'the log is closed');
  };
  await advanceTo(110);
  t.is(timers.size, 0);
});

test('a step that has failed is repeated after half a second', async (t) => {
  const { store, declare, advanceTo, runs } = await startRunner(t);
  await declare('first', 100);
  store.log.refuse('send');
  await advanceTo(110);
  store.log.refuse(null);
  await advanceTo(110 + RETRY_MS);
  t.is(runs(), 1);
});

test('a Paxos group keeps its limit on concurrent steps, and starts the next one when a step ends', async (t) => {
  const { store, declare, advanceTo, runs } = await startRunner(t, { schedule_steps_max: 2 });
  for (const queue of QUEUES) await declare(queue, 100);
  const held = holdSends(store);
  await advanceTo(110);
  t.is(held.count, 2);
  held.release();
  await advanceTo(120);
  t.is(runs(), 3);
});

test('planning that has yielded continues without waiting for the steps that it has started', async (t) => {
  const { clock, store, declare, advanceTo } = await startRunner(t);
  for (const queue of QUEUES) await declare(queue, 100);
  const [held, now] = [holdSends(store), clock.monotonic_ms.bind(clock)];
  // Each start of a run takes longer than a turn may.
  clock.monotonic_ms = () => now() + 11 * held.count;
  await advanceTo(110);
  t.is(held.count, QUEUES.length);
});

const ENDS_OF_RUNS: Record<string, (runner: Runner) => unknown> = {
  'its master is deposed': ({ store }) => depose(store),
  'its queue is deleted': ({ run, context, first }) => run(context.apply(first, 'close', true)),
};

for (const [event, end] of Object.entries(ENDS_OF_RUNS)) {
  test(`a run is not proposed if ${event} just before`, async (t) => {
    const runner = await startRunner(t);
    await runner.declare('first', 100);
    await end(runner);
    const before = runner.store.log.proposals;
    await runner.advanceTo(110);
    t.is(runner.store.log.proposals, before);
  });
}

test('the runner forgets the partition of a deleted queue', async (t) => {
  const { run, context, first, declare, advanceTo } = await startRunner(t);
  await declare('first', 100);
  await declare('second', 200);
  await run(context.apply(first, 'close', true));
  await advanceTo(110);
  const find = context.find.bind(context);
  const sought = new Set<number>();
  context.find = (target) => {
    sought.add(target.queue_uid);
    return find(target);
  };
  await advanceTo(210);
  t.false(sought.has(first.queue_uid));
});

/** What happens while a step is being proposed, and makes it fail. */
const ROUTINE_FAILURES: Record<string, (runner: Runner) => unknown> = {
  'the store stops': ({ store }) => {
    store.queues.stop();
    throw new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded');
  },
  'its queue is deleted': ({ context, first }) => context.apply(first, 'close', true),
  'its schedule is paused': ({ context, first }) => context.apply(first, 'schedule', { name: 'tick', pause: true }),
};

for (const [event, happen] of Object.entries(ROUTINE_FAILURES)) {
  test(`a step that fails while ${event} is not worth a warning`, async (t) => {
    const runner = await startRunner(t);
    await runner.declare('first', 100);
    runner.store.log.intercept = (operation) => operation === 'send' && happen(runner);
    await runner.advanceTo(110);
    t.deepEqual(warningsOf(runner.store), []);
  });
}

test('a bug in the search for due runs stops the store', async (t) => {
  const { cluster, context, declare, advanceTo } = await startRunner(t);
  const bug = new TypeError('a bug');
  await declare('first', 100);
  context.find = () => {
    throw bug;
  };
  await advanceTo(110);
  t.deepEqual(cluster.fatal.splice(0), [bug]);
});
