/** Installing and closing partitions, their groups, and the operations of an operator. */
import test from 'ava';
import { statusesOf } from '../../../../../src/ts/store/features/results/state/status.js';
import type { Level2Group } from '../../../../../src/ts/store/queue/level_2/level_2_group.js';
import type { MessageRef } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { like } from '../../../../support/like.js';
import {
  bodies,
  keyed,
  LEASE_MS,
  level2Replica,
  level3Replica,
  level4Replica,
  Replica,
  refusalOf,
  START_MS,
  TestQueue,
} from './fixture.js';

const TWO_GROUPS = [{ group_id: 1 }, { group_id: 2 }];

test('starts a new group at the earliest kept message or at the latest', (t) => {
  const queue = new TestQueue();
  queue.send(['old', { body: 'delayed', delay_ms: 10 }]);
  queue.drain();
  queue.update({}, [...TWO_GROUPS, { group_id: 3, starts_at_latest: true }]);
  queue.advance(10);
  queue.send(['new']);
  t.deepEqual(queue.drain(2), ['old', 'delayed', 'new']);
  t.deepEqual(queue.drain(3), ['delayed', 'new']);
});

test('keeps the messages of a queue without groups for its first group', (t) => {
  const queue = new TestQueue({ history_ms: 0 }, []);
  queue.send(['a']);
  queue.tick(1_000_000, 0);
  queue.update({}, [{ group_id: 1 }]);
  t.deepEqual(queue.drain(), ['a']);
});

test('keeps the leases and the backlog of a group when the settings change', (t) => {
  const queue = new TestQueue({}, [{ group_id: 1, starts_at_latest: true }]);
  queue.send(['a', 'b']);
  const leased = queue.receive({ max: 1 });
  queue.update({ max_attempts: 1 });
  t.deepEqual(queue.nack(leased), [true]);
  t.deepEqual([bodies(queue.deadLetters()), queue.drain()], [['a'], ['b']]);
});

test('ignores an install of the same or a lower version', (t) => {
  const queue = new TestQueue({}, TWO_GROUPS);
  const old = queue.entry();
  queue.update({ lease_ms: 5 }, [{ group_id: 1 }]);
  queue.send(['a']);
  const before = queue.snapshot();
  for (const version of [1, 2]) queue.apply('install', { queue: { ...old, version } });
  t.deepEqual(queue.snapshot(), before);
});

test('tells a deleted group or queue from one that is not installed yet', (t) => {
  const queue = new TestQueue({}, TWO_GROUPS);
  queue.update({}, [{ group_id: 1 }]);
  const lease = (fields: object) => refusalOf(() => queue.apply('lease', { max: 1 }, fields));
  t.deepEqual([{ group_id: 2 }, { group_id: 3 }, { queue_uid: 2 }].map(lease), [
    'group_not_found',
    'unavailable',
    'unavailable',
  ]);
});

test('closes all partitions of a queue for good, and no others', (t) => {
  const queue = new TestQueue();
  const other = new TestQueue({}, undefined, queue.replica, 2);
  const state_bytes = other.partition.state_bytes;
  queue.apply('install', { queue: queue.entry(), index: 1 }, { queue_id: 2 ** 30 + 9 });
  queue.send(['a']);
  const leased = queue.receive();
  queue.apply('close', true);
  queue.update({});
  const commands = [() => queue.send(['b']), () => queue.ack(leased), () => queue.tick(), () => queue.receive()];
  t.deepEqual(commands.map(refusalOf), Array(4).fill('queue_not_found'));
  t.deepEqual([queue.state.count, queue.state.state_bytes], [1, state_bytes]);
  t.is(queue.replica.machine.firstNeeded(0), Number.POSITIVE_INFINITY);
});

test('ignores an install that arrives after the close', (t) => {
  const queue = new TestQueue();
  queue.apply('close', true, { queue_uid: 2 });
  const late = new TestQueue({}, undefined, queue.replica, 2);
  t.is(
    refusalOf(() => late.send(['a'])),
    'queue_not_found',
  );
});

test('refuses an install from another cluster', (t) => {
  const queue = new TestQueue();
  const before = queue.snapshot();
  const install = () => queue.apply('install', { queue: { ...queue.entry(), version: 9, cluster_id: 100 } });
  t.is(refusalOf(install), 'wrong_store');
  t.deepEqual(queue.snapshot(), before);
});

test('leases nothing new to a paused group, but settles, repeats and expires its leases', (t) => {
  const queue = new TestQueue({}, TWO_GROUPS);
  queue.send(['a', 'b', 'c']);
  const leased = queue.receive({ max: 2, request_id: 'r' });
  queue.update({}, [{ group_id: 1, paused: true }, { group_id: 2 }]);
  t.deepEqual([queue.receive(), queue.group().available(true)], [[], 0]);
  t.deepEqual(queue.receive({ request_id: 'r' }), leased);
  t.deepEqual(queue.ack(leased.slice(0, 1)), [true]);
  t.deepEqual(queue.drain(2), ['a', 'b', 'c']);
  queue.tick(LEASE_MS);
  queue.update({}, TWO_GROUPS);
  t.deepEqual(queue.drain(), ['b', 'c']);
});

test('replays for one group the messages that became ready since a time', (t) => {
  const queue = new TestQueue({}, TWO_GROUPS);
  queue.send(['a', { body: 'b', delay_ms: 10 }]);
  queue.advance(10);
  queue.send(['c']);
  for (const group_id of [1, 2]) queue.drain(group_id);
  t.is(queue.apply('replay', { since_ms: START_MS + 11 }), 0);
  t.is(queue.apply('replay', { since_ms: START_MS + 10 }), 2);
  t.is(queue.apply('replay', { since_ms: START_MS + 10 }), 0);
  t.deepEqual([queue.drain(1), queue.drain(2)], [['b', 'c'], []]);
});

test('revokes the leases of replayed messages, and restarts their keys in order', (t) => {
  const queue = new TestQueue();
  queue.send(['older']);
  const older = queue.receive();
  queue.advance(10);
  queue.send(keyed('a1', 'a2', 'a3'));
  queue.ack(queue.receive());
  const revoked = queue.receive();
  t.is(queue.apply('replay', { since_ms: START_MS + 10 }), 2, 'a3 is in the backlog already');
  t.deepEqual([queue.ack(revoked), queue.ack(older)], [[false], [true]]);
  t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
});

test('replays a key in order while one of its messages is being redriven', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2'));
  queue.ack(queue.receive());
  queue.nack(queue.receive(), { dead: true });
  queue.apply('dead_letters', { redrive: true, ids: [2] });
  queue.nack(queue.receive(), { delay_ms: 0 });
  queue.apply('replay', { since_ms: 0 });
  t.deepEqual(queue.drain(), ['a1', 'a2']);
});

test('keeps the lease of a redriven message that a replay does not reach', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.nack(queue.receive(), { dead: true });
  queue.advance(10);
  queue.send(['b']);
  queue.drain();
  queue.apply('dead_letters', { redrive: true, ids: [1] });
  const redriven = queue.receive();
  queue.apply('replay', { since_ms: START_MS + 10 });
  t.deepEqual([queue.drain(), queue.ack(redriven)], [['b'], [true]]);
});

test('gives a message that is both replayed and redriven one lease at a time', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.nack(queue.receive(), { dead: true });
  queue.apply('replay', { since_ms: 0 });
  queue.apply('dead_letters', { redrive: true, ids: [1] });
  t.deepEqual(queue.drain(), ['a']);
  like(t, queue.counts(), { ready: 0, in_flight: 0 });
});

/** A queue whose first group has messages 1 to 7 in the states that their bodies name. */
function inEveryState(groups = [{ group_id: 1 }], replica = new Replica()) {
  const queue = new TestQueue({}, groups, replica);
  queue.send(['dead', 'redriven', 'backoff', 'in flight', 'acknowledged']);
  const leased = queue.receive();
  queue.nack(leased.slice(0, 2), { dead: true });
  queue.nack(leased.slice(2, 3), { delay_ms: 100 });
  queue.ack(leased.slice(4));
  queue.apply('dead_letters', { redrive: true, ids: [2] });
  queue.send(['backlog', { body: 'delayed', delay_ms: 100 }]);
  return { queue, in_flight: leased.slice(3, 4) };
}

test('counts the messages in each state', (t) => {
  const { queue } = inEveryState();
  queue.advance(40);
  const totals = { received: 5, acknowledged: 1, dead_lettered: 2, expired: 0, discarded: 0 };
  like(t, queue.counts(), { ready: 2, in_flight: 1, delayed: 2, dead: 1, oldest_ready_age_ms: 40, ...totals });
  t.deepEqual([queue.partition.sent, queue.group().available(true)], [7, 2]);
});

test('counts a message that waits for its key as ready, but not as available', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2'));
  queue.receive();
  t.deepEqual([queue.counts()?.ready, queue.group().available(true)], [1, 0]);
});

test('purges everything but the dead letters from the only group', (t) => {
  const { queue, in_flight } = inEveryState();
  t.is(queue.apply('purge', {}), 5);
  t.deepEqual(queue.ack(in_flight), [false]);
  queue.advance(LEASE_MS);
  queue.send(['new']);
  t.deepEqual(queue.drain(), ['new']);
  like(t, queue.counts(), { ready: 0, in_flight: 0, delayed: 0, dead: 1, discarded: 5 });
});

test('a purge leaves the other groups their messages, also the delayed ones', (t) => {
  const { queue } = inEveryState(TWO_GROUPS);
  t.is(queue.apply('purge', {}), 5);
  queue.advance(100);
  t.deepEqual([queue.drain(1), queue.drain(2).length], [[], 7]);
});

test('forgets the dedup_ids in a purge only on request', (t) => {
  const queue = new TestQueue();
  const send = () => queue.send([{ body: 'a', dedup_id: 'x' }]).duplicates;
  send();
  queue.apply('purge', {});
  t.deepEqual(send(), [true]);
  queue.apply('purge', { forget_dedup_ids: true });
  t.deepEqual([send(), send()], [[false], [true]]);
});

test('cancels a message in any state for all groups and for replays', (t) => {
  const { queue, in_flight } = inEveryState(TWO_GROUPS);
  // Positions and ids share one counter, so the dead letters and the redrive have used 6 to 8.
  for (const id of [1, 2, 3, 4, 5, 9, 10]) t.deepEqual([queue.apply('cancel', id), queue.apply('cancel', id)], [1, 0]);
  t.deepEqual(queue.ack(in_flight), [false]);
  queue.advance(LEASE_MS);
  t.is(queue.apply('replay', { since_ms: 0 }), 0);
  t.deepEqual([queue.drain(1), queue.drain(2)], [[], []]);
  like(t, [queue.counts(1), queue.counts(2)], [{ ready: 0, delayed: 0, dead: 0, discarded: 5 }, { discarded: 7 }]);
  t.is(queue.replica.machine.firstNeeded(0), Number.POSITIVE_INFINITY);
});

test('unblocks a key when its first message is cancelled', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2', 'a3', 'a4'));
  queue.receive();
  for (const id of [4, 2, 1]) queue.apply('cancel', id);
  queue.send(keyed('a5'));
  t.deepEqual(bodies(queue.receive({ per_key: 5 })), ['a3', 'a5']);
});

const carriesForward = test.macro((t, replica: Replica, tables: number) => {
  const { queue, in_flight } = inEveryState(undefined, replica);
  const counts = queue.counts();
  t.is(new Set(queue.oldRecords().map(({ table }) => table)).size, tables);
  t.is(queue.replica.machine.firstNeeded(0), 2);
  queue.carry();
  const { log, machine } = queue.replica;
  t.is(machine.firstNeeded(0), log.length);
  for (const command of log.slice(0, -1)) command.fill(0);
  t.deepEqual(queue.counts(), counts);
  t.deepEqual(queue.deadLetters(), [{ body: 'dead', attempts: 1, reason: 'failed' }]);
  t.deepEqual(queue.release(in_flight), [true]);
  queue.advance(100);
  t.deepEqual(
    queue.receive().map(({ body, id, attempt }) => `${body}:${id}:${attempt}`),
    ['backoff:3:2', 'in flight:4:1', 'redriven:2:1', 'backlog:9:1', 'delayed:10:1'],
  );
});

test(
  'carries forward the records of every table, after which the old log is not needed',
  carriesForward,
  new Replica(),
  5,
);
test('carries forward the records of every table at level 2', carriesForward, level2Replica(), 6);

test('ignores a carried record whose message has moved on or whose bytes differ', (t) => {
  const { queue } = inEveryState(TWO_GROUPS);
  const records = queue.oldRecords();
  const before = queue.snapshot();
  queue.apply('carry', { records: records.map((each) => ({ ...each, record: Buffer.from('other') })) });
  t.deepEqual(queue.snapshot(), before);
  queue.update({}, [{ group_id: 2 }]);
  queue.apply('cancel', 1);
  queue.tick(100);
  queue.apply('carry', { records });
  t.deepEqual(queue.drain(2), ['redriven', 'backoff', 'in flight', 'acknowledged', 'backlog', 'delayed']);
});

test('reconciliation notices a message that has vanished from a table, or was swapped', (t) => {
  const line = (queue: TestQueue) => queue.group() as Level2Group;
  const swap = (fields: object) => (queue: TestQueue) => {
    const { messages } = queue.partition;
    messages.put({ ...(messages.get(9) as MessageRef), ...fields });
  };
  const at_both_levels: ((queue: TestQueue) => void)[] = [
    (queue) => queue.partition.messages.remove(9),
    (queue) => queue.group().unsettled.remove([...queue.group().unsettled.values()][0] as never),
    swap({ id: 44 }),
    swap({ checksum: 1 }),
  ];
  const faults = [
    ...at_both_levels.flatMap((plant) => [[plant, new Replica()] as const, [plant, level2Replica()] as const]),
    [(queue: TestQueue) => queue.partition.laneGroup(1).in_backlog.delete(9), new Replica()] as const,
    [(queue: TestQueue) => line(queue).redriven.clear(), level2Replica()] as const,
    [(queue: TestQueue) => Object.assign(line(queue), { next_position: 0 }), level2Replica()] as const,
  ];
  for (const [plant, replica] of faults) {
    const { queue } = inEveryState(undefined, replica);
    t.deepEqual(queue.group().accountedFor(), queue.group().ledger.entered);
    plant(queue);
    t.notDeepEqual(queue.group().accountedFor(), queue.group().ledger.entered, String(plant));
  }
});

/** A queue whose message "a1" is redriven, and whose original leaves the history before or after that. */
function withLostOriginal(when: 'before' | 'after', replica = new Replica()) {
  const queue = new TestQueue({ history_ms: 100 }, [{ group_id: 1 }], replica);
  queue.send(keyed('a1'));
  queue.nack(queue.receive(), { dead: true });
  queue.tick(when === 'before' ? 200 : 60);
  queue.apply('dead_letters', { redrive: true, ids: [1] });
  queue.send(keyed('a2'));
  queue.tick(60);
  return queue;
}

for (const when of ['before', 'after'] as const) {
  test(`a new group and a replay get a message whose original left the history ${when} its redrive`, (t) => {
    const queue = withLostOriginal(when);
    queue.update({}, TWO_GROUPS);
    t.deepEqual(queue.drain(2), ['a1', 'a2']);
    t.deepEqual(queue.drain(), ['a1', 'a2']);
    t.is(queue.apply('replay', { since_ms: 0 }), 2);
    t.deepEqual(queue.drain(), ['a1', 'a2']);
  });
}

test('at feature level 3, a new group does not get a redriven message whose original has left the history', (t) => {
  const queue = withLostOriginal('before', level3Replica());
  queue.update({}, TWO_GROUPS);
  t.deepEqual(queue.drain(2), ['a2']);
});

test('a replay revokes the lease of a redriven message without an original, and delivers it once', (t) => {
  const queue = withLostOriginal('before');
  const leased = queue.receive();
  queue.apply('replay', { since_ms: 0 });
  t.deepEqual([queue.ack(leased), queue.drain()], [[false], ['a1', 'a2']]);
});

test('a replay delivers a message that was redriven twice once, also after its first copy has left the history', (t) => {
  // From level 5 on, the first copy stays for as long as the second.
  const queue = withLostOriginal('before', level4Replica());
  queue.nack(queue.receive(), { dead: true });
  queue.apply('dead_letters', { redrive: true, ids: [1] });
  queue.drain();
  queue.apply('replay', { since_ms: 0 });
  t.deepEqual(queue.drain(), ['a1', 'a2']);
  queue.tick(60);
  queue.apply('replay', { since_ms: 0 });
  t.deepEqual(queue.drain(), ['a1']);
});

for (const outcome of ['purged', 'expired']) {
  test(`a redriven message without an original shows as ${outcome} in a new group`, (t) => {
    const queue = withLostOriginal('before');
    queue.update({ history_ms: 10_000, retention_ms: outcome === 'expired' ? 100 : 0 }, TWO_GROUPS);
    if (outcome === 'purged') queue.apply('purge', {}, { group_id: 2 });
    else queue.tick(100);
    t.is(statusesOf(queue.partition, 1, queue)[1]?.status.outcome, outcome as 'purged');
  });
}
