/** Sends at the edges of their limits, their repetitions, and their replacements. */
import test from 'ava';
import { DedupMode } from '../../../../../src/ts/common/queue_api/message_fields.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { freedBy } from '../../../../../src/ts/store/features/dedup/state/replacements.js';
import { TwoCutMachine } from '../../../../../src/ts/store/host/backup/two_cuts.js';
import { digestOf } from '../../../../../src/ts/store/queue/digests.js';
import { DEDUP_IDS_MAX, SEND_STATE_BYTES_MAX, STATE_BYTES_MAX } from '../../../../../src/ts/store/queue/limits.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../../../src/ts/store/shared/producer_sequences.js';
import { like } from '../../../../support/like.js';
import { COMMAND_OFFSET, type Message, refusalOf, TestQueue } from './fixture.js';
import { PENDING, replacing } from './jobs.js';
import { ONE_GROUP, SteppedQueue, upTo } from './stepped.js';

const FORWARDED = { source: 'other' };
const RETURNED = { source: 'dead letters', returned: { ids: [70], group_ids: [1] } };

test('a send forgets two expired dedup ids for each of its messages', (t) => {
  const queue = new SteppedQueue({ dedup_window_ms: 10 });
  queue.send(upTo(5).map((number) => ({ body: 'm', dedup_id: `${number}` })));
  queue.advance(10);
  queue.add('later');
  t.is(queue.partition.dedup.count, 3);
});

test('without a dedup window, two pending ids of one send are told apart', (t) => {
  const queue = new SteppedQueue({ dedup_window_ms: 0 });
  const messages = ['a', 'b', 'a'].map((body) => ({ ...PENDING, body, dedup_id: body }));
  t.deepEqual(queue.send(messages).duplicates, [false, false, true]);
});

test('a pending id does not enter the dedup window', (t) => {
  const queue = new SteppedQueue();
  queue.add('first', PENDING);
  queue.drain();
  t.deepEqual(queue.send([{ body: 'second', dedup_id: PENDING.dedup_id }]).duplicates, [false]);
});

test('a repeated send gets the same ids, although one of its messages was a duplicate', (t) => {
  const queue = new SteppedQueue();
  queue.add('original', { dedup_id: 'd' });
  const messages = [
    { body: 'a', sequence: 1 },
    { body: 'b', sequence: 2, dedup_id: 'd' },
  ];
  for (const _ of [1, 2]) t.deepEqual(queue.send(messages, { producer_id: 1n }).ids, [2, 1]);
});

test('a send with a gap in its sequence numbers takes only its own', (t) => {
  const queue = new SteppedQueue();
  const send = (...sequences: number[]) =>
    queue.send(
      sequences.map((sequence) => ({ body: 'm', sequence })),
      { producer_id: 1n },
    );
  send(1, 3);
  t.deepEqual(send(2, 3).duplicates, [false, true]);
});

/** A quiet and a busy queue, after the busy one has had more producers than their Paxos group remembers. */
function afterEviction() {
  const quiet = new SteppedQueue();
  const busy = new TestQueue({}, undefined, quiet.replica, 2);
  quiet.state.sequences = new GroupSequences({ ...SEQUENCE_LIMITS, producers_max: 3 });
  const send = (queue: TestQueue, producer_id: bigint, age_ms = 0) =>
    queue.send([{ body: 'm', sequence: 1 }], { producer_id, attempt: { age_ms } });
  send(quiet, 1n);
  for (const producer_id of [2n, 3n, 4n]) send(busy, producer_id);
  return { repeatQuiet: () => send(quiet, 1n, 1), repeatBusy: () => send(busy, 2n, 1) };
}

test("a busy queue does not evict another queue's producer", (t) => {
  t.deepEqual(afterEviction().repeatQuiet().duplicates, [true]);
});

test('the repeated send of an evicted producer is refused instead of stored twice', (t) => {
  t.is(refusalOf(afterEviction().repeatBusy), 'sequence_settled');
});

test('a send of level 2 leaves the producers in the encoding that begins with their number', (t) => {
  const queue = new SteppedQueue({}, ONE_GROUP, 2);
  queue.send([{ body: 'm', sequence: 1 }], { producer_id: 1n });
  t.is(Buffer.from(queue.state.sequences.encode()).readUInt32LE(0), 1);
});

test('a repeated return from a dead-letter queue is stored once', (t) => {
  const queue = new SteppedQueue();
  for (const _ of [1, 2]) queue.send([{ body: 'a', sequence: 1 }], RETURNED);
  t.is(queue.counts()?.ready, 1);
});

test('a return from a dead-letter queue may exceed max_bytes', (t) => {
  const queue = new SteppedQueue({ max_bytes: 4 });
  queue.add('full');
  queue.send([{ body: 'a', sequence: 1 }], RETURNED);
  t.deepEqual(queue.drain(), ['full', 'a']);
});

test('a forwarded message waits for room unless it could never fit', (t) => {
  const queue = new SteppedQueue({ max_bytes: 4 });
  queue.add('a');
  const forward = (body: string) => refusalOf(() => queue.send([{ body, sequence: 1 }], FORWARDED));
  t.is(forward('1234'), 'queue_full');
  t.is(forward('12345'), null);
});

for (const [kind, fields, limit] of [
  ['a send', {}, SEND_STATE_BYTES_MAX],
  ['a forwarded message', FORWARDED, STATE_BYTES_MAX],
] as const) {
  test(`${kind} is refused from exactly its limit on the state`, (t) => {
    const queue = new SteppedQueue();
    const sendAt = (state_bytes: number) => {
      queue.state.state_bytes = state_bytes;
      return refusalOf(() => queue.send([{ body: 'a', sequence: 1 }], fields));
    };
    t.is(sendAt(limit), 'store_full');
    t.is(sendAt(limit - 1), null);
  });
}

function refusalWithDedupIds(count: number, message: Message, level = 6): string | null {
  const queue = new SteppedQueue({}, undefined, level);
  queue.add('earlier', { dedup_id: 'earlier' });
  Object.defineProperty(queue.partition.dedup, 'count', { value: count });
  return refusalOf(() => queue.send([message]));
}

test('from level 7 on, dedup ids count only as state', (t) => {
  const message = { body: 'a', dedup_id: 'd' };
  t.is(refusalWithDedupIds(DEDUP_IDS_MAX, message, 6), 'dedup_table_full');
  t.is(refusalWithDedupIds(20 * DEDUP_IDS_MAX, message, 7), null);
});

test('at level 6, sends stop at 448 MiB with 128 bytes for each dedup id, as in release 0.6.0', (t) => {
  const [plain, queue] = [new SteppedQueue({}, undefined, 6), new SteppedQueue({}, undefined, 6)];
  for (const dedup_id of ['a', 'b', 'c']) {
    plain.add('m');
    queue.add('m', { dedup_id });
  }
  queue.state.state_bytes += 448 * 2 ** 20 - plain.state.state_bytes - 3 * 128;
  const send = () => refusalOf(() => queue.send(['m']));
  t.is(send(), 'store_full');
  queue.state.state_bytes -= 1;
  t.deepEqual([send(), send()], [null, 'store_full']);
  queue.replica.level = 7;
  t.is(send(), null);
});

test('a partition takes the last dedup id that it has room for', (t) => {
  t.is(refusalWithDedupIds(DEDUP_IDS_MAX - 1, { body: 'a', dedup_id: 'd' }), null);
});

test('a partition that a restore has given too many dedup ids takes a message without one', (t) => {
  t.is(refusalWithDedupIds(DEDUP_IDS_MAX + 1, { body: 'a' }), null);
});

/** The bodies in the table of a restore that repeats only the sends among the commands of `later`. */
function restoredBodies(queue: SteppedQueue, later: () => void): string[] {
  const { log } = queue.replica;
  const machine = new TwoCutMachine(1, log.length);
  later();
  for (const [at, bytes] of log.entries()) machine.apply(0, at + 1, [{ bytes, offset: COMMAND_OFFSET }]);
  const { messages } = machine.features(0).partitions.get(queue.target.queue_uid, queue.target.queue_id);
  return Array.from(messages.from(0), (ref) => queue.replica.read(ref));
}

test('a restore repeats a later send behind the messages that were due by then', (t) => {
  const queue = new SteppedQueue();
  queue.add('due', { delay_ms: 10 });
  queue.advance(10);
  t.deepEqual(
    restoredBodies(queue, () => queue.add('later')),
    ['due', 'later'],
  );
});

test('a restore repeats a later send without its duplicates', (t) => {
  const queue = new SteppedQueue();
  queue.add('first', { dedup_id: 'd' });
  t.deepEqual(
    restoredBodies(queue, () => queue.send([{ body: 'again', dedup_id: 'd' }, 'new'])),
    ['first', 'new'],
  );
});

test('a restore repeats a later return from a dead-letter queue', (t) => {
  const queue = new SteppedQueue();
  t.deepEqual(
    restoredBodies(queue, () => queue.send([{ body: 'a', sequence: 1 }], RETURNED)),
    ['a'],
  );
});

test('a purged message is not replaced', (t) => {
  const queue = new SteppedQueue();
  const id = queue.add('first', replacing());
  queue.apply('purge', {});
  queue.add('second', replacing());
  t.deepEqual(queue.outcomes(id), ['purged']);
});

test('with max_delay_ms 0, a message is ready at once, and a later one does not replace it', (t) => {
  const queue = new SteppedQueue();
  const fields = replacing({ delay_ms: 1_000, max_delay_ms: 0 });
  queue.add('first', fields);
  t.is(queue.counts()?.ready, 1);
  queue.advance(1);
  queue.add('second', fields);
  t.deepEqual(queue.drain(), ['first', 'second']);
});

test('at level 4, a replaced message can be cancelled while its replacement waits', (t) => {
  const queue = new SteppedQueue({}, ONE_GROUP, 4);
  const id = queue.add('first', replacing());
  queue.add('second', replacing());
  t.is(queue.apply('cancel', id), 1);
});

function sent(body: string, dedup_id = 'd', dedup_mode: number = DedupMode.replace) {
  return complete('SentMessage', { record: Buffer.from(body), dedup_digest: digestOf(dedup_id), dedup_mode });
}

for (const [name, messages, originals, freed] of [
  ['a replacement frees the waiting message', [sent('x')], [], { count: 1, bytes: 4 }],
  ['a second replacement in one send frees the first', [sent('x'), sent('yy')], [], { count: 2, bytes: 5 }],
  ['the first message of a series frees nothing', [sent('x', 'other')], [], { count: 0, bytes: 0 }],
  ['a message of another mode frees nothing', [sent('x', 'd', DedupMode.window)], [], { count: 0, bytes: 0 }],
  ['a repeated replacement frees nothing', [sent('x')], [1], { count: 0, bytes: 0 }],
] as const) {
  test(name, (t) => {
    const queue = new SteppedQueue();
    queue.add('1234', replacing());
    t.deepEqual(freedBy(queue.partition, messages, originals, queue.wall_ms), freed);
  });
}

for (const [lead_bytes, refusal] of [
  [3, 'queue_full'],
  [4, undefined],
] as const) {
  test(`a replacement of 4 bytes respects max_bytes if a group that is ${lead_bytes} bytes ahead has aborted the original`, (t) => {
    const queue = new SteppedQueue({ max_bytes: 10 }, [{ group_id: 1 }, { group_id: 2 }]);
    // Group 1 skips the first message, and group 2 the second.
    if (lead_bytes < 4) queue.abort(queue.add('x'.repeat(4 - lead_bytes)), 1);
    queue.abort(queue.add('1234', replacing()), 2);
    queue.add('123456');
    const replace = () => queue.add('5678', replacing());
    if (refusal === undefined) replace();
    else like(t, t.throws(replace), { reason: refusal });
    t.is(queue.partition.unconsumed_bytes, 10);
  });
}
