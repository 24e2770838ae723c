/** The work of a group that takes several Paxos instances, and the commands that arrive in between. */
import test, { type ExecutionContext } from 'ava';
import { statusesOf } from '../../../../../src/ts/store/features/results/state/status.js';
import { Heap } from '../../../../../src/ts/store/queue/collections/heap.js';
import { PositionSet } from '../../../../../src/ts/store/queue/collections/position_set.js';
import { tenantHash } from '../../../../../src/ts/store/queue/lanes/lane.js';
import { ENDED_LEASES_MAX, INSTANCE_STEPS_MAX, TENANT_HEAD_START } from '../../../../../src/ts/store/queue/limits.js';
import { LeaseNumbers } from '../../../../../src/ts/store/queue/tables/lease_numbers.js';
import { RefChunk } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { bodies, type Message, NONCE, TestQueue } from './fixture.js';

function fill(queue: TestQueue, count: number, messageOf: (at: number) => Message): void {
  queue.replica.twin = null;
  queue.send(Array.from({ length: count }, (_, at) => messageOf(at)));
}

/** Returns a function that tells how often a method has been called since. */
function countCalls<Target extends object>(t: ExecutionContext, target: Target, name: keyof Target): () => number {
  const original = target[name] as (...args: unknown[]) => unknown;
  let calls = 0;
  function counted(this: Target, ...args: unknown[]): unknown {
    calls += 1;
    return original.apply(this, args);
  }
  Object.assign(target, { [name]: counted });
  t.teardown(() => Object.assign(target, { [name]: original }));
  return () => calls;
}

test.serial('a replay between two steps of a purge keeps the order of a key, and loses no later message', (t) => {
  // The second group keeps the purged messages in the chain of their key.
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  const count = INSTANCE_STEPS_MAX + 10;
  fill(queue, count, (at) => ({ body: `${at}`, key: 'k', tenant: 'acme' }));
  const purge = { tenant_hash: tenantHash('acme', NONCE), before: queue.partition.end_position };
  let { next } = queue.apply('purge_matching', { from: 1, ...purge });
  queue.apply('replay', { since_ms: 0 });
  while (next !== 0) next = queue.apply('purge_matching', { from: next, ...purge }).next;
  queue.send([{ body: 'later', key: 'k', tenant: 'acme' }]);

  const first = queue.receive();
  t.deepEqual(bodies(first), ['0']);
  queue.ack(first);
  const rest = queue.receive({ per_key: 2 * count, max: 2 * count });
  t.deepEqual(bodies(rest), [...Array.from({ length: count - 1 }, (_, at) => `${at + 1}`), 'later']);
});

test.serial(
  'a group schedules its replayed backlog although each instance brings more messages than it has steps',
  (t) => {
    const queue = new TestQueue();
    const count = 5 * INSTANCE_STEPS_MAX;
    const send = (): void => fill(queue, count, () => ({ body: 'm', tenant: 'acme' }));
    for (let left = 3; left > 0; left -= 1) send();
    queue.apply('purge', {});
    queue.apply('replay', { since_ms: 0 });
    for (let left = 4; left > 0; left -= 1) {
      send();
      queue.tick();
    }
    t.is(queue.receive({ max: 1 }).length, 1);
  },
);

test.serial('a lease does not examine each message that waits behind a key of its tenant', (t) => {
  const queue = new TestQueue();
  const count = 5_000;
  fill(queue, count, (at) => ({ body: `${at}`, tenant: 'acme', key: at === count - 1 ? 'other' : 'busy' }));
  const calls = countCalls(t, PositionSet.prototype, 'has');
  t.deepEqual(bodies(queue.receive()), ['0', `${count - 1}`]);
  t.true(calls() < count / 10, `${calls()} look-ups`);
});

test.serial('a replay does not read each message of a history in which delayed messages have left gaps', (t) => {
  const queue = new TestQueue();
  const count = 20_000;
  fill(queue, count, (at) => (at % 500 === 0 ? { body: 'm', delay_ms: 1_000 } : { body: 'm' }));
  queue.update({}, [{ group_id: 2, starts_at_latest: true }]);
  while (queue.partition.shared?.is_behind) queue.tick();
  const calls = countCalls(t, RefChunk.prototype, 'at');
  t.is(queue.apply('replay', { since_ms: 0 }, { group_id: 2 }), count - count / 500);
  t.true(calls() < count / 2, `${calls()} reads`);
  const group = queue.group(2);
  t.deepEqual(group.accountedFor(), group.ledger.entered);
});

/** Applies the steps of a purge of the tenant "acme", and calls `meanwhile` after the first. Returns the count. */
function purgeAcme(queue: TestQueue, meanwhile: () => void): number {
  const purge = { tenant_hash: tenantHash('acme', NONCE), before: queue.partition.end_position };
  let { count, next } = queue.apply('purge_matching', { from: 1, ...purge });
  meanwhile();
  for (let left = 100; next !== 0 && left > 0; left -= 1) {
    const step = queue.apply('purge_matching', { from: next, ...purge });
    [count, next] = [count + step.count, step.next];
  }
  return count;
}

test.serial('a purge of a tenant discards the messages that fall due or are rescheduled between its steps', (t) => {
  const queue = new TestQueue();
  const count = 3 * INSTANCE_STEPS_MAX;
  const [tenant, key] = ['acme', 'k'];
  queue.send(Array.from({ length: count }, () => ({ body: 'old', tenant, key, delay_ms: 1_000 })));
  queue.send([{ body: 'other', tenant: 'other', delay_ms: 1_000 }]);
  const purged = purgeAcme(queue, () => {
    queue.send([{ body: 'before them', tenant, key }]);
    queue.apply('reschedule', { id: count, due_ms: queue.wall_ms + 5_000 });
    queue.advance(1_000);
    for (let left = 3; left > 0; left -= 1) queue.tick();
    queue.send([{ body: 'delayed', tenant, key, delay_ms: 1 }]);
  });
  t.is(purged, count);
  queue.send([{ body: 'behind them', tenant, key }]);
  queue.tick(5_000);
  const first = queue.receive();
  t.deepEqual(bodies(first), ['before them', 'other']);
  queue.ack(first);
  t.deepEqual(queue.drain(), ['behind them', 'delayed']);
});

test.serial('a message that is purged behind a newer one of its key leaves no gap for a later group to open', (t) => {
  const queue = new TestQueue();
  const [tenant, key] = ['acme', 'k'];
  fill(queue, 2 * INSTANCE_STEPS_MAX, () => ({ body: 'old', tenant }));
  queue.send([{ body: 'delayed', tenant, key, delay_ms: 1_000 }]);
  purgeAcme(queue, () => {
    queue.send([{ body: 'first', tenant, key }]);
    queue.tick(1_000);
  });
  queue.update({}, [{ group_id: 1 }, { group_id: 2 }]);
  queue.tick();
  queue.send([{ body: 'second', tenant, key }]);
  t.deepEqual(bodies(queue.receive()), ['first']);
});

test.serial('a purge of a tenant keeps a dead letter that is redriven between its steps', (t) => {
  const queue = new TestQueue();
  queue.send([{ body: 'dead', tenant: 'acme' }]);
  queue.nack(queue.receive(), { dead: true });
  fill(queue, 2 * INSTANCE_STEPS_MAX, () => ({ body: 'old', tenant: 'acme' }));
  purgeAcme(queue, () => queue.apply('dead_letters', { redrive: true, ids: [1] }));
  t.deepEqual(queue.drain(), ['dead']);
});

test.serial('a purge of a tenant leaves another group the messages that fall due meanwhile', (t) => {
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  fill(queue, 2 * INSTANCE_STEPS_MAX, () => ({ body: 'old', tenant: 'acme' }));
  queue.send([{ body: 'delayed', tenant: 'acme', delay_ms: 1_000 }]);
  purgeAcme(queue, () => queue.tick(1_000));
  t.deepEqual(queue.drain(), []);
  t.is(queue.drain(2).at(-1), 'delayed');
});

test.serial('a purge and a change of a limit do not sort the tenants that have not been served', (t) => {
  const queue = new TestQueue();
  const count = 5_000;
  fill(queue, count, (at) => ({ body: 'm', tenant: `${at}` }));
  queue.receive({ max: 10 });
  const calls = countCalls(t, Heap.prototype, 'add');
  queue.update({ tenant_concurrency: 1 });
  t.is(queue.apply('purge', {}), count);
  t.true(calls() < 100, `${calls()} insertions`);
});

test.serial('a tenant keeps its use of the rate limit through a purge, however many others were served since', (t) => {
  const queue = new TestQueue({ tenant_rate_per_s: 1 });
  queue.send([{ body: 'first', tenant: 'acme' }]);
  queue.receive();
  fill(queue, 2 * TENANT_HEAD_START, (at) => ({ body: 'm', tenant: `${at}` }));
  queue.receive({ max: 2 * TENANT_HEAD_START });
  queue.apply('purge', {});
  queue.send([{ body: 'second', tenant: 'acme' }]);
  t.deepEqual(queue.receive(), []);
  queue.advance(1_000);
  t.deepEqual(bodies(queue.receive()), ['second']);
});

test.serial('a purge ends many leases at once, refuses their acks and keeps their attempts', (t) => {
  const queue = new TestQueue();
  const count = ENDED_LEASES_MAX + 1;
  fill(queue, count, (at) => ({ body: 'm', priority: at % 10 }));
  const leased = queue.receive({ max: count });
  const calls = countCalls(t, LeaseNumbers.prototype, 'end');
  t.is(queue.apply('purge', {}), count);
  t.is(calls(), 0);
  t.false(queue.ack(leased).includes(true));
  const statuses = leased.flatMap(({ id }) => statusesOf(queue.partition, id, queue.state));
  t.deepEqual(new Set(statuses.map(({ status }) => `${status.outcome} ${status.ref.attempts}`)), new Set(['purged 1']));
  queue.send(['later']);
  const later = queue.receive();
  t.deepEqual([queue.ack(later), queue.ack(later)], [[true], [true]]);
});

test('a range of positions is added exactly, also across words and pages', (t) => {
  for (const [first, length] of [
    [1, 1],
    [31, 2],
    [4_090, 9_000],
    [2 ** 40 - 1, 4_097],
  ] as const) {
    const set = new PositionSet();
    set.addRange(first, first + length - 1);
    t.deepEqual([set.count, set.first, [...set.from(0)].at(-1)], [length, first, first + length - 1]);
  }
});
