/** What a group does for the children, journals and waits of workflows. */
import test from 'ava';
import { DEFAULT_PRIORITY } from '../../../../../../src/ts/protocol/queues/limits.js';
import { StepKind } from '../../../../../../src/ts/protocol/queues/workflows.js';
import { isAbortPending } from '../../../../../../src/ts/store/features/workflows/state/abort_requests.js';
import { nextChild } from '../../../../../../src/ts/store/features/workflows/state/child_search.js';
import { Phase } from '../../../../../../src/ts/store/features/workflows/state/journals.js';
import { workflowsOf } from '../../../../../../src/ts/store/features/workflows/state/slot.js';
import { hasUnconvertedWaits, isSweeping } from '../../../../../../src/ts/store/host/partitions/tick.js';
import { laneOf } from '../../../../../../src/ts/store/queue/lanes/lane.js';
import { StepBudget } from '../../../../../../src/ts/store/queue/step_budget.js';
import { type Leased, START_MS } from '../fixture.js';
import { TWO_GROUPS } from '../jobs.js';
import { ONE_GROUP, SteppedQueue } from '../stepped.js';

class Workflows extends SteppedQueue {
  /** Sends a child whose outcome counts in a group, and returns its id. */
  addChild({ child_group_id = 1, key_hash = 0, tenant_hash = 0 } = {}): number {
    const parent = { queue: 'parents', queue_uid: 9, child_group_id };
    const [sequence, lane] = [this.partition.end_position, laneOf(tenant_hash, DEFAULT_PRIORITY)];
    const child = { record: Buffer.from('child'), sequence, key_hash, lane, parent };
    return this.apply('send', { messages: [child] }).ids[0] ?? 0;
  }

  /** Leases only children, and returns their ids. */
  receiveChildren(): number[] {
    return this.apply('lease', { max: 10, per_key: 1, children_from: 1 }).map(({ id }) => id);
  }

  /** Records a step, or begins a wait without a deadline. */
  write(leased: readonly Leased[], kind: number): void {
    for (const { id, lease } of leased) this.apply('step', { id, lease, kind, name_hash: 1, record: Buffer.from('1') });
  }

  /** Sends a message whose workflow then waits for a signal in the first group. */
  addWaiting(): number {
    const id = this.add('a');
    this.write(this.receive(), StepKind.signal);
    return id;
  }

  journal(id: number) {
    return workflowsOf(this.group())?.journals.get(this.group(), id);
  }
}

test('a lease of children skips other messages, retries and the children of another group', (t) => {
  const queue = new Workflows({}, TWO_GROUPS);
  queue.addChild();
  queue.release(queue.receive());
  queue.add('no child');
  queue.addChild({ child_group_id: 2 });
  const id = queue.addChild();
  t.deepEqual(queue.receiveChildren(), [id]);
});

test('a lease of children keeps the order of a key', (t) => {
  const queue = new Workflows();
  const [first] = [queue.addChild({ key_hash: 5 }), queue.addChild({ key_hash: 5 })];
  t.deepEqual(queue.receiveChildren(), [first]);
});

test('a lease of children keeps tenant_concurrency', (t) => {
  const queue = new Workflows({ tenant_concurrency: 1 });
  const [first] = [queue.addChild({ tenant_hash: 5 }), queue.addChild({ tenant_hash: 5 })];
  t.deepEqual(queue.receiveChildren(), [first]);
});

test('a search for a child continues where its steps ended, and starts again after the last child', (t) => {
  const queue = new Workflows({}, TWO_GROUPS);
  const ids = [1, 2, 3].map(() => queue.addChild({ child_group_id: 2 }));
  const search = { from: 1, steps: new StepBudget(0.25) };
  nextChild(queue.partition, queue.laneGroup(), search);
  t.is(search.from, ids[1] ?? 0);
  search.steps.left = 1;
  nextChild(queue.partition, queue.laneGroup(), search);
  t.is(search.from, 1);
});

test('a message for a group that has been deleted is stored, but not as a child', (t) => {
  const queue = new Workflows();
  queue.addChild({ child_group_id: 2 });
  t.is(workflowsOf(queue.group()), null);
  t.deepEqual(queue.drain(), ['child']);
});

test('a redrive takes the journal of a dead letter out of the ended ones', (t) => {
  const queue = new Workflows();
  const id = queue.add('a');
  const leased = queue.receive();
  queue.write(leased, StepKind.run);
  queue.nack(leased, { dead: true });
  queue.redrive();
  t.is(queue.journal(id)?.phase, Phase.queued);
});

test('a replay clears a journal that was begun before the replay took its lease back', (t) => {
  const queue = new Workflows({}, undefined, 8);
  const id = queue.add('a');
  const leased = queue.receive();
  queue.withSteps(0, () => queue.replay());
  queue.write(leased, StepKind.run);
  queue.tick();
  t.is(queue.journal(id), undefined);
});

test('journals are released only up to the time of the command', (t) => {
  const queue = new Workflows();
  queue.addWaiting();
  queue.apply('release_journals', START_MS + 1_000);
  t.is(workflowsOf(queue.group())?.released_ms, START_MS);
});

test("no abort is pending for a message because of another message's abort", (t) => {
  const queue = new Workflows();
  const [aborted, other] = [queue.add('a'), queue.add('b')];
  queue.receive();
  queue.abort(aborted);
  t.true(isAbortPending(queue.group(), aborted));
  t.false(isAbortPending(queue.group(), other));
});

for (const [level, count] of [
  [4, 1],
  [5, 0],
] as const) {
  test(`at level ${level}, a reschedule for all groups ${count ? 'moves' : 'spares'} a wait for a signal`, (t) => {
    const queue = new Workflows({}, TWO_GROUPS, level);
    const id = queue.addWaiting();
    t.is(queue.apply('reschedule', { id, due_ms: queue.wall_ms }, { group_id: 0 }), count);
  });
}

test('a tick starts to convert the waits of level 4 only from level 5 on', (t) => {
  const queue = new Workflows({}, ONE_GROUP, 4);
  queue.addWaiting();
  queue.withSteps(0, () => queue.tick());
  t.false(isSweeping(queue.partition));
  t.true(hasUnconvertedWaits(queue.partition));
  queue.replica.level = 5;
  queue.withSteps(0, () => queue.tick());
  t.true(isSweeping(queue.partition));
  t.false(hasUnconvertedWaits(queue.partition), 'a second start would undo the progress of the first');
});

test('a tick has nothing to convert in a wait of level 5', (t) => {
  const queue = new Workflows();
  queue.addWaiting();
  queue.withSteps(0, () => queue.tick());
  t.false(isSweeping(queue.partition));
});
