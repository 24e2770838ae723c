/** Compares what the providers and the shop's database have done with what the customers were told. */

/** Something that the shop has done for an order. Its database has `booking`, `points` and `statement`, and providers the others. */
export type Effect =
  | 'charge'
  | 'booking'
  | 'accounting'
  | 'expiry'
  | 'packing'
  | 'label'
  | 'shipment'
  | 'receipt'
  | 'points'
  | 'statement'
  | 'invoice'
  | 'ticket'
  | 'payout';

/** One line of a ledger. The subject is an order's id, or the scheduled time of a payout. */
export interface Entry {
  readonly effect: Effect;
  readonly subject: string;
}

/** A parcel is a workflow with children. Credit is a plain job. */
export type Product = 'parcel' | 'credit';

/** What a customer was told. With `undecided`, the order may have stopped anywhere, as after a cancellation halfway. */
export type Told = 'confirmed' | 'approved' | 'expired' | 'cancelled' | 'undecided';

/** An order as its customer knows it. */
export interface Expectation {
  readonly id: string;
  readonly product: Product;
  readonly told: Told;
  /** Whether the tax office refuses the invoice, so that support gets a ticket instead. */
  readonly has_bad_tax_id: boolean;
}

/** The ways in which a ledger can be wrong. */
export type Rule =
  | 'repeated'
  | 'missing'
  | 'unexpected'
  | 'ran although cancelled'
  | 'expired although approved'
  | 'shipped although expired';

/** The effects of one subject that break a rule. */
export interface Violation {
  readonly subject: string;
  readonly rule: Rule;
  readonly effects: readonly Effect[];
}

/** The interval of the payout schedule. */
export const PAYOUT_EVERY_MS = 1_000;

const BEFORE_APPROVAL: readonly Effect[] = ['charge', 'booking', 'accounting'];
const AFTER_APPROVAL: readonly Effect[] = ['packing', 'label', 'shipment'];

/** Returns the violations in the ledger of a shop that has finished all its work. */
export function check(orders: readonly Expectation[], ledger: readonly Entry[]): Violation[] {
  const effectsOf = (id: string): Effect[] => ledger.flatMap(({ subject, effect }) => (subject === id ? effect : []));
  const ids = new Set(orders.map(({ id }) => id));
  const payouts = ledger.flatMap(({ subject, effect }) => (effect === 'payout' ? subject : []));
  const strays = ledger.filter(({ subject, effect }) => effect !== 'payout' && !ids.has(subject));
  return [
    ...orders.flatMap((order) => checkOrder(order, effectsOf(order.id))),
    ...checkPayouts(payouts),
    ...strays.map(({ subject, effect }): Violation => ({ subject, rule: 'unexpected', effects: [effect] })),
  ];
}

function checkOrder(order: Expectation, done: readonly Effect[]): Violation[] {
  const found: [Rule, Effect[]][] = [['repeated', repeatedIn(done)]];
  if (order.told !== 'undecided') {
    const due = effectsDue(order);
    const surplus = [...new Set(done)].filter((effect) => !due.includes(effect));
    found.push(['missing', due.filter((effect) => !done.includes(effect))]);
    found.push([ruleAgainst(order.told, surplus), surplus]);
  }
  return found.flatMap(([rule, effects]) => (effects.length === 0 ? [] : { subject: order.id, rule, effects }));
}

function effectsDue({ product, told, has_bad_tax_id }: Expectation): Effect[] {
  if (told === 'cancelled') return [];
  if (told === 'expired') return [...BEFORE_APPROVAL, 'expiry'];
  const follow_ups: Effect[] = ['receipt', 'points', 'statement', has_bad_tax_id ? 'ticket' : 'invoice'];
  return product === 'credit' ? ['charge', ...follow_ups] : [...BEFORE_APPROVAL, ...AFTER_APPROVAL, ...follow_ups];
}

function ruleAgainst(told: Told, surplus: readonly Effect[]): Rule {
  if (told === 'cancelled') return 'ran although cancelled';
  if (told === 'expired') return 'shipped although expired';
  return told === 'approved' && surplus.includes('expiry') ? 'expired although approved' : 'unexpected';
}

/** The schedule catches up on all missed runs, so each time between the first and the last has one payout. */
function checkPayouts(subjects: readonly string[]): Violation[] {
  const times = subjects.map((subject) => Date.parse(subject));
  const violations: Violation[] = [];
  for (let at_ms = Math.min(...times); at_ms <= Math.max(...times); at_ms += PAYOUT_EVERY_MS) {
    const count = times.filter((time) => time === at_ms).length;
    const subject = new Date(at_ms).toISOString();
    if (count !== 1) violations.push({ subject, rule: count === 0 ? 'missing' : 'repeated', effects: ['payout'] });
  }
  return violations;
}

function repeatedIn(effects: readonly Effect[]): Effect[] {
  return [...new Set(effects.filter((effect, index) => effects.indexOf(effect) !== index))];
}
