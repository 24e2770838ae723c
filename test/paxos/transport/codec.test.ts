/** Property tests of the binary encoding of the messages between replicas. */

import test from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import {
  decodeMessages,
  encodeMessage,
  type GroupMessage,
  type PeerMessage,
} from '../../../src/ts/paxos/transport/codec.js';
import { fc } from '../../support/seeded.js';

const number = fc.nat({ max: Number.MAX_SAFE_INTEGER });
const ballot = number.map(ballotFrom);
const time_ms = fc.double({ min: 0, max: 1e12, noNaN: true });
const value = fc.uint8Array({ maxLength: 200 });
const entries = fc.array(fc.record({ instance: number, ballot, value }), { maxLength: 5 });
const type = fc.constant;

const checkpoint = fc.record({ instance: number, checksum: number });
const head = fc
  .record({
    instance: number,
    checksum: number,
    // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
    chain: number,
    first_needed: number,
    state_checksum: number,
    configurations_bytes: fc.nat(2 ** 20),
    state_bytes: fc.nat(2 ** 20),
    retention_bytes: fc.nat(2 ** 20),
  })
  .map((any) => ({ ...any, instance: 1 + any.instance, first_needed: 1 + (any.first_needed % (any.instance + 2)) }))
  .filter(({ instance }) => Number.isSafeInteger(instance));

const message: fc.Arbitrary<PeerMessage> = fc.oneof(
  fc.record({ type: type('pre_vote' as const), round: number, chosen_through: number }),
  fc.record({ type: type('pre_vote_reply' as const), round: number, granted: fc.boolean(), promised: ballot }),
  fc.record({ type: fc.constant('prepare' as const), ballot, chosen_through: number }),
  fc.record({ type: fc.constantFrom('release' as const, 'take_over' as const), ballot }),
  fc.record({ type: type('promise' as const), ballot, chosen_through: number, entries }),
  fc.record({ type: type('accept' as const), ballot, instance: number, chosen_through: number, value }),
  fc.record({ type: type('accepted' as const), ballot, instances: fc.array(number, { maxLength: 20 }) }),
  fc.record({ type: type('reject' as const), ballot, promised: ballot }),
  fc.record({
    type: type('heartbeat' as const),
    ballot,
    chosen_through: number,
    applied_through: number,
    sent_at_ms: time_ms,
    lease_ms: time_ms,
  }),
  fc.record({
    type: type('heartbeat_reply' as const),
    ballot,
    sent_at_ms: time_ms,
    granted: fc.boolean(),
    instance: number,
    chain: number,
  }),
  fc.record({
    type: type('heartbeat_reply' as const),
    ballot,
    sent_at_ms: time_ms,
    granted: fc.constant(true),
    shortened_to_ms: fc.integer({ min: 2, max: 3_600_000 }),
    instance: number,
    chain: number,
  }),
  fc.record({ type: type('removed' as const) }),
  fc.record({ type: type('diverged' as const), instance: number, chain: number }),
  fc.record({ type: type('fetch' as const), from: number, through: number }),
  fc.record({ type: type('learn' as const), entries }),
  fc.record({ type: type('snapshot_offer' as const), head }),
  fc.record({ type: type('snapshot_fetch' as const), id: checkpoint, offset: number }),
  fc.record({ type: type('snapshot_part' as const), id: checkpoint, offset: number, checksum: number, bytes: value }),
);
const id = fc.nat({ max: 2 ** 16 - 1 });
const groupMessage: fc.Arbitrary<GroupMessage> = fc.record({
  group: fc.nat({ max: 2 ** 32 - 1 }),
  from: id,
  to: id,
  message,
});

/** Converts byte arrays to plain arrays, because decoded values are views into their frame. */
function plain(part: unknown): unknown {
  if (part instanceof Uint8Array) return [...part];
  if (Array.isArray(part)) return part.map(plain);
  if (typeof part !== 'object' || part === null) return part;
  return Object.fromEntries(Object.entries(part).map(([name, field]) => [name, plain(field)]));
}

function frameOf(messages: readonly GroupMessage[]): Buffer {
  return Buffer.concat(messages.flatMap((one) => encodeMessage(one)));
}

test('round-trips every message type', (t) => {
  fc.assert(
    fc.property(fc.array(groupMessage, { maxLength: 8 }), (messages) => {
      t.deepEqual(plain([...decodeMessages(frameOf(messages))]), plain(messages));
    }),
  );
});

test('encodes messages correctly across the boundaries of the shared buffers', (t) => {
  const instances = Array.from({ length: 5_000 }, (_, index) => index + 1);
  const accepted: GroupMessage = {
    group: 1,
    from: 1,
    to: 2,
    message: { type: 'accepted', ballot: ballotFrom(65_537), instances },
  };
  const removed: GroupMessage = { group: 2, from: 2, to: 1, message: { type: 'removed' } };
  const messages = [...Array.from({ length: 2_000 }, () => removed), accepted, removed, accepted];
  const parts = messages.map((one) => encodeMessage(one));
  t.deepEqual([...decodeMessages(Buffer.concat(parts.flat()))], messages);
});

test('rejects a message that is truncated at any position', (t) => {
  fc.assert(
    fc.property(groupMessage, fc.nat(), (one, where) => {
      const frame = frameOf([one]);
      const cut = frame.subarray(0, 1 + (where % (frame.length - 1)));
      const error = t.throws(() => [...decodeMessages(cut)], { instanceOf: PhxError });
      t.is(error?.code, 'PROTOBUF_PARSE');
    }),
  );
});

test('decodes random bytes to messages or fails with PROTOBUF_PARSE', (t) => {
  fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 100 }), (bytes) => {
      try {
        for (const { message: decoded } of decodeMessages(bytes)) t.is(typeof decoded.type, 'string');
      } catch (error) {
        t.true(error instanceof PhxError && error.code === 'PROTOBUF_PARSE', String(error));
      }
    }),
    { numRuns: 1_000 },
  );
});

/** The offsets in a frame with one message. */
const [TYPE_AT, FIELDS_AT] = [12, 13];
const ACCEPTED: PeerMessage = { type: 'accepted', ballot: ballotFrom(1), instances: [1] };

/** Adds a byte to a frame's only message. */
function withExtraByte(frame: Buffer): Buffer {
  frame.writeUInt32LE(frame.length - 3);
  return Buffer.concat([frame, Buffer.of(0)]);
}

const MALFORMED: [problem: RegExp, message: PeerMessage, damage: (frame: Buffer) => Buffer][] = [
  [/length field does not match/, { type: 'removed' }, withExtraByte],
  [/unknown message type 127/, { type: 'removed' }, (frame) => frame.fill(127, TYPE_AT)],
  [/instance count does not match/, ACCEPTED, withExtraByte],
  [/exceeds 2\^53/, { type: 'fetch', from: 1, through: 1 }, (frame) => frame.fill(0xff, FIELDS_AT)],
  [/truncated entry/, { type: 'learn', entries: [] }, withExtraByte],
];

for (const [problem, original, damage] of MALFORMED) {
  test(`names the problem of a malformed message: ${problem.source}`, (t) => {
    const frame = damage(frameOf([{ group: 1, from: 1, to: 2, message: original }]));
    t.throws(() => decodeMessages(frame), { code: 'PROTOBUF_PARSE', message: problem });
  });
}
