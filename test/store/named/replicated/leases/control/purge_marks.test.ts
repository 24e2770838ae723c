/** The marks on purged delayed messages, when groups change or the messages have yet to be removed. */
import test from 'ava';
import { tenantHash } from '../../../../../../src/ts/store/queue/lanes/lane.js';
import { PurgedDelays } from '../../../../../../src/ts/store/queue/purged_delays.js';
import { NONCE } from '../fixture.js';
import { DAY_MS, Jobs, TWO_GROUPS } from '../jobs.js';
import { restored, withoutSteps } from './fixture.js';

const DELAYED = { delay_ms: 100 };

function purge(queue: Jobs, group_id = 1): number {
  return queue.apply('purge', {}, { group_id });
}

function purgeTenant(queue: Jobs, tenant: string, group_id: number): void {
  const command = { tenant_hash: tenantHash(tenant, NONCE), from: 1, before: queue.partition.end_position };
  queue.apply('purge_matching', command, { group_id });
}

function postpone(queue: Jobs, id: number): void {
  queue.apply('reschedule', { id, due_ms: queue.wall_ms + DAY_MS }, { group_id: 0 });
}

/** A queue whose only group has purged a delayed message, which no tick has removed yet. */
function withUnneededMessage() {
  const queue = new Jobs();
  const id = queue.add('a', DELAYED);
  withoutSteps(queue, () => purge(queue));
  return { queue, id };
}

const PARTIAL_PURGES: Record<string, (queue: Jobs) => unknown> = {
  'all its messages': (queue) => purge(queue),
  'a tenant': (queue) => purgeTenant(queue, 'acme', 1),
};

for (const [name, run] of Object.entries(PARTIAL_PURGES)) {
  test(`a change of settings does not extend one group's purge of ${name} to another group`, (t) => {
    const queue = new Jobs({}, TWO_GROUPS);
    queue.add('a', { tenant: 'acme', ...DELAYED });
    withoutSteps(queue, () => run(queue));
    queue.update({ max_attempts: 2 });
    queue.tick(100);
    t.deepEqual(queue.drain(2), ['a']);
  });
}

test('two groups that have purged different messages each get the other one', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  for (const tenant of ['one', 'two']) queue.add(tenant, { tenant, ...DELAYED });
  purgeTenant(queue, 'one', 1);
  purgeTenant(queue, 'two', 2);
  for (const max_attempts of [2, 3]) queue.update({ max_attempts });
  queue.tick(100);
  t.deepEqual(queue.drain(1), ['two']);
  t.deepEqual(queue.drain(2), ['one']);
});

test("a deleted group's purge is forgotten, and the remaining group gets the message", (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  queue.add('a', DELAYED);
  purge(queue, 2);
  queue.update({}, [{ group_id: 1 }]);
  t.is(queue.partition.sparse?.purged_delays.state_bytes, 0);
  queue.tick(100);
  t.deepEqual(queue.drain(), ['a']);
});

test('a delayed message that is rescheduled in a queue without groups waits for the first one', (t) => {
  const queue = new Jobs({}, []);
  postpone(queue, queue.add('a', { retry: { max_attempts: 1 }, ...DELAYED }));
  queue.tick();
  queue.update({}, [{ group_id: 1 }]);
  queue.tick(DAY_MS);
  t.deepEqual(queue.drain(), ['a']);
});

test('a message that every group has purged is removed although it is rescheduled before that', (t) => {
  const { queue, id } = withUnneededMessage();
  postpone(queue, id);
  queue.tick();
  t.is(queue.partition.unconsumed_bytes, 0);
});

test('a purged message that is cancelled before its removal leaves no mark', (t) => {
  const { queue, id } = withUnneededMessage();
  queue.apply('cancel', id);
  t.is(queue.partition.sparse?.purged_delays.state_bytes, 0);
  t.is(queue.partition.sparse?.purged_delays.of(1), undefined);
});

test('a purge that deletes all delayed messages at once leaves no mark of an earlier purge', (t) => {
  const { queue } = withUnneededMessage();
  withoutSteps(queue, () => [queue.update({ history_ms: 0 }), purge(queue)]);
  t.is(queue.partition.sparse?.purged_delays.state_bytes, 0);
});

test('without a history, a delayed message is deleted once every group has purged it', (t) => {
  const queue = new Jobs({ history_ms: 0 }, TWO_GROUPS);
  const id = queue.add('a', DELAYED);
  for (const group_id of [1, 2]) purge(queue, group_id);
  t.deepEqual(queue.outcomes(id), []);
});

test('a snapshot has the marks, however little room its buffer has left', (t) => {
  const queue = new Jobs({}, TWO_GROUPS);
  const id = queue.add('a', DELAYED);
  purge(queue);
  const { partition } = queue;
  for (let spare_bytes = 0; spare_bytes < 16; spare_bytes += 1) {
    const copy = restored(partition.useSparse().purged_delays, new PurgedDelays(partition), spare_bytes);
    t.true(copy.of(1)?.has(id));
  }
});
