import test from 'ava';
import { CommandKind, decodeCommand } from '../../../../src/ts/store/host/state/command.js';
import { encodeBury, encodeDrop, REASON_BYTES_MAX } from '../../../../src/ts/store/numbered/dead_letters/command.js';
import { GroupDeadLetters } from '../../../../src/ts/store/numbered/dead_letters/state.js';
import { like } from '../../../support/like.js';

function buried(cursor: number, changes = {}) {
  const item = Buffer.from(`item ${cursor}`);
  return { queue_id: 3, cursor, consumer_group: 64, pub_id: 2, attempts: 5, reason: 'wéiß nicht', item, ...changes };
}

test('BURY and DROP round-trip, and truncated or padded commands are rejected', (t) => {
  const letters = [buried(1), buried(2 ** 52, { reason: '', item: Buffer.alloc(0) })];
  const bury = Buffer.concat(encodeBury(1_700_000_000_123, letters));
  t.deepEqual(decodeCommand(bury), { kind: CommandKind.bury, time_ms: 1_700_000_000_123, letters });
  const drop = Buffer.concat(encodeDrop([1, 2 ** 50]));
  t.deepEqual(decodeCommand(drop), { kind: CommandKind.drop, letter_ids: [1, 2 ** 50] });
  for (const bytes of [bury, drop]) {
    for (let length = 0; length < bytes.length; length += 1) {
      t.throws(() => decodeCommand(bytes.subarray(0, length)), { name: 'AssertionError' });
    }
    t.throws(() => decodeCommand(Buffer.concat([bytes, Buffer.alloc(1)])), { name: 'AssertionError' });
  }
});

test('truncates a long reason at a character boundary', (t) => {
  const command = decodeCommand(Buffer.concat(encodeBury(1, [buried(1, { reason: `x${'é'.repeat(1_000)}` })])));
  if (command.kind !== CommandKind.bury) return t.fail('not a BURY');
  const [{ reason } = { reason: '' }] = command.letters;
  t.is(reason, `x${'é'.repeat((REASON_BYTES_MAX - 2) / 2)}`);
});

test('stores an item once per consumer group until it is dropped', (t) => {
  const state = new GroupDeadLetters();
  t.is(state.bury(buried(1), 10), 1);
  t.is(state.bury(buried(1, { consumer_group: 1 }), 20), 2);
  t.is(state.bury(buried(1, { reason: 'again' }), 30), 1);
  like(t, state.get(1), { reason: 'wéiß nicht', time_ms: 10 });
  t.is(state.count, 2);
  t.true(state.drop(1));
  t.false(state.drop(1));
  t.is(state.bury(buried(1), 40), 3);
  state.drop(2);
  state.drop(3);
  t.is(state.bytes, 0);
});

test('a snapshot preserves the dead letters and never reuses a number', (t) => {
  const state = new GroupDeadLetters();
  for (const cursor of [7, 8, 9]) state.bury(buried(cursor), cursor);
  state.drop(2);
  state.drop(3);
  const bytes = state.encode();
  const restored = GroupDeadLetters.decode(bytes);
  t.deepEqual(restored.encode(), bytes);
  t.is(restored.bytes, state.bytes);
  t.deepEqual(
    [...restored.all()].map(({ cursor, number }) => [cursor, number]),
    [[7, 1]],
  );
  t.is(restored.bury(buried(7), 1), 1);
  t.is(restored.bury(buried(9), 1), 4);
  for (let length = 1; length < bytes.length; length += 1) {
    t.throws(() => GroupDeadLetters.decode(bytes.subarray(0, length)), { code: 'LOG_CORRUPT' });
  }
});
