/** Compares the codec of the stream with protobufjs reading proto/stream.proto, and fuzzes its decoder. */
import test from 'ava';
import protobuf from 'protobufjs';
import { decodeFrame, encodeFrame, FrameKind } from '../../../src/ts/common/stream/stream_frames.js';
import { fc } from '../../support/seeded.js';

const schema = new protobuf.Root().loadSync('proto/stream.proto', { keepCase: true });
const Reference = schema.lookupType('phxqueue.stream.Frame');
const uint32 = fc.oneof(fc.nat(300), fc.integer({ min: 0, max: 2 ** 32 - 1 }));
const frames = fc.record({
  id: uint32,
  kind: fc.nat(9),
  queue: fc.string({ unit: 'grapheme' }),
  json: fc.uint8Array({ maxLength: 300 }).map((bytes) => Buffer.from(bytes)),
  status: uint32,
  retry_after_ms: uint32,
  needs_confirmation: fc.boolean(),
  waited_ms: uint32,
  relayed: fc.boolean(),
});

function decodeByReference(bytes: Buffer): object {
  const frame = Reference.toObject(Reference.decode(bytes), { defaults: true });
  return { ...frame, json: Buffer.from(frame['json']) };
}

test('the kinds are those of the schema', (t) => {
  t.deepEqual({ ...schema.lookupEnum('phxqueue.stream.Kind').values }, FrameKind);
});

test('protobufjs and the codec read what the other has written, and the codec skips unknown fields', (t) => {
  const unknown = protobuf.Writer.create()
    .uint32(20 * 8)
    .int64(-1)
    .uint32(21 * 8 + 1)
    .double(1);
  const suffix = unknown
    .uint32(22 * 8 + 2)
    .string('later')
    .uint32(23 * 8 + 5)
    .fixed32(1)
    .finish();
  const property = fc.property(frames, (frame) => {
    t.deepEqual(decodeByReference(encodeFrame(frame)), { ...frame });
    t.deepEqual(decodeFrame(Buffer.concat([Reference.encode(frame).finish(), suffix])), { ...frame });
  });
  fc.assert(property, { numRuns: 300 });
});

test('damaged and random bytes decode to null or to a frame that can be encoded again', (t) => {
  const edits = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 4 });
  const damaged = fc.tuple(frames, edits, fc.nat(400)).map(([frame, changes, length]) => {
    const bytes = encodeFrame(frame);
    for (const [at, value] of changes) bytes[at % bytes.length] = value;
    return bytes.subarray(0, length);
  });
  const outcomes = new Set<boolean>();
  const property = fc.property(
    fc.oneof(
      damaged,
      fc.uint8Array().map((bytes) => Buffer.from(bytes)),
    ),
    (bytes) => {
      const frame = decodeFrame(bytes);
      outcomes.add(frame === null);
      if (frame !== null) t.deepEqual(decodeFrame(encodeFrame(frame)), frame);
    },
  );
  fc.assert(property, { numRuns: 5_000 });
  t.is(outcomes.size, 2);
});
