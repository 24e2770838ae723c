/** The histograms of how long messages wait and run. */
import test from 'ava';
import { BUCKETS_MS, Durations, GroupDurations, Timings } from '../../../../../src/ts/store/delivery/timings.js';
import { LEASE_MS, type Leased } from '../../replicated/leases/fixture.js';
import { WorkflowJobs } from '../../replicated/leases/workflow_jobs.js';

const countIn = ({ counts }: Durations): number => counts.reduce((sum, count) => sum + count);

/** The measurements of a new master, and its leases and acks. */
function measure(queue = new WorkflowJobs()) {
  const durations = new GroupDurations();
  const timings = new Timings(queue.group(), durations);
  const settling = (leased: readonly Leased[]) =>
    timings.settling(
      leased.map(({ id }) => id),
      leased.map(({ lease }) => lease),
      queue.wall_ms,
    );
  return {
    queue,
    settling,
    ...durations,
    receive() {
      const leased = queue.receive();
      timings.granted(leased, queue.wall_ms);
      return leased;
    },
    ack: (leased: readonly Leased[]) => settling(leased)(queue.ack(leased)),
  };
}

test('a duration counts in the first bucket whose bound it does not exceed', (t) => {
  const bucketOf = (duration_ms: number): number => {
    const durations = new Durations();
    durations.add(duration_ms);
    return durations.counts.indexOf(1);
  };
  for (const [bucket, bound_ms] of BUCKETS_MS.entries())
    t.deepEqual([bucketOf(bound_ms), bucketOf(bound_ms + 1)], [bucket, bucket + 1]);
});

test('a first attempt that began without any wait is measured', (t) => {
  const { queue, receive, ack, running } = measure();
  queue.add('a');
  const leased = receive();
  queue.advance(30);
  ack(leased);
  t.is(running.sum_ms, 30);
});

test('an ack that was refused is not measured', (t) => {
  const { queue, receive, settling, running } = measure();
  queue.add('a');
  settling(receive())([false]);
  t.is(countIn(running), 0);
});

/** The ways in which a message comes to a further delivery. */
const FURTHER_RUNS: Record<string, (queue: WorkflowJobs, leased: Leased) => unknown> = {
  'a nack': (queue, leased) => queue.nack([leased], { delay_ms: 0 }),
  'a sleep': (queue, leased) => queue.sleep(leased, 10),
  'a continuation as new': (queue, leased) => queue.continueAsNew(leased),
};

for (const [name, endRun] of Object.entries(FURTHER_RUNS)) {
  /** The first run has taken 100 ms, and has ended 100 ms ago. */
  const afterFirstRun = (): WorkflowJobs => {
    const queue = new WorkflowJobs();
    const leased = queue.begin();
    queue.advance(100);
    endRun(queue, leased);
    queue.advance(100);
    return queue;
  };

  test(`the run after ${name} counts no wait, and its own duration`, (t) => {
    const { queue, receive, ack, waiting, running } = measure(afterFirstRun());
    const leased = receive();
    queue.advance(30);
    ack(leased);
    t.is(countIn(waiting), 0);
    t.is(running.sum_ms, 30);
  });

  test(`a new master does not measure the run after ${name}, whose start it has not seen`, (t) => {
    const queue = afterFirstRun();
    const leased = queue.receive();
    const { ack, running } = measure(queue);
    ack(leased);
    t.is(countIn(running), 0);
  });
}

test('a workflow that has a signal before its first run counts its wait', (t) => {
  const { queue, receive, waiting } = measure();
  queue.signal(queue.add('a'));
  queue.advance(30);
  receive();
  t.is(waiting.sum_ms, 30);
});

test('after many retries, a master keeps the starts of only those that are in flight', (t) => {
  const { queue, receive, ack, running } = measure();
  queue.send(new Array<string>(100).fill('a'));
  queue.nack(receive(), { delay_ms: 0 });
  const [long, expired, ...others] = receive() as [Leased, Leased, ...Leased[]];
  queue.ack(others);
  queue.extend([long], 2 * LEASE_MS);
  queue.tick(LEASE_MS);
  queue.update({}, [{ group_id: 1, paused: true }]);
  receive();
  ack([expired]);
  t.is(countIn(running), 0);
  ack([long]);
  t.is(running.sum_ms, LEASE_MS);
});
