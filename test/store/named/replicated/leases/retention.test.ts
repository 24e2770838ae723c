/** The expiry of unconsumed messages, and the history that stays for replays. */
import test from 'ava';
import { historyBytes } from '../../../../../src/ts/store/features/history/state/history.js';
import { hasExpiredData } from '../../../../../src/ts/store/host/partitions/tick.js';
import { END_PRECISION_MS, RECORD_OVERHEAD_BYTES } from '../../../../../src/ts/store/queue/limits.js';
import { like } from '../../../../support/like.js';
import { bodies, keyed, level4Replica, START_MS, TestQueue } from './fixture.js';

function replayAll(queue: TestQueue): string[] {
  queue.apply('replay', { since_ms: 0 });
  return queue.drain();
}

test('expires the unsettled messages and the backlog of each group after retention_ms, but no dead letters', (t) => {
  const queue = new TestQueue({ retention_ms: 1_000 }, [{ group_id: 1 }, { group_id: 2 }]);
  queue.send(keyed('dead', 'a1', 'a2', 'b1', 'c1'));
  const leased = queue.receive({ max: 3 });
  queue.nack(leased.slice(0, 1), { dead: true });
  queue.nack(leased.slice(2), { delay_ms: 5_000 });
  t.is(queue.tick(999).size, 0);
  queue.send(keyed('a3'));
  t.false(hasExpiredData(queue.partition, queue));
  queue.advance(1);
  t.true(hasExpiredData(queue.partition, queue));
  t.deepEqual(Object.fromEntries(queue.tick()), { group1: 4, group2: 5 });
  t.false(hasExpiredData(queue.partition, queue));
  t.deepEqual(queue.ack(leased.slice(1, 2)), [false]);
  t.deepEqual([queue.drain(1), queue.drain(2)], [['a3'], ['a3']]);
  like(t, queue.counts(), { expired: 4, dead: 1 });
});

test('counts retention_ms from the end of a delay, and again after a redrive', (t) => {
  const queue = new TestQueue({ retention_ms: 1_000 });
  queue.send(['redriven', { body: 'delayed', delay_ms: 5_000 }]);
  queue.nack(queue.receive(), { dead: true });
  queue.tick(5_000);
  queue.apply('dead_letters', { redrive: true, ids: [1] });
  t.is(queue.tick(999).size, 0);
  t.is(queue.tick(1).get('group1'), 2);
});

test('expires the messages of a queue without groups', (t) => {
  const queue = new TestQueue({ retention_ms: 1_000 }, []);
  queue.send(['old']);
  queue.advance(1);
  queue.send(['new']);
  queue.advance(999);
  t.true(hasExpiredData(queue.partition, queue));
  t.deepEqual([...queue.tick()], [['', 1]]);
  t.deepEqual([queue.partition.expired, hasExpiredData(queue.partition, queue)], [1, false]);
  queue.update({}, [{ group_id: 1 }]);
  t.deepEqual(queue.drain(), ['new']);
});

test('notices that a replayed message has expired while a newer redriven one is in flight', (t) => {
  const queue = new TestQueue({ retention_ms: 1_000 });
  queue.send(['redriven']);
  queue.nack(queue.receive(), { dead: true });
  queue.advance(1);
  queue.send(['replayed']);
  queue.drain();
  queue.advance(1_000);
  queue.apply('dead_letters', { redrive: true, ids: [1] });
  queue.receive();
  queue.apply('replay', { since_ms: START_MS + 1 });
  t.true(hasExpiredData(queue.partition, queue));
  t.is(queue.tick().get('group1'), 1);
  t.false(hasExpiredData(queue.partition, queue));
});

test('at level 4, keeps messages for history_ms after they became ready, and then frees their log', (t) => {
  const queue = new TestQueue({ history_ms: 1_000 }, undefined, level4Replica());
  queue.send(['old']);
  queue.advance(1);
  queue.send(['new']);
  queue.drain();
  queue.tick(998);
  t.deepEqual(replayAll(queue), ['old', 'new']);
  queue.advance(1);
  t.true(hasExpiredData(queue.partition, queue));
  queue.tick();
  t.deepEqual(replayAll(queue), ['new']);
  queue.tick(1);
  t.is(queue.replica.machine.firstNeeded(0), Number.POSITIVE_INFINITY);
});

test('never trims a message that a group has yet to settle', (t) => {
  const queue = new TestQueue({ history_ms: 0 }, [{ group_id: 1 }, { group_id: 2 }]);
  queue.send(['a', 'b']);
  queue.drain(1);
  const leased = queue.receive({ group_id: 2, max: 1 });
  queue.tick(1_000, 0);
  t.false(hasExpiredData(queue.partition, queue));
  t.is(queue.replica.machine.firstNeeded(0), 2);
  queue.release(leased);
  t.deepEqual(bodies(queue.receive({ group_id: 2 })), ['a', 'b']);
});

test('trims the oldest history beyond the size that a tick allows', (t) => {
  const queue = new TestQueue();
  queue.send(['a', 'b', 'c']);
  queue.drain();
  queue.send(['d']);
  const message_bytes = 1 + RECORD_OVERHEAD_BYTES;
  queue.tick(0, 3 * message_bytes);
  t.is(historyBytes(queue.partition), 3 * message_bytes);
  queue.tick(0, 2 * message_bytes - 1);
  t.deepEqual(replayAll(queue), ['c', 'd']);
});

test('forgets dedup_ids in a tick once their window has ended', (t) => {
  const queue = new TestQueue({ dedup_window_ms: 100 });
  queue.send([{ body: 'a', dedup_id: 'x' }]);
  queue.advance(100);
  t.true(hasExpiredData(queue.partition, queue));
  queue.tick();
  t.deepEqual([queue.partition.dedup.count, hasExpiredData(queue.partition, queue)], [0, false]);
});

test('still treats acknowledged messages as history after the last group is deleted', (t) => {
  const queue = new TestQueue({ history_ms: 1_000, max_bytes: 20 });
  queue.send(['acknowledged', 'leased']);
  queue.ack(queue.receive().slice(0, 1));
  queue.update({}, []);
  queue.update({ lease_ms: 5 });
  t.is(queue.partition.unconsumed_bytes, 'leased'.length);
  queue.send(['afterwards']);
  queue.advance(1_000 + END_PRECISION_MS);
  t.true(hasExpiredData(queue.partition, queue));
  t.is(queue.tick().size, 0);
  queue.update({}, [{ group_id: 2 }]);
  t.deepEqual(queue.drain(2), ['leased', 'afterwards']);
});

test('does not count the history of a queue without groups as expired', (t) => {
  const queue = new TestQueue({ retention_ms: 1_000 });
  queue.send(['acknowledged', 'unconsumed']);
  queue.ack(queue.receive({ max: 1 }));
  queue.update({}, []);
  t.deepEqual([...queue.tick(1_000)], [['', 1]]);
});
