/** The work that one Paxos instance may do, and what goes first when it is short of steps. */
import test from 'ava';
import { encodePartitionCommand } from '../../../../../src/ts/store/host/partitions/command_format.js';
import {
  INSTANCE_LEASES_MAX,
  INSTANCE_STEPS_MAX,
  PARTITION_STEPS_MIN,
} from '../../../../../src/ts/store/queue/limits.js';
import { InstanceBudget, StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { like } from '../../../../support/like.js';
import { bodies, LEASE_MS } from './fixture.js';
import { SteppedQueue } from './stepped.js';

test('a budget allows as many pieces of work as it has steps', (t) => {
  const steps = new StepBudget(2);
  t.deepEqual([steps.take(), steps.take(), steps.take()], [true, true, false]);
});

test('the commands of one instance share its steps', (t) => {
  const budget = new InstanceBudget();
  budget.begin(1);
  budget.steps.take(10);
  budget.begin(1);
  t.is(budget.steps.left, INSTANCE_STEPS_MAX - 10);
});

test('a partition gets its minimum of steps once in every instance', (t) => {
  const [budget, partition] = [new InstanceBudget(), {}];
  for (const instance of [1, 2]) {
    budget.begin(instance);
    for (const left of [PARTITION_STEPS_MIN, 0]) {
      budget.steps.left = 0;
      budget.serve(partition);
      t.is(budget.steps.left, left);
    }
  }
});

test('a tick makes progress although earlier commands have used up the steps of its instance', (t) => {
  const queue = new SteppedQueue();
  queue.add('due', { delay_ms: 10 });
  queue.advance(10);
  const { machine, log, level } = queue.replica;
  const instance = log.length + 1;
  queue.state.budget.begin(instance);
  queue.state.budget.steps.take(INSTANCE_STEPS_MAX);
  const stamp = { clock_ms: queue.clock_ms, wall_ms: queue.wall_ms, stamped_by: 7, level };
  const bytes = Buffer.concat(encodePartitionCommand(stamp, { ...queue.target, tick: {} }));
  machine.apply(0, instance, [{ bytes, offset: 0 }]);
  t.is(queue.counts()?.ready, 1);
});

test('a receive leaves fewer leases to the later commands of its instance', (t) => {
  const queue = new SteppedQueue();
  queue.send(['a', 'b']);
  queue.receive();
  t.is(queue.state.budget.leases_max, INSTANCE_LEASES_MAX - 2);
});

/** A queue in which a lease and a delay have ended, although no command has noticed that. */
function withTwoTimers(): SteppedQueue {
  const queue = new SteppedQueue();
  queue.send(['leased', { body: 'delayed', delay_ms: LEASE_MS }]);
  queue.receive();
  queue.advance(LEASE_MS);
  return queue;
}

test('a receive with one step ends a lease before a delay', (t) => {
  const queue = withTwoTimers();
  t.deepEqual(bodies(queue.withSteps(1, () => queue.receive())), ['leased']);
});

test('a tick with one step ends a lease before a delay', (t) => {
  const queue = withTwoTimers();
  queue.withSteps(1, () => queue.tick());
  like(t, queue.counts(), { in_flight: 0, delayed: 1 });
});
