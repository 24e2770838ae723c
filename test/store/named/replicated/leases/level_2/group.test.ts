/** The backlog of feature level 2. Old logs are replayed with it, so none of these effects may change. */
import test from 'ava';
import type { QueueSettings } from '../../../../../../src/ts/protocol/messages.js';
import { STEP_MESSAGES_MAX, UNSETTLED_MAX } from '../../../../../../src/ts/store/queue/limits.js';
import { StepBudget } from '../../../../../../src/ts/store/queue/step_budget.js';
import { SectionWriter } from '../../../../../../src/ts/store/shared/sections.js';
import { like } from '../../../../../support/like.js';
import { bodies, keyed, LEASE_MS, level2Replica, START_MS } from '../fixture.js';
import { Jobs } from '../jobs.js';
import { SingleJobs } from '../single_jobs.js';

function start(settings: Partial<QueueSettings> = {}): SingleJobs {
  return new SingleJobs(settings, undefined, level2Replica());
}

/** The message "redriven" has died and been redriven, after `earlier` were sent. */
function withRedriven(...earlier: string[]) {
  const queue = start();
  const id = queue.add('redriven');
  queue.nack(queue.receive(), { dead: true });
  for (const body of earlier) queue.add(body);
  queue.redrive();
  return { queue, id };
}

/** Sends the messages "0" to "3", each at that time after the start. */
function withFourTimes(): SingleJobs {
  const queue = start();
  for (const body of '0123') {
    queue.add(body);
    queue.advance(1);
  }
  return queue;
}

/** Whether the group's tables have exactly the messages that it has not settled. */
function isBalanced(queue: SingleJobs): boolean {
  const group = queue.group();
  return group.accountedFor().count === group.ledger.entered.count;
}

test('a new group gets the stored messages unless it starts at the latest', (t) => {
  const queue = start();
  queue.add('old');
  queue.update({}, [{ group_id: 1 }, { group_id: 2 }, { group_id: 3, starts_at_latest: true }]);
  queue.add('new');
  t.deepEqual(queue.drain(2), ['old', 'new']);
  t.deepEqual(queue.drain(3), ['new']);
});

test('a message in flight is not history after the deletion of its group', (t) => {
  const queue = start();
  const id = queue.add('a');
  queue.receive();
  queue.update({}, []);
  like(t, queue.status(id), { state: 'ready' });
});

test('the first message of the backlog is ready', (t) => {
  const queue = start();
  const [, id] = queue.send(['a', 'b']).ids;
  queue.receive({ max: 1 });
  like(t, queue.status(id), { state: 'ready', waiting_for: 'worker' });
});

test('a listing of the unsettled messages begins with that of its position', (t) => {
  const queue = start();
  queue.send(['a', 'b', 'c']);
  queue.receive();
  t.deepEqual(
    Array.from(queue.group().unsettledFrom(2), ({ id }) => id),
    [2, 3],
  );
});

test('the released messages of a key go out together again', (t) => {
  const queue = start();
  queue.send(keyed('a1', 'a2'));
  queue.release(queue.receive({ per_key: 2 }));
  t.deepEqual(bodies(queue.receive({ per_key: 2 })), ['a1', 'a2']);
});

test('a restored replica knows how many leases of a message have expired', (t) => {
  const queue = new Jobs({}, undefined, level2Replica());
  queue.add('a');
  for (const _expiry of [1, 2]) {
    queue.receive();
    queue.tick(LEASE_MS);
  }
  like(t, queue.receive(), [{ isolate: true }]);
});

test('one lease passes at most STEP_MESSAGES_MAX messages of a blocked key', (t) => {
  const queue = start();
  queue.apply('send', { messages: new Array(STEP_MESSAGES_MAX).fill({ record: Buffer.from('a'), key_hash: 1 }) });
  queue.add('b');
  t.deepEqual(bodies(queue.receive()), ['a']);
  t.deepEqual(bodies(queue.receive()), ['b']);
});

test('a lease does not search an empty backlog', (t) => {
  const queue = start();
  const { messages } = queue.partition;
  const firstFrom = messages.firstFrom.bind(messages);
  let searches = 0;
  messages.firstFrom = (position) => {
    searches += 1;
    return firstFrom(position);
  };
  queue.receive();
  t.is(searches, 0);
});

for (const [count, available] of [
  [UNSETTLED_MAX - 1, 1],
  [UNSETTLED_MAX, 0],
] as const) {
  test(`with ${count} unsettled messages, ${available} of the backlog is available`, (t) => {
    const queue = start();
    queue.add('a');
    const group = queue.group();
    // Leasing this many would take seconds.
    Object.defineProperty(group.unsettled, 'count', { value: count });
    group.ledger.entered.count += count;
    t.is(group.available(true), available);
  });
}

test('a redriven message is delivered once, between the messages before and after its redrive', (t) => {
  const { queue } = withRedriven('before');
  queue.add('after');
  t.deepEqual(queue.drain(), ['before', 'redriven', 'after']);
});

test('a redriven message is delivered although no other one waits', (t) => {
  t.deepEqual(withRedriven().queue.drain(), ['redriven']);
});

test('a cancel removes a redriven message', (t) => {
  const { queue, id } = withRedriven();
  queue.apply('cancel', id);
  queue.add('other');
  t.deepEqual(queue.drain(), ['other']);
});

test('a message that was both redriven and replayed is in flight once', (t) => {
  const { queue } = withRedriven();
  queue.replay();
  t.deepEqual(bodies(queue.receive()), ['redriven']);
  like(t, queue.counts(), { ready: 0, in_flight: 1 });
});

test('a purge discards the redriven messages and those in flight', (t) => {
  const { queue } = withRedriven('running');
  const leased = queue.receive({ max: 1 });
  t.is(queue.apply('purge', {}), 2);
  t.deepEqual(queue.ack(leased), [false]);
  queue.add('later');
  t.deepEqual(queue.drain(), ['later']);
});

test('a replay ends the leases from its time on, and no earlier ones', (t) => {
  const queue = withFourTimes();
  const leased = queue.receive();
  t.is(queue.apply('replay', { since_ms: START_MS + 2 }), 2);
  t.deepEqual(queue.ack(leased), [true, true, false, false]);
  t.deepEqual(queue.drain(), ['2', '3']);
});

test('a replay from a time that the group has not reached skips nothing', (t) => {
  const queue = withFourTimes();
  t.is(queue.apply('replay', { since_ms: START_MS + 2 }), 0);
  t.deepEqual(queue.drain(), ['0', '1', '2', '3']);
});

for (const [place, leased] of [
  ['in the backlog', 0],
  ['in flight', 4],
] as const) {
  /** Returns the number of expired messages, and the queue. */
  const expire = (through_ms: number, steps: number) => {
    const queue = withFourTimes();
    queue.receive({ max: leased });
    return { count: queue.group().applyRetention(through_ms, new StepBudget(steps)), queue };
  };

  test(`the messages ${place} expire up to and including a time`, (t) => {
    const { count, queue } = expire(START_MS + 1, 100);
    t.is(count, 2);
    like(t, queue.counts(), { expired: 2 });
    t.true(isBalanced(queue));
  });

  test(`only as many messages ${place} expire as there are steps`, (t) => {
    t.is(expire(START_MS + 9, 3).count, 3);
  });

  test(`all messages ${place} can expire`, (t) => {
    t.is(expire(START_MS + 9, 100).count, 4);
  });
}

test('a group encodes the same bytes however little space its writer has left', (t) => {
  const group = start().group();
  // After a restore, the lease numbers take the most space.
  group.leases.skipThrough(5);
  const encode = (capacity: number): Buffer => {
    const writer = new SectionWriter(capacity);
    group.encode(writer);
    return Buffer.concat(writer.parts());
  };
  const expected = encode(1_000);
  t.true(Array.from(expected, (_, capacity) => encode(capacity)).every((bytes) => bytes.equals(expected)));
});
