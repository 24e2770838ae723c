import test from 'ava';
import { TokenBucket } from '../../../src/ts/common/token_bucket.js';
import { TokenBuckets } from '../../../src/ts/store/coordination/rate_tokens.js';

test('a bucket begins empty, fills evenly, and gathers a second at most', (t) => {
  const bucket = new TokenBucket(600, 1_000);
  t.deepEqual(bucket.take(5, 600, 1_000), { granted: 0, wait_ms: 100 });
  t.deepEqual(bucket.take(5, 600, 1_250), { granted: 2, wait_ms: 50 });
  t.deepEqual(bucket.take(1, 600, 1_300), { granted: 1, wait_ms: 0 });
  t.is(bucket.take(1_000, 600, 60_000).granted, 10);
  // A clock of another process never runs backwards; if a caller's does, nothing is won.
  t.is(bucket.take(1_000, 600, 59_000).granted, 0);
});

test('a limit below one a second still gathers a token', (t) => {
  const bucket = new TokenBucket(6, 0);
  t.deepEqual(bucket.take(1, 6, 5_000), { granted: 0, wait_ms: 5_000 });
  t.is(bucket.take(9, 6, 100_000).granted, 1);
});

test('a limit that changes counts from the next question on', (t) => {
  const bucket = new TokenBucket(60, 0);
  bucket.take(1, 6_000, 0);
  t.is(bucket.take(1_000, 6_000, 100).granted, 10);
});

test('there are buckets for so many limits; those that nobody uses make room', (t) => {
  const buckets = new TokenBuckets(2);
  t.truthy(buckets.take('a', 1, 600, 0));
  t.truthy(buckets.take('b', 1, 600, 50_000));
  t.is(buckets.take('c', 1, 600, 50_000), null);
  t.truthy(buckets.take('c', 1, 600, 61_000));
  t.truthy(buckets.take('b', 1, 600, 61_000));
});
