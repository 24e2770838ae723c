import test from 'ava';
import { ByteCollector } from '../../../src/ts/rpc/server/byte_collector.js';

const BODY = Buffer.from('a body of some length');

/** A piece as it is read from a socket: so many bytes lie before it. */
function pieceBehind(bytes_before: number): Uint8Array {
  const read = new Uint8Array(bytes_before + BODY.length);
  read.set(BODY, bytes_before);
  return read.subarray(bytes_before);
}

test('a body that is kept in one piece stays where it is, unless it would keep much that was read with it', (t) => {
  for (const [bytes_before, stays] of [
    [200, true],
    [60_000, false],
  ] as const) {
    const collector = new ByteCollector();
    const piece = pieceBehind(bytes_before);
    collector.keep(piece, BODY.length);
    const body = collector.take();
    t.deepEqual(Buffer.from(body), BODY);
    t.is(body.buffer === piece.buffer, stays);
  }
});

test('a body that is added does not change with the memory that it came in', (t) => {
  const collector = new ByteCollector();
  const piece = Buffer.from(BODY);
  collector.add(piece, BODY.length);
  piece.fill(0);
  t.deepEqual(Buffer.from(collector.take()), BODY);
});

test('pieces are put together, whether their length was announced or not', (t) => {
  for (const announced of [BODY.length, null]) {
    const collector = new ByteCollector();
    for (const byte of BODY) collector.add(Uint8Array.of(byte), announced);
    t.deepEqual(Buffer.from(collector.take()), BODY);
  }
});
