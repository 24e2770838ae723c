import test from 'ava';
import { ByteCollector } from '../../src/ts/rpc/byte_collector.js';

const BODY = Buffer.from('a body of some length');

/** Returns the body as a view at offset `bytes_before` of a larger buffer, as after a socket read. */
function pieceAt(bytes_before: number): Uint8Array {
  const read = new Uint8Array(bytes_before + BODY.length);
  read.set(BODY, bytes_before);
  return read.subarray(bytes_before);
}

test('keep does not copy a complete body unless it would retain a much larger buffer', (t) => {
  for (const [bytes_before, is_uncopied] of [
    [200, true],
    [60_000, false],
  ] as const) {
    const collector = new ByteCollector();
    const piece = pieceAt(bytes_before);
    collector.keep(piece, BODY.length);
    const body = collector.take();
    t.deepEqual(Buffer.from(body), BODY);
    t.is(body.buffer === piece.buffer, is_uncopied);
  }
});

test('add copies its input', (t) => {
  const collector = new ByteCollector();
  const piece = Buffer.from(BODY);
  collector.add(piece, BODY.length);
  piece.fill(0);
  t.deepEqual(Buffer.from(collector.take()), BODY);
});

test('assembles pieces with and without an announced length', (t) => {
  for (const announced of [BODY.length, null]) {
    const collector = new ByteCollector();
    for (const byte of BODY) collector.add(Uint8Array.of(byte), announced);
    t.deepEqual(Buffer.from(collector.take()), BODY);
  }
});
