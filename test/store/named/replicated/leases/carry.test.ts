/** Records that are copied to the end of the log, so that its start can be truncated. */
import test from 'ava';
import { returningOf } from '../../../../../src/ts/store/features/returns/state/returning.js';
import { TableId } from '../../../../../src/ts/store/queue/tables/message_table.js';
import { TWO_GROUPS } from './jobs.js';
import { SteppedQueue } from './stepped.js';

/** Carries all records, and erases the log before their copies. */
function carryAndTruncate(queue: SteppedQueue): void {
  const earlier = [...queue.replica.log];
  queue.carry();
  for (const command of earlier) command.fill(0);
}

test('each group keeps its dead letters with their reasons and errors', (t) => {
  const queue = new SteppedQueue({}, TWO_GROUPS);
  const id = queue.add('a');
  for (const group_id of [1, 2]) queue.nack(queue.receive({ group_id }), { dead: true, reason: `in ${group_id}` });
  carryAndTruncate(queue);
  for (const group_id of [1, 2]) {
    const reason = `in ${group_id}`;
    t.deepEqual(queue.deadLetters(group_id), [{ body: 'a', attempts: 1, reason }]);
    const error = queue.status(id, group_id - 1)?.failures[0]?.location;
    t.is(error && queue.replica.read(error), reason);
  }
});

test('an aborted message keeps its reason', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.abort(id, 0, 'withdrawn');
  carryAndTruncate(queue);
  const reason = queue.status(id)?.reason;
  t.is(reason && queue.replica.read(reason), 'withdrawn');
});

test('a running message keeps its record', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('a');
  queue.receive();
  carryAndTruncate(queue);
  const ref = queue.status(id)?.ref;
  t.is(ref && queue.replica.read(ref), 'a');
});

test('a message that is returning from a dead-letter queue keeps its record', (t) => {
  const queue = new SteppedQueue();
  queue.apply('returns', { take: [queue.add('a')] });
  carryAndTruncate(queue);
  const ref = returningOf(queue.partition).refs.first;
  t.is(ref && queue.replica.read(ref), 'a');
});

test('the copy of an error does not move a retry whose record has the same bytes', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('same');
  queue.nack(queue.receive(), { reason: 'same' });
  const before = queue.status(id)?.ref;
  queue.apply('carry', { records: queue.oldRecords().filter(({ table }) => table === TableId.ERRORS) });
  t.deepEqual(queue.status(id)?.ref, before);
});
