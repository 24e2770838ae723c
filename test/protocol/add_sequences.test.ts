/**
 * Tests reading the deduplication fields of an Add. An idempotent producer numbers its items, and a run is a range of
 * consecutive sequence numbers. `settled_below` is the producer's promise never to resend a lower number to the queue,
 * which lets the store forget those numbers.
 */
import test from 'ava';
import { scanAddSequences } from '../../src/ts/protocol/add_sequences.js';
import { type AddRequest, encode, type Init } from '../../src/ts/protocol/messages.js';
import { like } from '../support/like.js';
import { fc } from '../support/seeded.js';

const items = (count: number): Init<AddRequest>['items'] => Array.from({ length: count }, () => ({ pub_id: 1 }));

test('reads the producer id and the sequence runs, and omits empty runs', (t) => {
  const body = encode('AddRequest', {
    queue_id: 3,
    items: items(5),
    master_addr: { ip: '127.0.0.1', port: 1, paxos_port: 2 },
    producer_id: 0xfedc_ba98_7654_3210n,
    sequence_runs: [
      { first: 7n, items: 2 },
      { first: 5n, items: 0 },
      { first: 0n, items: 1 },
      { first: BigInt(2 ** 50), items: 2 },
    ],
    settled_below: 7n,
  });
  const runs = [
    { first: 7, items: 2 },
    { first: 0, items: 1 },
    { first: 2 ** 50, items: 2 },
  ];
  t.deepEqual(scanAddSequences(body), { producer: 'fedcba9876543210', settled_below: 7, runs });
});

test('returns null without a producer id or without sequence numbers', (t) => {
  const runs = [{ first: 7n, items: 1 }];
  t.is(scanAddSequences(encode('AddRequest', { items: items(1) })), null);
  t.is(scanAddSequences(encode('AddRequest', { items: items(1), sequence_runs: runs })), null);
  t.is(scanAddSequences(encode('AddRequest', { items: items(1), sequence_runs: runs, producer_id: 0n })), null);
  t.is(scanAddSequences(encode('AddRequest', { items: items(1), producer_id: 1n })), null);
  const none = { producer_id: 1n, sequence_runs: [{ first: 0n, items: 1 }] };
  t.is(scanAddSequences(encode('AddRequest', { items: items(1), ...none })), null);
});

test('rejects sequence numbers that are too large or do not match the item count', (t) => {
  const wrong: Init<AddRequest>[] = [
    { sequence_runs: [{ first: 1n, items: 1 }] },
    { sequence_runs: [{ first: 1n, items: 0xffff_ffff }] },
    { sequence_runs: [{ first: 2n ** 53n, items: 2 }] },
    { sequence_runs: [{ first: 2n ** 53n - 1n, items: 2 }] },
    { sequence_runs: [{ first: 1n, items: 2 }], settled_below: 2n ** 63n },
  ];
  for (const fields of wrong) {
    const body = encode('AddRequest', { items: items(2), producer_id: 1n, ...fields });
    t.throws(() => scanAddSequences(body), { code: 'PROTOBUF_PARSE' });
  }
});

test('corrupted input gives valid sequence numbers, null or PROTOBUF_PARSE', (t) => {
  const valid = encode('AddRequest', {
    items: items(3),
    producer_id: 5n,
    sequence_runs: [{ first: 1n, items: 3 }],
    settled_below: 1n,
  });
  let refused = 0;
  fc.assert(
    fc.property(fc.nat(valid.length - 1), fc.nat(255), fc.boolean(), (at, byte, cut) => {
      const bytes = Buffer.from(cut ? valid.subarray(0, at) : valid);
      if (!cut) bytes[at] = byte;
      try {
        const found = scanAddSequences(bytes);
        t.true(found === null || found.runs.every(({ first, items }) => Number.isSafeInteger(first + items)));
      } catch (error) {
        like(t, error, { code: 'PROTOBUF_PARSE' });
        refused += 1;
      }
    }),
  );
  t.true(refused > 0);
});
