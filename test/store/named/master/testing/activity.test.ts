/** What counts as work in a partition, and what shows that it has had some since an earlier survey. */
import test from 'ava';
import { activityOf } from '../../../../../src/ts/store/features/testing/master/activity.js';
import { TestQueue } from '../../replicated/leases/fixture.js';
import { startWorkflows } from '../../workflows/fixture.js';

const activity = (queue: TestQueue) => activityOf(queue.partition, queue, false);

test('a delay is work from the millisecond in which it ends', (t) => {
  const queue = new TestQueue();
  queue.send([{ body: 'a', delay_ms: 100 }]);
  queue.advance(99);
  t.is(activity(queue).work, '');
  queue.advance(1);
  t.is(activity(queue).work, 'a timer is due');
});

test('the messages of a replay count as ready before they are scheduled', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.drain();
  queue.group().rewind(0);
  t.is(activity(queue).work, 'group "group1" has 1 message ready');
});

test('a dead letter is no work in a queue without a dead-letter queue', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  queue.nack(queue.receive(), { dead: true });
  t.is(activity(queue).work, '');
});

test('a lease is an event, although it has ended since', (t) => {
  const queue = new TestQueue();
  queue.send(['a']);
  const before = activity(queue).events;
  queue.drain();
  t.is(activity(queue).events, before + 1);
});

test("a child's outcome is an event, and no work once it has reached its parent", async (t) => {
  const { begin, next, clock, child_store } = await startWorkflows(t);
  const childActivity = () => activityOf(child_store.partition('parts'), child_store.queues.context.now(0), false);
  await (await begin()).spawn('parts', 1);
  const part = await next('parts');
  const before = childActivity().events;
  await part.ack();
  await clock.advance(1_100);
  t.deepEqual(childActivity(), { work: '', events: before + 1 });
});
