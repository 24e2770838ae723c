/** The hashes that the replicated state stores. */
import test from 'ava';
import { keyHash } from '../../../../../src/ts/store/queue/digests.js';
import { tenantHash } from '../../../../../src/ts/store/queue/lanes/lane.js';
import { MessageSum } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { refAt } from './stepped.js';

// With another hash, a new message would not wait for the stored ones of its key.
test('a key has the hash that release 0.3.0 has stored for it', (t) => {
  t.is(keyHash('a', 12_345), 7_012_998_768_361_157);
  t.is(keyHash('user-42', 2 ** 47 + 5), 4_521_130_154_732_127);
  t.is(keyHash('żółw 🐢', 12_345), 5_792_521_440_146_391);
});

test('a key whose hash would be 0 still counts as a key', (t) => {
  t.is(keyHash('a', 2 ** 32 + 'a'.charCodeAt(0)), 1);
});

test('a tenant whose hash would be 0 still counts as a tenant', (t) => {
  const [tenant, nonce] = ['tenant-81539', 95_280_507_413_470];
  t.is(keyHash(tenant, nonce) % 2 ** 48, 0);
  t.is(tenantHash(tenant, nonce), 1);
});

test('the sums of two different messages of equal size differ', (t) => {
  const [one, other] = [new MessageSum(), new MessageSum()];
  one.add(refAt(1));
  other.add(refAt(2));
  t.notDeepEqual(one, other);
});
