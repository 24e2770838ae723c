import test from 'ava';
import { mutatedFiles } from '../../support/mutants.js';
import { checkAges, checkRestore, type Delivery, type Entry } from './checker.js';
import { MUTANTS } from './mutants.js';

const MARK = { began_ms: 100, ended_ms: 110 };
/** The times of each message's send, confirmation, handling and confirmed ack. */
const TIMES = [
  [10, 20, 30, 40],
  [50, 99, 110, 120],
  [60, 99, 111, 120],
  [110, 120],
  [111, 120],
];
const LEDGER = TIMES.map(
  ([sent_ms = 0, at_ms = 0, handled_ms, acknowledged_ms], number): Entry => ({
    key: 'key',
    body: `${number} body`,
    sent_ms,
    confirmed: { id: `id-${number}`, at_ms },
    ...(handled_ms !== undefined && acknowledged_ms !== undefined && { handled_ms, acknowledged_ms }),
  }),
);

const deliveryOf = (number: number): Delivery => ({ id: `id-${number}`, key: 'key', body: `${number} body` });
const check = (worked: readonly number[], untouched: readonly number[]): string[] =>
  checkRestore(LEDGER, MARK, { worked: worked.map(deliveryOf), untouched: untouched.map(deliveryOf) });

test('a restore may have or lack a send and an ack that overlap the mark', (t) => {
  t.deepEqual(check([2], [0, 1, 2]), []);
  t.deepEqual(check([1, 2, 3], [0, 1, 2, 3]), []);
});

test('the checker finds lost, late, repeated and reordered messages', (t) => {
  t.deepEqual(check([2], [0, 2]), ['1 messages are lost, such as 1']);
  t.deepEqual(check([], [0, 1, 2, 3]), ['2 messages are lost, such as 2, 3']);
  t.deepEqual(check([2, 4], [0, 1, 2, 4]), ['1 messages are there, although sent after the mark, such as 4']);
  t.deepEqual(check([0, 2], [0, 1, 2]), ['1 messages are delivered again after an ack before the mark, such as 0']);
  t.deepEqual(check([2, 2], [0, 1, 2]), ['1 messages are there twice, such as 2']);
  t.deepEqual(check([2], [1, 0, 2]), ['1 messages are out of order, such as 0']);
});

test('the checker finds a changed id, key or body', (t) => {
  for (const change of [{ id: 'other' }, { key: 'other' }, { body: '2 other' }]) {
    const found = { worked: [{ ...deliveryOf(2), ...change }], untouched: [0, 1, 2].map(deliveryOf) };
    t.deepEqual(checkRestore(LEDGER, MARK, found), ['1 messages are altered, such as 2']);
  }
});

test('the checker finds an age that is too low or too high, and counts no later mark', (t) => {
  const marks = [MARK, { began_ms: 6_000, ended_ms: 6_010 }];
  const checkAge = (age_ms: number): string =>
    checkAges([{ asked_ms: 5_100, answered_ms: 5_200, age_ms }], 0, marks).join();
  t.is(checkAge(5_050), '');
  t.regex(checkAge(3_999), /the newest stored mark was 5000 ms old/);
  t.regex(checkAge(6_201), /a stored mark was less than 5200 ms old/);
});

test('every mutant of the backup campaign applies to the compiled code', (t) => {
  for (const mutant of MUTANTS) t.notThrows(() => mutatedFiles(mutant));
});
