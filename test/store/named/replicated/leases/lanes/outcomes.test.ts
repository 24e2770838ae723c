/** What a group records about the messages that leave it, and when it forgets that. */
import test from 'ava';
import { ResultNote, SettleAction } from '../../../../../../src/ts/protocol/queues/methods.js';
import { dedupIdsOf } from '../../../../../../src/ts/store/features/dedup/state/dedup_ids.js';
import { like } from '../../../../../support/like.js';
import { LEASE_MS, START_MS } from '../fixture.js';
import { Jobs, replacing, TWO_GROUPS } from '../jobs.js';
import { ONE_GROUP, SteppedQueue } from '../stepped.js';

const RETENTION_MS = 1_000;

test('a group that starts at the latest shows the earlier messages as skipped', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.update({}, [{ group_id: 2, starts_at_latest: true }]);
  t.deepEqual(queue.outcomes(id), ['skipped']);
});

test('a new group gets no sparse state while no message has been aborted', (t) => {
  const queue = new SteppedQueue();
  queue.add('a', { retry: { max_attempts: 2 } });
  queue.update({}, TWO_GROUPS);
  t.is(queue.group(2).sparse, null);
});

test('a replay drops the result of a message', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.settle(queue.receive(), { action: SettleAction.ACK, notes: [ResultNote.STORED], results: [Buffer.from('1')] });
  queue.replay();
  t.is(queue.laneGroup().outcomes.summary(id), undefined);
});

test('a value that is not kept costs no summary, and its note lasts until another ack or the end of the history', (t) => {
  const queue = new Jobs({ history_ms: RETENTION_MS });
  const { outcomes } = queue.partition.laneGroup(1);
  const ids = [queue.add('a'), queue.add('b'), queue.add('c')];
  const notes = (): unknown[] => ids.map((id) => queue.status(id)?.note);
  queue.settle(queue.receive({ max: 3 }), { action: SettleAction.ACK, not_kept: true });
  t.deepEqual(notes(), [ResultNote.NOT_KEPT, ResultNote.NOT_KEPT, ResultNote.NOT_KEPT]);
  t.false(outcomes.has_rows);
  queue.replay();
  t.deepEqual(notes(), [ResultNote.NONE, ResultNote.NONE, ResultNote.NONE]);
  queue.settle(queue.receive({ max: 1 }), { action: SettleAction.ACK, not_kept: true });
  queue.drain();
  t.deepEqual(notes(), [ResultNote.NOT_KEPT, ResultNote.NONE, ResultNote.NONE]);
  queue.tick(100 * RETENTION_MS);
  t.is(outcomes.not_kept.bytes, 0);
});

test('a purged message shows as acknowledged after a replay and an ack', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.apply('purge', {});
  queue.replay();
  queue.drain();
  t.deepEqual(queue.outcomes(id), ['acknowledged']);
});

test('a running message that a replay takes back gets no outcome from that', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.receive();
  const announced = queue.announcements();
  queue.replay();
  t.deepEqual(announced, []);
  queue.drain();
  t.deepEqual(queue.outcomes(id), ['acknowledged']);
});

for (const [outcome, end] of Object.entries({
  purged: (queue: SteppedQueue) => queue.apply('purge', {}),
  expired: (queue: SteppedQueue) => queue.tick(RETENTION_MS),
})) {
  test(`the status of a running message that is ${outcome} counts its attempt`, (t) => {
    const queue = new SteppedQueue({ retention_ms: RETENTION_MS });
    const id = queue.add('a');
    queue.receive();
    end(queue);
    like(t, queue.status(id), { outcome, ref: { attempts: 1 } });
  });

  test(`a redriven message that is ${outcome} shows as that, and not as a dead letter`, (t) => {
    const queue = new SteppedQueue({ retention_ms: RETENTION_MS });
    const id = queue.addDead('a');
    queue.redrive();
    end(queue);
    t.deepEqual(queue.outcomes(id), [outcome]);
  });
}

test('a redrive replaces the outcome that a replay of the dead letter had', (t) => {
  const queue = new SteppedQueue({ retention_ms: RETENTION_MS }, undefined, 8);
  const id = queue.addDead('a');
  queue.replay();
  queue.apply('purge', {});
  queue.redrive();
  queue.tick(RETENTION_MS);
  t.deepEqual(queue.outcomes(id), ['expired']);
});

for (const [level, expired_positions] of [
  [3, 0],
  [4, 1],
] as const) {
  test(`at level ${level}, a redriven copy without an original expires as ${expired_positions ? 'the original' : 'a copy'}`, (t) => {
    const queue = new SteppedQueue({ retention_ms: RETENTION_MS }, ONE_GROUP, level);
    const id = queue.addDead('a');
    queue.trim();
    queue.redrive();
    queue.tick(RETENTION_MS);
    t.deepEqual(queue.outcomes(id), ['expired']);
    t.is(queue.laneGroup().outcomes.bulk.expired.count, expired_positions);
  });
}

test('a second purge discards only the messages that have come since the first', (t) => {
  const queue = new SteppedQueue();
  for (const body of ['a', 'b']) {
    queue.add(body);
    queue.apply('purge', {});
  }
  like(t, queue.counts(), { ready: 0, discarded: 2 });
});

test('a status has the error of each failed attempt', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.nack(queue.receive(), { reason: 'declined' });
  t.deepEqual(
    queue.status(id)?.failures.map(({ location }) => location && queue.replica.read(location)),
    ['declined'],
  );
});

test('with keep_results, a dead letter has the end of its last attempt', (t) => {
  const queue = new SteppedQueue({ keep_results: true });
  const id = queue.addDead('a');
  t.is(queue.status(id)?.finished_ms, START_MS);
});

test('with keep_results, a group records the exact end of a message that ends promptly', (t) => {
  const queue = new SteppedQueue({ keep_results: true });
  queue.add('a');
  queue.advance(3);
  queue.drain();
  t.is(queue.laneGroup().ends?.newest_ms, START_MS + 3);
});

test('the original of a redriven message stays for history_ms after a prompt ack of its copy', (t) => {
  const queue = new SteppedQueue({ history_ms: 2_000 });
  const id = queue.addDead('a');
  queue.advance(1_000);
  queue.redrive();
  queue.drain();
  queue.tick(1_999);
  t.is(queue.status(id)?.ref.time_ms, START_MS);
});

for (const [name, history_ms, level, messages] of [
  ['an empty group', 1_000, 5, []],
  ['a group without history', 0, 5, ['a']],
  ['a group at level 4', 1_000, 4, ['a']],
] as const) {
  test(`a purge of ${name} starts no log of ends`, (t) => {
    const queue = new SteppedQueue({ history_ms }, ONE_GROUP, level);
    queue.send(messages);
    queue.apply('purge', {});
    t.is(queue.laneGroup().ends, null);
  });
}

test('an earlier message of a dedup_id is not searched again after its ack', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('first', replacing());
  const leased = queue.receive();
  queue.add('second', replacing());
  t.true(dedupIdsOf(queue.partition)?.earlier.isOpen(id));
  queue.ack(leased);
  t.false(dedupIdsOf(queue.partition)?.earlier.isOpen(id));
});

test('a cancelled message leaves nothing in the outcomes, the ends and the lanes', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a', { tenant: 'acme' });
  queue.advance(1_000);
  queue.apply('purge', {});
  queue.apply('cancel', id);
  t.is(queue.laneGroup().outcomes.state_bytes, 0);
  t.is(queue.laneGroup().ends?.positions.count, 0);
  t.is(queue.partition.shared?.lanes.count, 0);
});

test('a running copy keeps its errors when its replayed original leaves the history', (t) => {
  const queue = new SteppedQueue({}, undefined, 8);
  const id = queue.addDead('a');
  queue.replay();
  const original = queue.receive();
  queue.redrive();
  queue.ack(original);
  queue.receive();
  queue.trim();
  t.is(queue.partition.messages.count, 1);
  t.is(queue.status(id)?.failures.length, 1);
});

/** Only the original of a redriven message is left, because the second group still needs it. */
function withoutCopy() {
  const queue = new SteppedQueue({ history_ms: 0 }, TWO_GROUPS);
  const id = queue.addDead('a', { retry: { max_attempts: 7 } });
  queue.redrive();
  queue.drain();
  queue.tick();
  return { queue, id };
}

test('a message keeps its errors and its retry settings when its redriven copy leaves the history first', (t) => {
  const { queue, id } = withoutCopy();
  t.is(queue.partition.messages.count, 1);
  t.is(queue.status(id)?.failures.length, 1);
  t.is(queue.group(2).retriesOf(id).max_attempts, 7);
});

test('the rows of a redriven message go with its last reference', (t) => {
  const { queue } = withoutCopy();
  queue.drain(2);
  queue.tick();
  t.false(queue.laneGroup().outcomes.has_rows);
  t.is(queue.partition.shared?.state_bytes, 0);
});

test('a redriven message keeps its retry settings and reaches a new group when its original leaves the history', (t) => {
  const queue = new SteppedQueue();
  const id = queue.addDead('a', { retry: { max_attempts: 7 } });
  queue.redrive();
  queue.trim();
  t.is(queue.group().retriesOf(id).max_attempts, 7);
  queue.update({}, TWO_GROUPS);
  t.deepEqual(queue.drain(2), ['a']);
});

test('below level 7, a redrive takes back the abort of a replayed dead letter', (t) => {
  const queue = new SteppedQueue({}, undefined, 8);
  queue.replica.level = 6;
  const id = queue.addDead('a');
  queue.replay();
  queue.abort(id);
  queue.redrive();
  t.is(queue.status(id)?.state, 'ready');
});

/** An aborted replay of a dead letter is running, and the dead letter has been redriven since. */
function withAbortedOriginal() {
  const queue = new SteppedQueue();
  const id = queue.addDead('a');
  queue.replay();
  queue.receive();
  queue.abort(id);
  queue.redrive();
  return { queue, id };
}

test('a redrive does not take back the abort of a replay that is still running', (t) => {
  const { queue, id } = withAbortedOriginal();
  queue.tick(LEASE_MS);
  t.deepEqual(queue.outcomes(id), ['aborted']);
});

test('an aborted message keeps its lease when a receive passes its second copy', (t) => {
  const { queue, id } = withAbortedOriginal();
  t.deepEqual(queue.receive(), []);
  t.is(queue.status(id)?.state, 'in_flight');
});

test('a group announces an aborted running message once when it expires', (t) => {
  const queue = new SteppedQueue({ retention_ms: RETENTION_MS });
  const id = queue.add('a');
  queue.receive();
  queue.abort(id);
  const announced = queue.announcements();
  queue.tick(RETENTION_MS);
  t.deepEqual(announced, [id]);
});

test('a group announces a purge with the id 0', (t) => {
  const queue = new SteppedQueue();
  queue.add('a');
  const announced = queue.announcements();
  queue.apply('purge', {});
  t.deepEqual(announced, [0]);
});

test('every group announces a cancelled message', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  const id = queue.add('a');
  const announced = [queue.announcements(1), queue.announcements(2)];
  queue.apply('cancel', id);
  t.deepEqual(announced, [[id], [id]]);
});
