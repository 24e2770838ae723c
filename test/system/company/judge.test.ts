import test from 'ava';
import { type Effect, judge, type Records } from './judge.js';

const RECORDS: Records = {
  orders: [
    { id: 'sold', cents: 5, answers: ['packed', 'shipped'] },
    { id: 'undone', cents: 7, answers: ['cancelling', 'cancelled'] },
  ],
  entries: { savings: 2 },
  subscribers: [
    { name: 'ada', joined_at: '2030-01' },
    { name: 'bob', joined_at: '2030-01', left_at: '2030-04' },
    { name: 'cy', joined_at: '2030-01', left_at: '2030-06' },
    { name: 'dee', joined_at: '2030-06' },
  ],
  periods: ['2030-05'],
  history_lost: [],
};

/** Each effect is written as `action subject cents-or-number`, with `_` for a space in the subject. */
const RIGHT = [
  ...['charge sold 5', 'reserve sold', 'mail sold', 'ship sold'],
  ...['charge undone 7', 'reserve undone', 'release undone', 'refund undone 7'],
  ...['post savings 1', 'post savings 2'],
  ...['bill ada_2030-05', 'mail ada_2030-05', 'bill cy_2030-05', 'mail cy_2030-05', 'mail accounting_2030-05'],
];

function findings(remove: readonly string[], add: readonly string[], changes: Partial<Records> = {}): string {
  const ledger = [...RIGHT.filter((line) => !remove.includes(line)), ...add].map((line): Effect => {
    const [action, subject = '', value] = line.split(' ');
    const number = Number(value ?? 0);
    return { action: action as Effect['action'], subject: subject.replace('_', ' '), cents: number, number };
  });
  return judge(ledger, { ...RECORDS, ...changes }).join('\n');
}

test('accepts a right ledger', (t) => {
  t.is(findings([], []), '');
});

const WRONG: [title: string, remove: string[], add: string[], finding: RegExp][] = [
  ['a second charge, even if it is refunded', [], ['charge sold 5', 'refund sold 5'], /sold: charge 2 times/],
  ['a second shipment', [], ['ship sold'], /sold: ship 2 times/],
  ['a second receipt', [], ['mail sold'], /sold: mail 2 times/],
  ['a missing receipt', ['mail sold'], [], /without a receipt/],
  ['a shipment without a charge', ['charge sold 5'], [], /shipped for 0 of 5/],
  ['a refunded shipment', [], ['refund sold 5'], /shipped for 0 of 5/],
  ['a shipment of released goods', [], ['release sold'], /goods were released/],
  ['a lost order', ['charge sold 5', 'reserve sold', 'ship sold'], [], /neither shipped nor cancelled/],
  ['a false "shipped"', ['ship sold'], [], /told "shipped"/],
  ['a false "cancelled"', [], ['ship undone'], /told "cancelled"/],
  ['a shipment that was not packed', [], ['ship undone'], /before it was packed/],
  ['a partial refund', ['refund undone 7'], ['refund undone 6'], /1 cents were kept/],
  ['a reservation that stays', ['release undone'], [], /stay reserved/],
  ['entries out of order', ['post savings 1'], ['post savings 1'], /entries 2 1 instead/],
  ['a lost entry', ['post savings 2'], [], /entries 1 instead/],
  ['a repeated entry', [], ['post savings 2'], /entries 1 2 2 instead/],
  ['a second bill', [], ['bill ada_2030-05'], /ada 2030-05: billed 2 times/],
  [
    'a bill for a period after the subscription',
    [],
    ['bill bob_2030-05', 'mail bob_2030-05'],
    /bob 2030-05: billed 1 times/,
  ],
  [
    'a bill for a period before the subscription',
    [],
    ['bill dee_2030-05', 'mail dee_2030-05'],
    /dee 2030-05: billed 1 times/,
  ],
  [
    'a missing bill of one who has left since',
    ['bill cy_2030-05', 'mail cy_2030-05'],
    [],
    /cy 2030-05: billed 0 times/,
  ],
  ['a missing mail of one who has left since', ['mail cy_2030-05'], [], /cy 2030-05: 0 mails for 1 bills/],
  ['a missing bill', ['bill ada_2030-05'], [], /billed 0 times/],
  ['a bill without its mail', ['mail ada_2030-05'], [], /0 mails for 1 bills/],
  ['a repeated run', [], ['mail accounting_2030-05'], /2 reports/],
  ['an effect that no customer asked for', [], ['charge stranger 1'], /unrequested charge/],
];

for (const [title, remove, add, finding] of WRONG) {
  test(`finds ${title}`, (t) => {
    t.regex(findings(remove, add), finding);
  });
}

test('only a cancelled order may lose its history, and only such an order may lack an outcome', (t) => {
  const orders = RECORDS.orders.map((order) => ({ ...order, answers: order.answers.slice(0, 1) }));
  t.is(findings([], [], { orders, history_lost: ['undone'] }), 'order sold: the customer was told no outcome');
  t.is(findings([], [], { history_lost: ['sold'] }), 'order sold: history_lost without a cancellation');
});
