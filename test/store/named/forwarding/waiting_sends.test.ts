/** The replicated state of waiting sends. Every command is also applied to a replica that has restored a snapshot. */
import test from 'ava';
import type { ForwardedMessage } from '../../../../src/ts/protocol/messages.js';
import { ACK_SENDS_MAX, WAITING_SEND_LIMITS } from '../../../../src/ts/protocol/queues/limits.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { like } from '../../../support/like.js';
import { keyed, LEASE_MS, level3Replica, TestQueue } from '../replicated/leases/fixture.js';
import { ackWith, forwarded, waitingBodies } from './fixture.js';

const many = (count: number, queue_uid: number): ForwardedMessage[] =>
  Array.from({ length: count }, () => forwarded('x', queue_uid));

/** Acknowledges new messages, one for each list of sends. */
function ackNew(queue: TestQueue, sends: readonly ForwardedMessage[][]) {
  queue.send(sends.map(() => 'm'));
  return ackWith(queue, queue.receive(), sends);
}

test('the messages of an ack wait once, however often the ack is repeated', (t) => {
  const queue = new TestQueue();
  queue.send(['a', 'b']);
  const leased = queue.receive();
  for (const _attempt of [1, 2]) {
    t.deepEqual(ackWith(queue, leased, [[forwarded('a1'), forwarded('a2')], []]), {
      applied: [true, true],
      refused: [],
    });
  }
  t.deepEqual(waitingBodies(queue), ['a1', 'a2']);
  like(t, queue.counts(), { acknowledged: 2, in_flight: 0 });
});

test('an ack sends nothing once its message was leased again, rejected, cancelled or purged', (t) => {
  const queue = new TestQueue();
  const endings = {
    'leased again': () => [queue.tick(LEASE_MS), queue.receive()],
    rejected: (leased: Parameters<TestQueue['nack']>[0]) => queue.nack(leased, { dead: true }),
    cancelled: ([leased]: Parameters<TestQueue['nack']>[0]) => queue.apply('cancel', leased?.id ?? 0),
    purged: () => queue.apply('purge', {}),
  };
  for (const [name, end] of Object.entries(endings)) {
    queue.send([name]);
    const leased = queue.receive();
    end(leased);
    t.deepEqual(ackWith(queue, leased, [[forwarded(name)]]), { applied: [false], refused: [] }, name);
  }
  t.deepEqual(waitingBodies(queue), []);
});

test('at the limit of one target, its acks are refused whole and keep their leases, and other acks apply', (t) => {
  const queue = new TestQueue();
  const acks = WAITING_SEND_LIMITS.per_target_queue.messages_max / ACK_SENDS_MAX;
  ackNew(queue, [...Array.from({ length: acks - 1 }, () => many(ACK_SENDS_MAX, 7)), many(ACK_SENDS_MAX - 1, 7)]);
  queue.send(keyed('a1', 'a2', 'b1', 'c1', 'd1'));
  const leased = queue.receive({ per_key: 2 }).toSorted((one, other) => one.id - other.id);
  const sends = [[forwarded('a1', 8), ...many(2, 7)], [forwarded('a2', 8)], [forwarded('b1', 8)], [], many(1, 7)];
  t.deepEqual(ackWith(queue, leased, sends), { applied: [false, false, true, true, true], refused: [0, 1] });
  t.deepEqual(waitingBodies(queue, 8), ['b1'], 'the second message of a key does not overtake the first');
  t.is(queue.counts()?.in_flight, 2);
  t.is(queue.apply('drop_sends', { all: true, queue: 'queue7' }), acks * ACK_SENDS_MAX);
  t.deepEqual(ackWith(queue, leased, sends).applied, [true, true, true, true, true]);
  t.deepEqual(waitingBodies(queue, 8), ['b1', 'a1', 'a2']);
});

test('the size of the sends to one target, their total number and the number of targets are limited', (t) => {
  const { per_target_queue, in_all, target_partitions_max } = WAITING_SEND_LIMITS;
  const large = forwarded('x'.repeat(2 ** 20));
  const cases = [
    { count: per_target_queue.bytes_max / 2 ** 20, sendsOf: () => [large] },
    { count: in_all.messages_max / ACK_SENDS_MAX, sendsOf: (at: number) => many(ACK_SENDS_MAX, 1 + (at % 20)) },
    { count: target_partitions_max / 2, sendsOf: (at: number) => [0, 1].map((each) => forwarded('x', 1 + at, each)) },
  ];
  for (const { count, sendsOf } of cases) {
    const queue = new TestQueue();
    queue.replica.twin = null;
    const fitting = Array.from({ length: count }, (_, at) => sendsOf(at));
    t.deepEqual(ackNew(queue, fitting).refused, []);
    t.deepEqual(ackNew(queue, [sendsOf(count)]).refused, [0]);
  }
});

test('an ack whose messages the master has left out is not applied, but repeats an earlier success', (t) => {
  const queue = new TestQueue();
  queue.send(['a', 'b']);
  const leased = queue.receive();
  ackWith(queue, leased.slice(0, 1), [[forwarded('a')]]);
  t.deepEqual(ackWith(queue, leased, [[], []], [0, 1]), { applied: [true, false], refused: [1] });
});

test('sends are carried forward, are removed for one target at a time, and then free their state and their log', (t) => {
  const queue = new TestQueue({ history_ms: 0 });
  ackNew(queue, [[forwarded('a', 7), forwarded('b', 7, 1), forwarded('c', 7), forwarded('d', 8)]]);
  queue.tick(1);
  const { state_bytes } = queue.partition;
  const waiting_sends = waitingSendsOf(queue.partition);
  queue.carry();
  t.is(queue.state.firstNeeded(), queue.replica.log.length);
  const [a = 0, c = 0] = Array.from(
    waiting_sends.to({ queue_uid: 7, partition: 0 })?.refs.from(0) ?? [],
    ({ id }) => id,
  );
  t.is(queue.apply('forwarded', { target: { queue_uid: 7, partition: 0 }, through: c - 1 }), 1);
  t.deepEqual([waiting_sends.has(a), waiting_sends.has(c)], [false, true]);
  t.deepEqual(waitingBodies(queue), ['c', 'b', 'd']);
  t.is(queue.apply('drop_sends', { numbers: [a, c], queue: 'queue8' }), 0);
  t.is(queue.apply('drop_sends', { numbers: [a, c] }), 1);
  t.is(queue.apply('drop_sends', { all: true }), 2);
  t.is(queue.state.firstNeeded(), Number.POSITIVE_INFINITY);
  t.true(queue.partition.state_bytes < state_bytes);
  t.deepEqual(waiting_sends.accountedFor(), waiting_sends.added);
});

test('a late copy of a drop spares the sends that came after it', (t) => {
  const queue = new TestQueue();
  const drop = { all: true, change: { key: new Uint8Array(16), time_ms: 1 } };
  ackNew(queue, [[forwarded('early')]]);
  t.is(queue.apply('drop_sends', drop), 1);
  ackNew(queue, [[forwarded('late')]]);
  t.is(queue.apply('drop_sends', drop), 1);
  t.deepEqual(waitingBodies(queue), ['late']);
});

test('an ack with sends waits for the refused ack of an earlier message of its key, also across an extension', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2', 'a3', 'b1'));
  const leased = queue.receive({ per_key: 3 });
  const ack = (at: number, refused: number[] = []) =>
    ackWith(queue, leased.slice(at, at + 1), [[forwarded(leased[at]?.body ?? '')]], refused).applied[0];
  t.false(ack(0, [0]));
  queue.extend(leased, 2 * LEASE_MS);
  t.deepEqual([ack(2), ack(1), ack(3)], [false, false, true]);
  t.deepEqual([ack(0), ack(2), ack(1), ack(2)], [true, false, true, true]);
  t.deepEqual(waitingBodies(queue), ['b1', 'a1', 'a2', 'a3']);
});

test('a late ack with sends waits for a refused ack too, although its own lease has expired', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2'));
  const leased = queue.receive({ per_key: 2 });
  const ack = (at: number, refused: number[] = []) =>
    ackWith(queue, leased.slice(at, at + 1), [[forwarded(leased[at]?.body ?? '')]], refused).applied[0];
  queue.extend(leased.slice(0, 1), 3 * LEASE_MS);
  queue.advance(2 * LEASE_MS);
  queue.tick();
  t.deepEqual([ack(0, [0]), ack(1), ack(0), ack(1)], [false, false, true, true]);
  t.deepEqual(waitingBodies(queue), ['a1', 'a2']);
});

test('a refused ack holds up nothing after its lease has ended, or at feature level 3', (t) => {
  for (const queue of [new TestQueue(), new TestQueue({}, undefined, level3Replica())]) {
    queue.send(keyed('a1', 'a2'));
    let leased = queue.receive({ per_key: 2 });
    ackWith(queue, leased.slice(0, 1), [[forwarded('a1')]], [0]);
    if (queue.replica.level > 3) {
      queue.release(leased);
      leased = queue.receive({ per_key: 2 });
    }
    t.deepEqual(ackWith(queue, leased.slice(1), [[forwarded('a2')]]).applied, [true]);
  }
});

test('at the limit of targets, an ack may still send to one of them', (t) => {
  const queue = new TestQueue();
  queue.replica.twin = null;
  const length = WAITING_SEND_LIMITS.target_partitions_max / 2;
  const sends = Array.from({ length }, (_, at) => [0, 1].map((partition) => forwarded('x', 1 + at, partition)));
  ackNew(queue, sends);
  t.deepEqual(ackNew(queue, [[forwarded('known', 1, 0)], [forwarded('new', 1, 2)]]).refused, [1]);
});
