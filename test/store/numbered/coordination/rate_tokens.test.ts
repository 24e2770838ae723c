import test from 'ava';
import { TokenBucket } from '../../../../src/ts/common/throttling/token_bucket.js';
import { TokenBuckets } from '../../../../src/ts/store/numbered/coordination/rate_tokens.js';

test('a bucket starts empty, fills evenly, and holds at most one second of tokens', (t) => {
  const bucket = new TokenBucket(600, 1_000);
  t.deepEqual(bucket.take(5, 600, 1_000), { granted: 0, wait_ms: 100 });
  t.deepEqual(bucket.take(5, 600, 1_250), { granted: 2, wait_ms: 50 });
  t.deepEqual(bucket.take(1, 600, 1_300), { granted: 1, wait_ms: 0 });
  t.is(bucket.take(1_000, 600, 60_000).granted, 10);
  // A clock that runs backwards yields no tokens.
  t.is(bucket.take(1_000, 600, 59_000).granted, 0);
});

test('a bucket holds one token even if the limit is below one per second', (t) => {
  const bucket = new TokenBucket(6, 0);
  t.deepEqual(bucket.take(1, 6, 5_000), { granted: 0, wait_ms: 5_000 });
  t.is(bucket.take(9, 6, 100_000).granted, 1);
});

test('a changed limit applies from the next request', (t) => {
  const bucket = new TokenBucket(60, 0);
  bucket.take(1, 6_000, 0);
  t.is(bucket.take(1_000, 6_000, 100).granted, 10);
});

test('the number of buckets is limited, and unused buckets are evicted', (t) => {
  const buckets = new TokenBuckets(2);
  t.truthy(buckets.take('a', 1, 600, 0));
  t.truthy(buckets.take('b', 1, 600, 50_000));
  t.is(buckets.take('c', 1, 600, 50_000), null);
  t.truthy(buckets.take('c', 1, 600, 61_000));
  t.truthy(buckets.take('b', 1, 600, 61_000));
});
