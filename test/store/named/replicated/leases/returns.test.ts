/** The commands that take a message from a dead-letter queue, and that store it in the queue that it came from. */
import test from 'ava';
import { returningOf } from '../../../../../src/ts/store/features/returns/state/returning.js';
import { rowBytesOf } from '../../../../../src/ts/store/host/memory/usage.js';
import { INSTANCE_STEPS_MAX } from '../../../../../src/ts/store/queue/limits.js';
import { level2Replica } from './fixture.js';
import { TWO_GROUPS } from './jobs.js';
import { SingleJobs } from './single_jobs.js';

test('a message that waits in every group is taken from all of them', (t) => {
  const queue = new SingleJobs({}, TWO_GROUPS);
  t.is(queue.apply('returns', { take: [queue.add('a')] }), 1);
  t.deepEqual([queue.drain(1), queue.drain(2)], [[], []]);
});

test('a message that one group has acknowledged stays for the other', (t) => {
  const queue = new SingleJobs({}, TWO_GROUPS);
  const id = queue.add('a');
  queue.drain(1);
  t.is(queue.apply('returns', { take: [id] }), 0);
});

test('a message that one group has settled at level 2 stays, because that may have been an ack', (t) => {
  const queue = new SingleJobs({}, TWO_GROUPS, level2Replica());
  const id = queue.add('a');
  queue.drain(1);
  queue.replica.level = 3;
  t.is(queue.apply('returns', { take: [id] }), 0);
});

test('the step from which a message is redriven is kept only until the message has been sent', (t) => {
  const queue = new SingleJobs();
  queue.apply('returns', { take: [queue.add('a')], from_step_hash: 7 });
  t.is(returningOf(queue.partition).steps.count, 1);
  queue.apply('returns', { sent_before: queue.partition.end_position });
  t.is(returningOf(queue.partition).steps.count, 0);
});

test('each id of a return uses a step of its instance', (t) => {
  const queue = new SingleJobs();
  queue.apply('returns', { take: [1, 2, 3] });
  t.is(queue.state.budget.steps.left, INSTANCE_STEPS_MAX - 3);
});

test('a message that returns to a deleted group leaves neither its dedup_id nor its retry settings', (t) => {
  const queue = new SingleJobs({}, TWO_GROUPS);
  queue.update({}, [{ group_id: 1 }]);
  const message = { body: 'a', sequence: 1, dedup_id: 'd', retry: { max_attempts: 2 } };
  queue.send([message], { source: 'return/9/0', returned: { ids: [5], group_ids: [2] } });
  t.is(rowBytesOf(queue.partition), 0);
});
