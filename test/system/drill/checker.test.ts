import test from 'ava';
import { check, type Effect, type Entry, type Expectation } from './checker.js';

const BOOKED: Effect[] = ['charge', 'booking', 'accounting'];
const SHIPPED: Effect[] = ['packing', 'label', 'shipment', 'receipt', 'points', 'statement', 'invoice'];
const PARCEL = [...BOOKED, ...SHIPPED];
const CREDIT: Effect[] = ['charge', 'receipt', 'points', 'statement', 'invoice'];

const orderOf = (fields: Partial<Expectation>): Expectation => ({
  id: 'a',
  product: 'parcel',
  told: 'confirmed',
  has_bad_tax_id: false,
  ...fields,
});
const entriesOf = (subject: string, effects: readonly Effect[]): Entry[] =>
  effects.map((effect) => ({ effect, subject }));
const timeOf = (second: number): string => new Date(second * 1_000).toISOString();

/** The violations of one order, each as `rule: effects`. */
function judge(fields: Partial<Expectation>, done: readonly Effect[]): string[] {
  return check([orderOf(fields)], entriesOf('a', done)).map(({ rule, effects }) => `${rule}: ${effects.join(' ')}`);
}

test('a ledger that matches what the customer was told has no violation, in any order', (t) => {
  t.deepEqual(judge({}, PARCEL), []);
  t.deepEqual(judge({ told: 'approved' }, [...PARCEL].reverse()), []);
  t.deepEqual(judge({ product: 'credit' }, CREDIT), []);
  t.deepEqual(judge({ told: 'expired' }, [...BOOKED, 'expiry']), []);
  t.deepEqual(judge({ told: 'cancelled' }, []), []);
});

test('each effect of an order is needed, and only once', (t) => {
  for (const [product, due] of [
    ['parcel', PARCEL],
    ['credit', CREDIT],
  ] as const) {
    for (const effect of due) {
      const others = due.filter((each) => each !== effect);
      t.deepEqual(judge({ product }, others), [`missing: ${effect}`]);
      t.deepEqual(judge({ product }, [...due, effect, effect]), [`repeated: ${effect}`]);
    }
  }
});

test('a cancelled order may have no effect', (t) => {
  t.deepEqual(judge({ told: 'cancelled' }, ['charge']), ['ran although cancelled: charge']);
});

test('an approved order must not expire, and an expired one must not ship', (t) => {
  t.deepEqual(judge({ told: 'approved' }, [...PARCEL, 'expiry']), ['expired although approved: expiry']);
  t.deepEqual(judge({ told: 'expired' }, [...BOOKED, 'expiry', 'packing']), ['shipped although expired: packing']);
  t.deepEqual(judge({ told: 'expired' }, BOOKED), ['missing: expiry']);
});

test('an undecided order may stop anywhere, but may repeat nothing', (t) => {
  t.deepEqual(judge({ told: 'undecided' }, []), []);
  t.deepEqual(judge({ told: 'undecided' }, [...PARCEL, 'expiry']), []);
  t.deepEqual(judge({ told: 'undecided' }, ['charge', 'charge']), ['repeated: charge']);
});

test('a refused invoice needs a ticket instead, and no other invoice gets one', (t) => {
  t.deepEqual(
    judge({ product: 'credit', has_bad_tax_id: true }, ['charge', 'receipt', 'points', 'statement', 'ticket']),
    [],
  );
  t.deepEqual(judge({ product: 'credit', has_bad_tax_id: true }, CREDIT), ['missing: ticket', 'unexpected: invoice']);
  t.deepEqual(judge({ product: 'credit' }, [...CREDIT, 'ticket']), ['unexpected: ticket']);
});

test("one order's effects do not count for another, and an unknown order may have none", (t) => {
  const orders = ['a', 'b'].map((id) => orderOf({ id, product: 'credit' }));
  t.deepEqual(check(orders, [...entriesOf('a', CREDIT), ...entriesOf('c', ['charge'])]), [
    { subject: 'b', rule: 'missing', effects: CREDIT },
    { subject: 'c', rule: 'unexpected', effects: ['charge'] },
  ]);
});

test('each second from the first payout to the last has one payout', (t) => {
  const payouts = (...seconds: number[]): Entry[] => seconds.flatMap((second) => entriesOf(timeOf(second), ['payout']));
  t.deepEqual(check([], payouts(7, 5, 6)), []);
  t.deepEqual(check([], payouts(5, 5, 7, 7)), [
    { subject: timeOf(5), rule: 'repeated', effects: ['payout'] },
    { subject: timeOf(6), rule: 'missing', effects: ['payout'] },
    { subject: timeOf(7), rule: 'repeated', effects: ['payout'] },
  ]);
});
