import test from 'ava';
import { CommandKind, decodeCommand, encodeAdd, encodeCursors } from '../../../src/ts/store/host/state/command.js';
import { encodeAudit } from '../../../src/ts/store/numbered/reconciliation/command.js';
import { encodeReplay } from '../../../src/ts/store/numbered/replay/command.js';
import { like } from '../../support/like.js';

test('encodes an ADD without copying the request body', (t) => {
  const body = Buffer.from('08e807', 'hex');
  const parts = encodeAdd(1_700_000_000_123, body);
  t.is(parts[1], body);
  const bytes = Buffer.concat(parts);
  t.is(bytes.toString('hex'), '01017b68e5cf8b01000008e807');
  const command = decodeCommand(bytes);
  if (command.kind !== CommandKind.add) return t.fail('not an ADD');
  t.is(command.timestamp_ms, 1_700_000_000_123);
  t.deepEqual(Buffer.from(command.body), body);
  t.is(command.body_offset, 10);
});

test('a sequenced ADD has version 4, and a stored one of version 2 has no quota', (t) => {
  const bytes = Buffer.concat(encodeAdd(1, Buffer.from('08e807', 'hex'), true));
  t.is(bytes[1], 4);
  like(t, decodeCommand(bytes), { kind: CommandKind.add, timestamp_ms: 1, sequenced: true, has_quota: true });
  bytes[1] = 2;
  like(t, decodeCommand(bytes), { sequenced: true, has_quota: false });
});

test('CURSORS round-trips', (t) => {
  const updates = [
    { queue_id: 0, consumer_group: 1, prev: 240 },
    { queue_id: 1999, consumer_group: 64, prev: 2 ** 52 },
  ];
  const bytes = Buffer.concat(encodeCursors(updates));
  t.is(bytes.length, 6 + 26);
  t.deepEqual(decodeCommand(bytes), { kind: CommandKind.cursors, updates });
});

test('CURSORS with delivery digests, AUDIT and REPLAY round-trip, and truncated commands are rejected', (t) => {
  const counters = {
    delivered: 1,
    filtered: 2,
    handled: 3,
    retried: 4,
    dead_lettered: 5,
    dropped: 6,
    unaccounted: 7,
    mismatches: 2 ** 40,
  };
  // A mark holds the digest (`items`, `a`, `b`) and the counters of the items delivered up to `cursor`. `epoch` numbers
  // the restarts of that digest, such as after a replay.
  const mark = { epoch: 3, cursor: 2 ** 52, items: 2 ** 51, a: -1, b: 2 ** 31 - 1, counters };
  const updates = [{ queue_id: 7, consumer_group: 64, prev: 2 ** 52, mark }];
  const marked = Buffer.concat(encodeCursors(updates));
  t.deepEqual([marked.length, marked[1]], [6 + 13 + 92, 2]);
  t.deepEqual(decodeCommand(marked), { kind: CommandKind.cursors, updates });

  const entries = [{ queue_id: 1999, items: 2 ** 52, a: -7, b: 7 }];
  const audit = Buffer.concat(encodeAudit(2 ** 50, entries));
  t.is(audit.length, 14 + 20);
  t.deepEqual(decodeCommand(audit), { kind: CommandKind.audit, about: 2 ** 50, entries });

  const point = { items: 3, a: 1, b: -1 };
  const replayed = [{ queue_id: 5, consumer_group: 2, target: 3, through: 2 ** 52, epoch: 9, point }];
  const replay = Buffer.concat(encodeReplay('0123456789abcdef', replayed));
  t.is(replay.length, 3 + 16 + 4 + 41);
  const decoded = { kind: CommandKind.replay, identity: '0123456789abcdef', entries: replayed };
  t.deepEqual(decodeCommand(replay), decoded);
  for (const bytes of [marked, audit, replay]) {
    for (let length = 0; length < bytes.length; length += 1) {
      t.throws(() => decodeCommand(bytes.subarray(0, length)), { name: 'AssertionError' });
    }
  }
});

test('an unknown kind, an unknown version or a damaged command stops the replica', (t) => {
  for (const hex of ['0901', '0103aabb', '', '01', '0101', '020101000000', '0201010000000000']) {
    t.throws(() => decodeCommand(Buffer.from(hex, 'hex')), { name: 'AssertionError' }, hex);
  }
});
