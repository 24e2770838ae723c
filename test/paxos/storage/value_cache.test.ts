import test from 'ava';
import { LARGE_BYTES_MAX, VALUE_OVERHEAD_BYTES, ValueCache } from '../../../src/ts/paxos/storage/value_cache.js';

const VALUE_BYTES = 100;
/** The size that the cache charges for one test value. */
const CHARGED_BYTES = VALUE_BYTES + VALUE_OVERHEAD_BYTES;

function value(): Uint8Array {
  return new Uint8Array(VALUE_BYTES);
}

test('evicts the oldest values when the cache is full', (t) => {
  const cache = new ValueCache(3.5 * CHARGED_BYTES);
  for (let instance = 1; instance <= 5; instance += 1) cache.put(instance % 2, instance, value());
  t.is(cache.bytes, 3 * CHARGED_BYTES);
  t.is(cache.get(1, 1), null);
  t.is(cache.get(0, 2), null);
  t.is(cache.get(1, 3)?.length, VALUE_BYTES);
  t.is(cache.get(1, 5)?.length, VALUE_BYTES);
  t.is(cache.get(0, 5), null, 'groups do not mix');
});

test('values larger than the whole cache evict only each other', (t) => {
  const cache = new ValueCache(CHARGED_BYTES);
  cache.put(0, 1, value());
  const kept = () => [1, 2, 3, 4, 5].filter((instance) => cache.get(0, instance) !== null);
  for (const instance of [2, 3, 4, 4]) cache.put(0, instance, new Uint8Array(LARGE_BYTES_MAX / 2));
  t.deepEqual(kept(), [1, 3, 4]);
  t.is(cache.get(1, 4), null);
  t.true(cache.putIfLarge(0, 5, new Uint8Array(LARGE_BYTES_MAX + 1)));
  t.false(cache.putIfLarge(0, 2, value()));
  t.deepEqual(kept(), [1, 5]);
});

test('charges the per-value overhead for tiny values', (t) => {
  const cache = new ValueCache(10 * VALUE_OVERHEAD_BYTES);
  for (let instance = 1; instance <= 100; instance += 1) cache.put(0, instance, new Uint8Array(1));
  t.is(cache.get(0, 91), null);
  t.is(cache.get(0, 100)?.length, 1);
});

test('keeps an exact size and only the newest values after many evictions', (t) => {
  const cache = new ValueCache(10 * CHARGED_BYTES);
  for (let instance = 1; instance <= 10_000; instance += 1) cache.put(0, instance, value());
  t.is(cache.bytes, 10 * CHARGED_BYTES);
  t.is(cache.get(0, 9_991)?.length, VALUE_BYTES);
  t.is(cache.get(0, 9_990), null);
});

const CACHE_BYTES = 1024 * 1024;

/** Puts 3,000 values into a cache. Returns how many stay, and the size of the buffers that they keep alive. */
function fill(valueAt: (instance: number) => Uint8Array): { kept: number; pinned_bytes: number } {
  const cache = new ValueCache(CACHE_BYTES);
  const instances = Array.from({ length: 3_000 }, (_, index) => index);
  for (const instance of instances) cache.put(0, instance, valueAt(instance));
  const kept = instances.flatMap((instance) => cache.get(0, instance) ?? []);
  const buffers = [...new Set(kept.map(({ buffer }) => buffer))];
  return { kept: kept.length, pinned_bytes: buffers.reduce((sum, { byteLength }) => sum + byteLength, 0) };
}

test('small values do not keep the large buffers that they are views of alive', (t) => {
  const { kept, pinned_bytes } = fill(() => new Uint8Array(new ArrayBuffer(64 * 1024), 8, VALUE_BYTES));
  t.is(kept, Math.floor(CACHE_BYTES / CHARGED_BYTES));
  t.is(pinned_bytes, kept * VALUE_BYTES);
});

test('a copied value has the bytes of the original', (t) => {
  const cache = new ValueCache(CACHE_BYTES);
  const slab = Uint8Array.from({ length: 8192 }, (_, index) => index);
  cache.put(0, 1, slab.subarray(5, 8));
  t.deepEqual(cache.get(0, 1), Uint8Array.of(5, 6, 7));
});

test('large values are not copied, and the buffer that they share counts once', (t) => {
  let frame = new ArrayBuffer(0);
  const { kept, pinned_bytes } = fill((instance) => {
    if (instance % 2 === 0) frame = new ArrayBuffer(200_000);
    return new Uint8Array(frame, (instance % 2) * 40_000, 40_000);
  });
  t.is(kept, 10);
  t.is(pinned_bytes, 1_000_000);
});
