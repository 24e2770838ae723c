import test from 'ava';
import { SpareBuffers } from '../../../src/ts/common/gc/spare_buffers.js';

const KIB = 1024;

test('reuses a returned buffer for requests of a similar size', (t) => {
  const spares = new SpareBuffers();
  const first = spares.take(300 * KIB);
  t.is(first.length, 300 * KIB);
  t.false(spares.take(300 * KIB).buffer === first.buffer);
  spares.giveBack(first.subarray(0, 10));
  const longer = spares.take(310 * KIB);
  t.true(longer.buffer === first.buffer);
  t.is(longer.length, 310 * KIB);
  spares.giveBack(longer);
  t.false(spares.take(400 * KIB).buffer === first.buffer, 'too short');
  t.false(spares.take(100 * KIB).buffer === first.buffer, 'too long for this request');
  t.true(spares.take(200 * KIB).buffer === first.buffer);
});

test('a buffer that is returned twice is reused only once', (t) => {
  const spares = new SpareBuffers();
  const buffer = spares.take(100 * KIB);
  spares.giveBack(buffer);
  spares.giveBack(buffer);
  t.true(spares.take(100 * KIB).buffer === buffer.buffer);
  t.false(spares.take(100 * KIB).buffer === buffer.buffer);
});

test.serial('never pools the memory that small buffers share, even if it is large', (t) => {
  const { poolSize } = Buffer;
  t.teardown(() => {
    Buffer.poolSize = poolSize;
  });
  Buffer.poolSize = KIB * KIB;
  // Fills Node.js's current pool, so that it allocates a new one of the larger size.
  Buffer.allocUnsafe(poolSize / 2 - 1);
  Buffer.allocUnsafe(poolSize / 2 - 1);
  const spares = new SpareBuffers();
  const small = spares.take(60 * KIB);
  // Newer releases of Node.js add a few bytes to their pool.
  t.true(small.buffer.byteLength >= KIB * KIB);
  spares.giveBack(small);
  t.false(spares.take(900 * KIB).buffer === small.buffer);
});

test('pools no very large buffers, and at most four buffers', (t) => {
  const spares = new SpareBuffers();
  const large = spares.take(5 * KIB * KIB);
  spares.giveBack(large);
  t.false(spares.take(5 * KIB * KIB).buffer === large.buffer);
  const many = Array.from({ length: 10 }, () => spares.take(100 * KIB));
  for (const buffer of many) spares.giveBack(buffer);
  const memory = new Set(many.map(({ buffer }) => buffer));
  const again = Array.from({ length: 10 }, () => spares.take(100 * KIB));
  t.is(again.filter(({ buffer }) => memory.has(buffer)).length, 4);
});
