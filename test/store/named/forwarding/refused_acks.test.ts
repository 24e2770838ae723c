/** When a replica refuses an ack that sends messages, and what it records about the refusal. */
import test from 'ava';
import { WAITING_SEND_LIMITS } from '../../../../src/ts/protocol/queues/limits.js';
import { SettleAction } from '../../../../src/ts/protocol/queues/methods.js';
import {
  needsRefusalMark,
  takesLimitedSlot,
} from '../../../../src/ts/store/features/forwarding/state/ack_with_sends.js';
import { WaitingSends } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { STATE_BYTES_MAX } from '../../../../src/ts/store/queue/limits.js';
import { SectionWriter } from '../../../../src/ts/store/shared/sections.js';
import { keyed, LEASE_MS, type Leased, level3Replica, TestQueue } from '../replicated/leases/fixture.js';
import { ackWith, forwarded } from './fixture.js';

const MIB = 2 ** 20;

/** A queue in which one receive has leased two messages of one key. */
function withTwoLeases(queue = new TestQueue()) {
  queue.send(keyed('a1', 'a2'));
  const [first, second] = queue.receive({ per_key: 2 });
  if (first === undefined || second === undefined) throw new Error('both messages must be leased');
  return { queue, first, second };
}

function refuse(queue: TestQueue, leased: Leased): void {
  ackWith(queue, [leased], [[]], [0]);
}

test('in a full Paxos group, only the acks without messages apply', (t) => {
  const queue = new TestQueue();
  queue.replica.twin = null;
  queue.send(['a', 'b']);
  const leased = queue.receive();
  queue.state.state_bytes = STATE_BYTES_MAX;
  t.deepEqual(ackWith(queue, leased, [[forwarded('a')], []]), { applied: [false, true], refused: [0] });
});

test('at feature level 3, an ack with sends still waits for a refused ack of its key in the same command', (t) => {
  const { queue, first, second } = withTwoLeases(new TestQueue({}, undefined, level3Replica()));
  t.deepEqual(ackWith(queue, [first, second], [[], [forwarded('a2')]], [0]).refused, [0, 1]);
});

test('a refusal is recorded once, for a current lease that a later message of its key could overtake', (t) => {
  const { queue, first, second } = withTwoLeases();
  t.true(needsRefusalMark(queue.group(), first));
  t.false(needsRefusalMark(queue.group(), second), 'no later message has a lease');
  t.false(needsRefusalMark(queue.group(), { ...first, lease: second.lease }), 'another lease');
  t.false(needsRefusalMark(queue.group(), { ...first, id: 99 }), 'an unknown message');
  refuse(queue, first);
  t.false(needsRefusalMark(queue.group(), first), 'already recorded');
});

test('the refusal of an ack whose lease has expired is not recorded', (t) => {
  const { queue, first } = withTwoLeases();
  queue.tick(LEASE_MS);
  t.false(needsRefusalMark(queue.group(), first));
});

test('an ack that a client has refused holds up later ones only if it names the current lease', (t) => {
  const appliesAfter = (lease_offset: number): boolean[] => {
    const { queue, first, second } = withTwoLeases();
    return queue.apply('ack_with_sends', {
      settlement: { action: SettleAction.ACK, ids: [second.id], leases: [second.lease] },
      send_counts: [1],
      sends: [forwarded('a2')],
      refused_by_client: [{ id: first.id, lease: first.lease + lease_offset }],
    }).applied;
  };
  t.deepEqual([appliesAfter(0), appliesAfter(100)], [[false], [true]]);
});

for (const limit of ['concurrency', 'tenant_concurrency']) {
  test(`a message takes a slot of ${limit} only while it is in flight and its ack has not been refused`, (t) => {
    const queue = new TestQueue({ [limit]: 5 });
    queue.send(['refused', 'failed', 'running'].map((body) => ({ body, tenant: 'acme' })));
    const leased = queue.receive();
    ackWith(queue, leased.slice(0, 1), [[]], [0]);
    queue.nack(leased.slice(1, 2));
    t.deepEqual(
      leased.map(({ id }) => takesLimitedSlot(queue.group(), queue.group().unsettled.get(id))),
      [false, false, true],
    );
  });
}

test('a refused ack frees no slot in a group without a limit', (t) => {
  const { queue, first } = withTwoLeases();
  refuse(queue, first);
  t.is(queue.group().unsettled.get(first.id)?.is_slot_freed, false);
});

/** Whether `count` messages for each of some queues fit where none waits yet, and whether one more byte does. */
function roomFor(queues: number, count: number, record_bytes: number, extra_queue_uid: number): boolean[] {
  const record = new Uint8Array(record_bytes);
  const messages = Array.from({ length: queues * count }, (_, at) => ({ ...forwarded('', 1 + (at % queues)), record }));
  const sends = new WaitingSends({ end_position: 1 });
  return [sends.hasRoom(messages), sends.hasRoom([...messages, forwarded('x', extra_queue_uid)])];
}

const { per_target_queue, in_all } = WAITING_SEND_LIMITS;

test('the sends to one queue may fill its limit of bytes exactly', (t) => {
  t.deepEqual(roomFor(1, per_target_queue.bytes_max / MIB, MIB, 1), [true, false]);
});

test('the sends to all queues may fill their limit of bytes exactly', (t) => {
  t.deepEqual(roomFor(16, in_all.bytes_max / MIB / 16, MIB, 99), [true, false]);
});

test('the sends to all queues may reach their maximum number exactly', (t) => {
  const sends = new WaitingSends({ end_position: 1 });
  sends.added.count = in_all.messages_max - 1;
  t.true(sends.hasRoom([forwarded('a')]));
  t.false(sends.hasRoom([forwarded('a'), forwarded('b')]));
});

test('the encoding of waiting sends reserves its own space', (t) => {
  const writer = new SectionWriter(0);
  new WaitingSends({ end_position: 1 }).encode(writer);
  t.deepEqual(Buffer.concat(writer.parts()), Buffer.alloc(8));
});
