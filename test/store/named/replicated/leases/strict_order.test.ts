/** With `strict_order`, a dead letter blocks its key. The fixture restores a snapshot at each command. */

import test, { type ExecutionContext } from 'ava';
import { toPatch } from '../../../../../src/ts/protocol/queues/settings.js';
import { StrictOrder } from '../../../../../src/ts/protocol/queues/strict_order.js';
import { historyBytes } from '../../../../../src/ts/store/features/history/state/history.js';
import { renumberOutgoing, skipCounters } from '../../../../../src/ts/store/features/restores/state/counter_floor.js';
import { timeToNextTimer } from '../../../../../src/ts/store/host/partitions/tick.js';
import { tenantHash } from '../../../../../src/ts/store/queue/lanes/lane.js';
import { bodies, keyed, LEASE_MS, type Message, NONCE } from './fixture.js';
import { DAY_MS, Jobs } from './jobs.js';

const STRICT = { strict_order: StrictOrder.ALWAYS, max_attempts: 1 };
/** More than one command can handle. */
const MANY = 2_500;

/** A queue in which the dead letter a1 blocks a2 and a3. */
function blockedQueue(fields: Partial<Message> = {}) {
  const queue = new Jobs(STRICT);
  const { ids } = queue.send(keyed('a1', 'a2', 'a3').map((each) => ({ ...each, ...fields })));
  queue.nack(queue.receive());
  return { queue, first: ids[0] ?? 0, second: ids[1] ?? 0 };
}

/** A queue with many blocked keys, each of which has one waiting message. */
function manyBlockedKeys(fields: Partial<Message> = {}): Jobs {
  const queue = new Jobs(STRICT);
  queue.replica.twin = null;
  for (const body of ['first', 'second'])
    queue.send(Array.from({ length: MANY }, (_, at) => ({ body, key: `key ${at}`, ...fields })));
  queue.nack(queue.receive({ max: MANY }));
  return queue;
}

function finishTicks(queue: Jobs): void {
  for (let left = 100; left > 0 && timeToNextTimer(queue.partition, queue) === 0; left -= 1) queue.tick();
}

/** Checks that nothing is left of the blocked keys, once the history has expired. */
function assertUnblocked(t: ExecutionContext, queue: Jobs, dead: number): void {
  t.deepEqual([queue.counts()?.blocked_keys, queue.counts()?.dead], [0, dead]);
  t.deepEqual(queue.group().accountedFor(), queue.group().ledger.entered);
  finishTicks(queue);
  for (const _round of [1, 2, 3, 4, 5, 6]) queue.tick(2 * DAY_MS);
  t.is(queue.partition.messages.count, 0);
}

for (const [name, lane] of Object.entries({ 'a key': {}, "a tenant's key": { tenant: 'one', priority: 7 } })) {
  test(`a dead letter blocks ${name}, and a redrive runs it first`, (t) => {
    const { queue } = blockedQueue(lane);
    queue.send([...keyed('a4', 'b1').map((each) => ({ ...each, ...lane })), 'no key']);
    t.deepEqual(queue.drain().sort(), ['b1', 'no key']);
    t.is(queue.redrive(), 1);
    t.deepEqual(queue.drain(), ['a1', 'a2', 'a3', 'a4']);
    assertUnblocked(t, queue, 0);
  });
}

test('a blocking message counts as a dead letter alone, and the status of a later one names it', (t) => {
  const { queue, first, second } = blockedQueue();
  const { ready, delayed, dead, dead_lettered, blocked_keys } = queue.counts() ?? {};
  t.deepEqual([ready, delayed, dead, dead_lettered, blocked_keys], [2, 0, 1, 1, 1]);
  t.is(queue.group().available(true), 0);
  t.deepEqual([queue.status(first)?.outcome, queue.status(first)?.blocks_key], ['dead_lettered', true]);
  t.deepEqual([queue.status(second)?.waiting_for, queue.status(second)?.blocked_by], ['dead_letter', first]);
  queue.redrive();
  t.deepEqual([queue.status(first)?.waiting_for, queue.status(second)?.waiting_for], ['worker', 'key']);
  queue.drain();
  t.deepEqual([queue.status(first)?.outcome, queue.status(first)?.failures.length], ['acknowledged', 1]);
});

test('an expired last lease blocks the key, and its late ack frees nothing', (t) => {
  const queue = new Jobs(STRICT);
  queue.send(keyed('a1', 'a2'));
  const leased = queue.receive();
  queue.tick(LEASE_MS);
  t.deepEqual([queue.ack(leased), queue.receive()], [[false], []]);
  queue.redrive();
  t.deepEqual([queue.ack(leased), queue.drain()], [[false], ['a1', 'a2']]);
});

test('a redriven message has all its attempts, and blocks its key again if it fails', (t) => {
  const { queue } = blockedQueue();
  queue.redrive();
  const leased = queue.receive();
  t.is(leased[0]?.attempt, 1);
  queue.nack(leased);
  t.deepEqual([queue.receive(), queue.deadLetters().length], [[], 1]);
});

test('neither a reschedule nor an abort below level 7 frees the key', (t) => {
  const { queue, first } = blockedQueue();
  queue.replica.level = 6;
  t.deepEqual([queue.abort(first), queue.apply('reschedule', { id: first, due_ms: 1 }), queue.receive()], [0, 0, []]);
});

test('a drop or a cancel frees the key', (t) => {
  for (const is_drop of [true, false]) {
    const { queue, first } = blockedQueue();
    t.is(is_drop ? queue.apply('dead_letters', { ids: [first] }) : queue.apply('cancel', first), 1);
    t.deepEqual(queue.drain(), ['a2', 'a3']);
    assertUnblocked(t, queue, 0);
  }
});

test('the key stays blocked when a waiting message is cancelled or aborted', (t) => {
  const { queue, second } = blockedQueue();
  queue.apply('cancel', second);
  queue.abort(second + 1);
  queue.send(keyed('a4'));
  t.deepEqual(queue.receive(), []);
  queue.redrive();
  t.deepEqual(queue.drain(), ['a1', 'a4']);
});

test('a dead letter keeps its place after the history has expired and the log was compacted', (t) => {
  const { queue } = blockedQueue();
  queue.tick(2 * DAY_MS, 0);
  queue.carry();
  queue.replica.log.fill(Buffer.alloc(0), 0, -1);
  queue.redrive();
  t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
});

test('a dead letter keeps its place when a restore renumbers it', (t) => {
  const { queue } = blockedQueue();
  queue.replica.twin = null;
  skipCounters(queue.partition, (counter) => counter + 1_000);
  renumberOutgoing(queue.partition);
  t.deepEqual(queue.receive(), []);
  queue.redrive();
  t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
});

test('a purge leaves an ordinary dead letter', (t) => {
  const { queue, first } = blockedQueue();
  t.is(queue.apply('purge', {}), 2);
  queue.send(keyed('a4'));
  t.deepEqual([queue.drain(), queue.outcomes(first)], [['a4'], ['dead_lettered']]);
  assertUnblocked(t, queue, 1);
});

test('no blocked message starts between the steps of a purge of its tenant', (t) => {
  const queue = manyBlockedKeys({ tenant: 'one' });
  const purge = { tenant_hash: tenantHash('one', NONCE), before: queue.partition.end_position };
  let purged = 0;
  for (let from = 1, left = 100; from !== 0 && left > 0; left -= 1) {
    const { count, next } = queue.apply('purge_matching', { ...purge, from });
    [purged, from] = [purged + count, next];
    t.is(queue.receive().length, 0);
  }
  t.is(purged, MANY);
  assertUnblocked(t, queue, MANY);
});

test('turning the setting off frees all keys, a bounded number in each command', (t) => {
  const queue = manyBlockedKeys();
  queue.update({ strict_order: StrictOrder.NEVER });
  t.true(queue.group().blocked_keys > 0);
  finishTicks(queue);
  t.deepEqual(queue.drain(), Array(MANY).fill('second'));
  assertUnblocked(t, queue, MANY);
});

test('a replay replaces the dead letters that it covers', (t) => {
  const queue = manyBlockedKeys();
  t.is(queue.replay(), MANY);
  // The replay has yet to reach the dead letters that this redrives.
  t.true(queue.redrive() > 0);
  finishTicks(queue);
  t.deepEqual(queue.drain(), [...Array(MANY).fill('first'), ...Array(MANY).fill('second')]);
  assertUnblocked(t, queue, 0);
});

test('a redrive of an ordinary dead letter during a replay does not repeat a blocking one', (t) => {
  const queue = new Jobs(STRICT);
  queue.replica.twin = null;
  queue.send(['no key', ...Array.from({ length: MANY }, (_, at) => ({ body: 'keyed', key: `key ${at}` }))]);
  queue.nack(queue.receive({ max: MANY + 1 }));
  queue.replay();
  queue.redrive();
  finishTicks(queue);
  t.is(queue.drain().filter((body) => body === 'keyed').length, MANY);
  assertUnblocked(t, queue, 0);
});

test('the errors of a blocking dead letter do not push other messages out of the history', (t) => {
  const queue = new Jobs(STRICT);
  const id = queue.add('done');
  queue.drain();
  const bytes_max = historyBytes(queue.partition);
  queue.send(keyed('a1'));
  queue.nack(queue.receive());
  queue.tick(1, bytes_max);
  t.deepEqual(queue.outcomes(id), ['acknowledged']);
});

test('a replay of later messages leaves the key blocked', (t) => {
  const { queue } = blockedQueue();
  queue.tick(1_000);
  queue.send(keyed('b1', 'a4'));
  queue.drain();
  queue.apply('replay', { since_ms: queue.wall_ms });
  t.deepEqual(queue.drain(), ['b1']);
  queue.redrive();
  t.deepEqual(queue.drain(), ['a1', 'a2', 'a3', 'a4']);
});

test('per_key counts as 1, and a batch from before the setting waits behind its dead letter', (t) => {
  const queue = new Jobs({ max_attempts: 1 });
  queue.send(keyed('a1', 'a2', 'a3'));
  const leased = queue.receive({ per_key: 2 });
  queue.update(STRICT);
  queue.nack(leased.slice(0, 1));
  t.deepEqual([queue.ack(leased.slice(1)), queue.receive()], [[false], []]);
  t.is(queue.status(leased[1]?.id)?.blocked_by, leased[0]?.id);
  queue.redrive();
  t.deepEqual(bodies(queue.receive({ per_key: 3 })), ['a1']);
});

test('a dead letter without a key, or from before the setting, blocks nothing', (t) => {
  const queue = new Jobs({ max_attempts: 1 });
  queue.send(keyed('a1'));
  queue.nack(queue.receive());
  queue.update(STRICT);
  queue.send(['no key']);
  queue.nack(queue.receive());
  queue.send(keyed('a2'));
  t.is(queue.group().blocked_keys, 0);
  queue.redrive();
  t.deepEqual(queue.drain(), ['a2', 'no key', 'a1']);
});

test("a group's override blocks that group alone, until the group is deleted", (t) => {
  const queue = new Jobs({ max_attempts: 1 }, [{ group_id: 1 }, { group_id: 2, overrides: toPatch(STRICT) }]);
  queue.send(keyed('a1', 'a2', 'b1', 'b2'));
  queue.nack(queue.receive({ group_id: 2 }));
  t.deepEqual([queue.drain(1).length, queue.drain(2)], [4, []]);
  queue.tick(2 * DAY_MS);
  queue.apply('dead_letters', { redrive: true, ids: [1] }, { group_id: 2 });
  t.deepEqual(queue.drain(2), ['a1', 'a2']);
  queue.update({}, [{ group_id: 1 }]);
  assertUnblocked(t, queue, 0);
});
