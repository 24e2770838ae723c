/** What a master remembers of the workers that hold leases. */
import test from 'ava';
import { Holders } from '../../../../../src/ts/store/delivery/holders.js';
import { TestQueue } from '../../replicated/leases/fixture.js';
import { TWO_GROUPS } from '../../replicated/leases/jobs.js';

const PROGRESS_TEXTS_MAX = 20_000;

function start() {
  const queue = new TestQueue({}, TWO_GROUPS);
  queue.replica.twin = null;
  const [holders, group] = [new Holders(), queue.group()];
  /** Sends some messages, and leases them to a worker in one request. */
  const lease = (worker: string, count = 1) => {
    queue.send(new Array<string>(count).fill('job'));
    const leased = queue.receive();
    holders.granted(group, leased, worker);
    return leased;
  };
  return { queue, holders, group, lease, workerOf: (number: number) => holders.of(group, number).worker };
}

test('each lease names the worker of its request, or none if that had no name', (t) => {
  const { lease, workerOf } = start();
  lease('ada', 2);
  lease('');
  lease('bob', 2);
  t.deepEqual([1, 2, 3, 4, 5, 6].map(workerOf), ['ada', 'ada', '', 'bob', 'bob', '']);
});

test('a repeated request adds no second holder of its lease', (t) => {
  const { holders, group, lease, workerOf } = start();
  holders.granted(group, lease('first'), 'second');
  t.is(workerOf(1), 'first');
});

test('many later requests make a master forget the workers of ended leases, but not that of a long one', (t) => {
  const { queue, lease, workerOf } = start();
  lease('long');
  for (let left = 70; left > 0; left -= 1) queue.ack(lease('short'));
  t.deepEqual([1, 2].map(workerOf), ['long', '']);
});

test('the groups of a partition have their own progress for the same lease number', (t) => {
  const { queue, holders } = start();
  const groups = [queue.group(1), queue.group(2)];
  for (const group of groups) holders.reported(group, 1, 1, group.entry.name);
  t.deepEqual(
    groups.map((group) => holders.of(group, 1).progress),
    ['group1', 'group2'],
  );
});

test('a sweep forgets the progress of the leases that have ended', (t) => {
  const { queue, holders, group, lease } = start();
  const leased = lease('ada', 2);
  for (const each of leased) holders.reported(group, each.id, each.lease, 'half');
  queue.ack(leased.slice(0, 1));
  holders.sweep();
  t.deepEqual(
    leased.map((each) => holders.of(group, each.lease).progress),
    ['', 'half'],
  );
});

test('a sweep keeps the progress of a waiting message and of a dead letter', (t) => {
  const { queue, holders, group, lease } = start();
  const leased = lease('ada', 2);
  for (const each of leased) holders.reported(group, each.id, each.lease, 'half');
  queue.nack(leased.slice(0, 1));
  queue.nack(leased.slice(1), { dead: true });
  holders.sweep();
  t.deepEqual(
    leased.map(({ id }) => holders.progressOf(group, id)),
    ['half', 'half'],
  );
});

test('a sweep forgets a step without a progress once its lease has ended', (t) => {
  const { queue, holders, group, lease } = start();
  const leased = lease('ada');
  holders.runs(group, 1, 1, 'charge');
  queue.nack(leased);
  holders.sweep();
  t.is(holders.of(group, 1).running_step, '');
});

test('a report beyond the limit takes the place of the one that was renewed longest ago', (t) => {
  const { holders, group } = start();
  const report = (lease: number) => holders.reported(group, lease, lease, 'half');
  for (let lease = 1; lease <= PROGRESS_TEXTS_MAX; lease += 1) report(lease);
  report(1);
  report(PROGRESS_TEXTS_MAX + 1);
  t.deepEqual(
    [1, 2, 3].map((lease) => holders.of(group, lease).progress),
    ['half', '', 'half'],
  );
});
