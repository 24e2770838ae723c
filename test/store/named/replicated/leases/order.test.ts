/** Order per key across workers, retries and replies with several messages of one key. */
import test from 'ava';
import { bodies, keyed, LEASE_MS, level3Replica, Replica, TestQueue } from './fixture.js';

/** A queue in which one worker holds the three messages of key `a`. */
function leasedTogether(settings = {}) {
  const queue = new TestQueue(settings);
  queue.send(keyed('a1', 'a2', 'a3'));
  const leased = queue.receive({ per_key: 3, request_id: 'r' });
  return { queue, leased, first: leased.slice(0, 1), second: leased.slice(1, 2), third: leased.slice(2) };
}

function attempts(queue: TestQueue): string[] {
  return queue.receive({ per_key: 10 }).map(({ body, attempt }) => `${body}:${attempt}`);
}

test('leases one message of each key, and all messages without a key', (t) => {
  const queue = new TestQueue();
  queue.send([...keyed('a1', 'a2', 'b1', 'b2'), 'x', 'y']);
  const leased = queue.receive();
  t.deepEqual(bodies(leased), ['a1', 'b1', 'x', 'y']);
  t.deepEqual(queue.receive({ per_key: 10 }), []);
  queue.ack(leased.slice(1, 2));
  t.deepEqual(bodies(queue.receive()), ['b2']);
});

test('blocks a key while its first message waits out a backoff, and no other key', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2'));
  queue.nack(queue.receive(), { delay_ms: 500 });
  queue.send(keyed('a3', 'b1', 'b2'));
  t.deepEqual(queue.drain(), ['b1', 'b2']);
  queue.advance(500);
  t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
});

test('delivers an expired or released message before the later ones of its key', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'a2'));
  queue.receive();
  queue.advance(LEASE_MS);
  queue.release(queue.receive());
  t.deepEqual(queue.drain(), ['a1', 'a2']);
});

test('puts at most per_key messages of a key in one reply', (t) => {
  const queue = new TestQueue();
  queue.send(keyed('a1', 'b1', 'a2', 'a3', 'b2', 'a4', 'a5'));
  const leased = queue.receive({ per_key: 2 });
  t.deepEqual(bodies(leased), ['a1', 'a2', 'b1', 'b2']);
  queue.ack(leased.slice(0, 1));
  t.deepEqual(queue.receive({ per_key: 10 }), []);
  queue.ack(leased);
  t.deepEqual(bodies(queue.receive({ per_key: 2 })), ['a3', 'a4']);
});

test('withdraws the later messages of a key without an attempt when an earlier one is rejected', (t) => {
  const { queue, first, second, third } = leasedTogether();
  queue.ack(first);
  queue.nack(second, { delay_ms: 100 });
  t.deepEqual([queue.ack(third), queue.extend(third), queue.nack(third)], [[false], [false], [false]]);
  t.deepEqual(queue.receive({ request_id: 'r', per_key: 3 }), []);
  queue.advance(100);
  t.deepEqual(attempts(queue), ['a2:2', 'a3:1']);
});

test('counts an attempt only for the first message of a key when a whole reply expires', (t) => {
  const { queue } = leasedTogether();
  queue.advance(LEASE_MS);
  t.deepEqual(attempts(queue), ['a1:2', 'a2:1', 'a3:1']);
});

test('makes only the first message of an expired reply a dead letter, which releases the key', (t) => {
  const { queue } = leasedTogether({ max_attempts: 1 });
  queue.advance(LEASE_MS);
  t.deepEqual(attempts(queue), ['a2:1', 'a3:1']);
  t.deepEqual(bodies(queue.deadLetters()), ['a1']);
});

test('accepts the late acks of a key only in order', (t) => {
  const { queue, leased, second } = leasedTogether();
  queue.tick(LEASE_MS);
  t.deepEqual(queue.ack(second), [false]);
  t.deepEqual(queue.ack(leased), [true, true, true]);
  t.deepEqual(queue.receive(), []);
});

test('refuses the late acks of later messages once the first of their key is leased again', (t) => {
  const { queue, leased } = leasedTogether();
  queue.advance(LEASE_MS);
  const again = queue.receive();
  t.deepEqual(queue.ack(leased), [false, false, false]);
  queue.ack(again);
  t.deepEqual(queue.ack(leased), [false, false, false]);
  t.deepEqual(queue.drain(), ['a2', 'a3']);
});

test('releases all messages of a key in either order', (t) => {
  for (const is_reversed of [false, true]) {
    const { queue, leased } = leasedTogether();
    t.deepEqual(queue.release(is_reversed ? leased.toReversed() : leased), [true, true, true]);
    t.deepEqual(attempts(queue), ['a1:1', 'a2:1', 'a3:1']);
  }
});

test('keeps the earlier lease of a key when a later one is released, rejected or expires', (t) => {
  for (const ending of ['release', 'nack', 'expiry']) {
    const { queue, first, second } = leasedTogether({ backoff_min_ms: 0 });
    queue.extend(first, 2 * LEASE_MS);
    if (ending === 'release') queue.release(second);
    if (ending === 'nack') queue.nack(second);
    queue.advance(LEASE_MS);
    t.deepEqual(queue.receive(), [], ending);
    t.deepEqual(queue.ack(first), [true], ending);
    t.deepEqual(attempts(queue), [ending === 'nack' ? 'a2:2' : 'a2:1', 'a3:1'], ending);
  }
});

test('does not let a message in backoff follow an earlier one into a reply', (t) => {
  const { queue, first, second } = leasedTogether();
  queue.nack(second, { delay_ms: 100 });
  queue.release(first);
  t.deepEqual(attempts(queue), ['a1:1']);
});

test('orders a key by the time at which its messages become ready', (t) => {
  const queue = new TestQueue();
  queue.send([{ body: 'a1', key: 'a', delay_ms: 100 }, ...keyed('a2')]);
  const leased = queue.receive();
  t.deepEqual(bodies(leased), ['a2']);
  queue.advance(100);
  queue.send(keyed('a3'));
  t.deepEqual(queue.receive(), []);
  queue.ack(leased);
  t.deepEqual(queue.drain(), ['a1', 'a3']);
});

test('blocks a key in each group separately', (t) => {
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  queue.send(keyed('a1', 'a2'));
  queue.receive();
  t.deepEqual(queue.drain(2), ['a1', 'a2']);
  t.deepEqual(queue.drain(1), []);
});

/** The attempts of "a2" and "a3" after the lease of "a1" has outlasted theirs, and has then expired too. */
function attemptsBehindExtension(replica: Replica): number[] {
  const queue = new TestQueue({ lease_ms: 100 }, undefined, replica);
  queue.send(keyed('a1', 'a2', 'a3'));
  queue.extend(queue.receive({ per_key: 3 }).slice(0, 1), 200);
  queue.tick(100);
  queue.tick(100);
  return queue.receive({ per_key: 3 }).map(({ attempt }) => attempt);
}

test('a message loses no attempt if its lease expires while an earlier message of its key is in flight', (t) => {
  t.deepEqual(attemptsBehindExtension(new Replica()), [2, 1, 1]);
});

test('at feature level 3, such an expiry counts as an attempt, as it does in release 0.3.0', (t) => {
  t.deepEqual(attemptsBehindExtension(level3Replica()), [2, 2, 1]);
});
