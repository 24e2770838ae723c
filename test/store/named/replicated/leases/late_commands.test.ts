/** Commands that are chosen twice, late, or after the state has lost its room for them. */
import test from 'ava';
import { BATCH_BYTES_MAX, WAITING_SEND_LIMITS } from '../../../../../src/ts/common/queue_api/api_limits.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { returnableRef } from '../../../../../src/ts/store/features/returns/state/returns.js';
import { changeSchedule } from '../../../../../src/ts/store/features/schedules/state/apply.js';
import { SCHEDULES_BYTES_MAX, schedulesOf } from '../../../../../src/ts/store/features/schedules/state/state.js';
import type { CommandContext } from '../../../../../src/ts/store/queue/command.js';
import { digestOf } from '../../../../../src/ts/store/queue/digests.js';
import { DEDUP_IDS_MAX } from '../../../../../src/ts/store/queue/limits.js';
import { like } from '../../../../support/like.js';
import { ackWith, forwarded, waitingBodies } from '../../forwarding/fixture.js';
import { definitionOf } from '../../schedules/fixture.js';
import { numbered } from '../../shared_store.js';
import { bodies, keyed, LEASE_MS, level2Replica, refusalOf, START_MS, TestQueue } from './fixture.js';
import { DAY_MS, Jobs } from './jobs.js';

const MIB = 2 ** 20;

test('a repeated freeze does not shorten the time that a lease gets back at the thaw', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.receive();
  for (const step of ['freeze', 'freeze', 'thaw']) {
    queue.apply('move', { step, epoch: 1 });
    if (step === 'freeze') queue.advance(LEASE_MS);
  }
  queue.tick(LEASE_MS - 1);
  t.is(queue.counts()?.in_flight, 1);
});

test('the confirmation of a copy that does not exist records no placement', (t) => {
  const queue = new TestQueue();
  const absent = { queue_uid: 9, queue_id: queue.target.queue_id + 1 };
  queue.apply('move', { step: 'confirm', epoch: 1 }, absent);
  t.is(queue.state.placements.find(absent), undefined);
});

test('a repeated reset of the time does not set it back again', (t) => {
  const queue = new TestQueue();
  const reset = { to_ms: START_MS - DAY_MS, change: { key: digestOf('reset'), time_ms: 1 } };
  queue.apply('reset_time', reset);
  queue.wall_ms = reset.to_ms + 5_000;
  queue.apply('reset_time', reset);
  t.is(queue.state.wall_ms, queue.wall_ms);
});

test('the release of an unstarted message whose lease still runs keeps its delay', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.settle(queue.receive(), { action: SettleAction.RELEASE, unstarted: true, duration_ms: 5_000 });
  t.deepEqual(queue.receive(), []);
});

/** A message whose lease has expired after its abort. */
function withLateAck(queue = new Jobs()) {
  const id = queue.add('a');
  const leased = queue.receive();
  queue.abort(id);
  queue.tick(LEASE_MS);
  return { queue, id, leased };
}

test('a late ack of an aborted message changes nothing if its sends are refused', (t) => {
  const { queue, id, leased } = withLateAck();
  t.deepEqual(ackWith(queue, leased, [[forwarded('next')]], [0]), { applied: [false], refused: [0] });
  t.deepEqual(queue.outcomes(id), ['aborted']);
});

test('a late ack of an aborted message stores its sends after the message has left the history', (t) => {
  const { queue, leased } = withLateAck(new Jobs({ history_ms: 0 }));
  for (const _ of [1, 2]) queue.tick(DAY_MS);
  t.is(queue.partition.messages.count, 0);
  t.deepEqual(ackWith(queue, leased, [[forwarded('next')]]).applied, [true]);
  t.deepEqual(waitingBodies(queue), ['next']);
});

test('acks of a key that are refused in reverse order free each slot once', (t) => {
  const queue = new TestQueue({ concurrency: 2 });
  queue.send(keyed('a1', 'a2'));
  const leased = queue.receive({ per_key: 2 });
  queue.send(keyed('x', 'y', 'z'));
  for (const each of leased.toReversed()) ackWith(queue, [each], [[forwarded('next')]], [0]);
  t.deepEqual(bodies(queue.receive()), ['x', 'y']);
});

/** A partition whose waiting sends have as many targets as they may. */
function withFullSends() {
  const queue = new TestQueue();
  queue.replica.twin = null;
  queue.send(['first', 'second']);
  const [first, second] = [queue.receive({ max: 1 }), queue.receive()];
  const sends = Array.from({ length: WAITING_SEND_LIMITS.target_partitions_max }, (_, at) => forwarded('a', 7, at));
  ackWith(queue, first, [sends]);
  return { queue, leased: second[0] };
}

test('a workflow cannot continue as new with sends that have no room', (t) => {
  const { queue, leased } = withFullSends();
  const command = { id: leased?.id, lease: leased?.lease, record: Buffer.from('1'), sends: [forwarded('b', 8)] };
  t.is(
    refusalOf(() => queue.apply('continue_as_new', command)),
    'queue_full',
  );
});

test('a run of a schedule is refused if its message has no room to wait', (t) => {
  const { queue } = withFullSends();
  queue.apply('schedule', { name: 'tick', definition: definitionOf('tick'), next_ms: START_MS });
  const run = { sent_ms: START_MS, forwarded: forwarded('b', 8) };
  t.is(
    refusalOf(() => queue.apply('schedule', { name: 'tick', run })),
    'queue_full',
  );
});

test('the schedules of a partition have a limit in bytes', (t) => {
  const queue = new TestQueue();
  queue.replica.twin = null;
  const put = (name: string) => queue.apply('schedule', { name, definition: definitionOf(name), next_ms: START_MS });
  put('first');
  Object.assign(schedulesOf(queue.partition) ?? {}, { bytes: SCHEDULES_BYTES_MAX });
  t.is(
    refusalOf(() => put('second')),
    'too_many_schedules',
  );
});

test('at level 6, a full table of dedup ids refuses a new id, but not a message without one', (t) => {
  const queue = new TestQueue();
  queue.replica.twin = null;
  queue.replica.level = 6;
  Object.defineProperty(queue.partition.dedup, 'count', { value: DEDUP_IDS_MAX });
  t.is(
    refusalOf(() => queue.send([{ body: 'a', dedup_id: 'd' }])),
    'dedup_table_full',
  );
  t.is(
    refusalOf(() => queue.send(['b'])),
    null,
  );
});

for (const [dead_letter_queue, can_return] of [
  ['', true],
  ['third', false],
] as const) {
  test(`a dead letter ${can_return ? 'can' : 'that is moving on cannot'} return to its own queue`, (t) => {
    const queue = new Jobs({ dead_letter_queue });
    const id = queue.add('a');
    queue.nack(queue.receive(), { dead: true });
    t.is(returnableRef(queue.partition, id, queue) !== undefined, can_return);
  });
}

test('the status of a ready message names the pause of its group', (t) => {
  const queue = new Jobs({}, [{ group_id: 1, paused: true }]);
  like(t, queue.status(queue.add('a')), { waiting_for: 'pause' });
});

test('a snapshot keeps the leases that follow a page of settled ones', (t) => {
  const queue = new TestQueue();
  queue.send(numbered(200));
  const leased = queue.receive();
  queue.ack(leased.slice(0, -1));
  // The fixture applies this to a replica that it has restored from a snapshot, too.
  t.deepEqual(queue.ack(leased.slice(-1)), [true]);
});

test('at level 2, a paused group has no message available', (t) => {
  const queue = new TestQueue({}, [{ group_id: 1, paused: true }], level2Replica());
  queue.send(['a']);
  t.is(queue.group().available(true), 0);
});

test('at level 2, a reply ends at its limit in bytes', (t) => {
  const queue = new TestQueue({}, undefined, level2Replica());
  queue.replica.twin = null;
  queue.send(Array(BATCH_BYTES_MAX / MIB + 1).fill('x'.repeat(MIB - 1_000)));
  t.is(queue.receive().length, BATCH_BYTES_MAX / MIB);
});

test('a restore that repeats the pause of a schedule whose declaration it lacks creates none', (t) => {
  const queue = new TestQueue();
  const command = complete('ScheduleCommand', { name: 'tick', pause: true });
  changeSchedule(queue.partition, command, {} as CommandContext);
  t.is(schedulesOf(queue.partition)?.get('tick'), undefined);
});

test('a repeated confirmation of notices that are gone removes none', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const [leased] = queue.receive();
  queue.apply('continue_as_new', { id: leased?.id, lease: leased?.lease, record: Buffer.from('1') });
  t.is(queue.apply('notices_sent', { target: { queue_uid: 7, partition: 0 }, through: 1 }), 0);
});
