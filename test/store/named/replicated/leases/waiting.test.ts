/** Messages that wait inside a worker: for their handlers, or for room for the sends of their acks. */
import test from 'ava';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { like } from '../../../../support/like.js';
import { bodies, LEASE_MS, type Leased, level4Replica } from './fixture.js';
import { Jobs } from './jobs.js';

const UNSTARTED = { action: SettleAction.RELEASE, unstarted: true };

/** Returns a queue with one message, and that message's first lease, which has expired. */
function withExpiredLease(settings: object = {}) {
  const queue = new Jobs(settings);
  queue.add('a');
  const expired = queue.receive();
  queue.tick(LEASE_MS);
  return { queue, expired };
}

function refuseAck(queue: Jobs, [first]: readonly Leased[]): void {
  const settlement = { action: SettleAction.ACK, ids: [first?.id ?? 0], leases: [first?.lease ?? 0] };
  queue.apply('ack_with_sends', { settlement, send_counts: [0], refused: [0] });
}

test('the release of an unstarted message gives back the attempt of its expiry once', (t) => {
  const { queue, expired } = withExpiredLease();
  for (const _ of [1, 2]) t.deepEqual(queue.settle(expired, UNSTARTED), [true]);
  like(t, queue.receive(), [{ attempt: 1 }]);
});

test('a release of a message that may have started gives back no attempt after its expiry', (t) => {
  const { queue, expired } = withExpiredLease();
  t.deepEqual(queue.release(expired), [false]);
  like(t, queue.receive(), [{ attempt: 2 }]);
});

test('an unstarted message gets its attempt back once, although another worker holds it', (t) => {
  const { queue, expired } = withExpiredLease();
  const other = queue.receive();
  for (const _ of [1, 2]) t.deepEqual(queue.settle(expired, UNSTARTED), [true]);
  t.deepEqual(queue.nack(other, { delay_ms: 0 }), [true]);
  like(t, queue.receive(), [{ attempt: 2 }]);
});

test('a message that two workers have not started is not isolated, and has all its attempts', (t) => {
  const { queue, expired } = withExpiredLease();
  const other = queue.receive();
  queue.tick(LEASE_MS);
  for (const leased of [expired, other]) queue.settle(leased, UNSTARTED);
  like(t, queue.receive(), [{ attempt: 1, isolate: false }]);
});

test('an unstarted message stays a dead letter if its only attempt has expired, until a redrive', (t) => {
  const { queue, expired } = withExpiredLease({ max_attempts: 1 });
  t.deepEqual(queue.settle(expired, UNSTARTED), [false]);
  like(t, queue.counts(), { dead: 1 });
  queue.redrive();
  like(t, queue.receive(), [{ attempt: 1 }]);
});

test('the last attempt of another worker stays the last', (t) => {
  const { queue, expired } = withExpiredLease({ max_attempts: 2 });
  const other = queue.receive();
  t.deepEqual(queue.settle(expired, UNSTARTED), [false]);
  queue.nack(other);
  like(t, queue.counts(), { dead: 1 });
});

test('a message that was taken back behind its key gets no second attempt back', (t) => {
  const queue = new Jobs();
  for (const body of ['a', 'b']) queue.add(body, { key: 'k' });
  const expired = queue.receive({ per_key: 2 });
  queue.tick(LEASE_MS);
  queue.receive({ per_key: 2 });
  t.deepEqual(queue.settle(expired, UNSTARTED), [true, false]);
});

test('an attempt is not given back after a redrive has reset the attempts', (t) => {
  const { queue, expired } = withExpiredLease();
  queue.nack(queue.receive(), { dead: true });
  queue.redrive();
  queue.receive();
  t.deepEqual(queue.settle(expired, UNSTARTED), [false]);
});

for (const limit of ['concurrency', 'tenant_concurrency']) {
  /** Two messages of a key take both slots, and the ack of the first is refused twice. */
  const withRefusedAck = (replica?: Jobs['replica']) => {
    const queue = new Jobs({ [limit]: 2 }, undefined, replica);
    for (const body of ['a1', 'a2', 'b', 'c', 'd', 'e']) queue.add(body, { key: body.slice(0, 1), tenant: 't' });
    const held = queue.receive({ per_key: 2 });
    for (const _ of [1, 2]) refuseAck(queue, held);
    return { queue, held };
  };

  test(`a refused ack and the later messages of its key take no slot of ${limit}`, (t) => {
    t.deepEqual(bodies(withRefusedAck().queue.receive()), ['b', 'c']);
  });

  test(`below feature level 5, a refused ack keeps its slot of ${limit}`, (t) => {
    t.deepEqual(withRefusedAck(level4Replica()).queue.receive(), []);
  });

  for (const action of ['ack', 'release', 'extend'] as const) {
    test(`${limit} holds after a message whose ack was refused gets the action ${action}`, (t) => {
      const { queue, held } = withRefusedAck();
      queue[action](held);
      t.is(queue.receive().length, 2);
    });
  }

  test(`${limit} holds after a replay that leaves a refused ack in flight`, (t) => {
    const { queue, held } = withRefusedAck();
    queue.advance(1);
    const since_ms = queue.wall_ms;
    queue.add('replayed', { key: 'r', tenant: 't', priority: 9 });
    queue.ack(queue.receive({ max: 1 }));
    t.is(queue.apply('replay', { since_ms }), 1);
    queue.ack(held);
    t.is(queue.receive().length, 2);
  });
}
