/** Compares the providers' ledger with what the company has told its customers. */

/** Something that a provider has done. */
export interface Effect {
  readonly action: 'charge' | 'refund' | 'reserve' | 'release' | 'ship' | 'mail' | 'bill' | 'post';
  /** An order's id, an account, or a subscriber's name and a period with a space between them. */
  readonly subject: string;
  readonly cents?: number;
  /** The position of an entry in its account, from 1. */
  readonly number?: number;
}

/** An order that the company has confirmed. */
export interface Order {
  readonly id: string;
  readonly cents: number;
  /** What the customer was told, such as `packed`, `cancelling`, `cancelled` or `shipped`. */
  readonly answers: readonly string[];
}

/** Owes one bill for each period that starts during the subscription. */
export interface Subscriber {
  readonly name: string;
  readonly joined_at: string;
  readonly left_at?: string;
}

/** The company's own records. */
export interface Records {
  readonly orders: readonly Order[];
  /** The number of accepted entries of each account. */
  readonly entries: Readonly<Record<string, number>>;
  readonly subscribers: readonly Subscriber[];
  /** The start of each billing period. All times are in ISO 8601 and UTC, so they compare as texts. */
  readonly periods: readonly string[];
  /** The orders that a restore has made the dead letter `history_lost`. */
  readonly history_lost: readonly string[];
}

type Counts = Record<Effect['action'], number>;

/** Returns one line for each wrong result. */
export function judge(ledger: readonly Effect[], records: Records): string[] {
  const { orders, entries, subscribers, periods, history_lost } = records;
  const known = new Set<string>();
  const about = (subject: string): Effect[] => {
    known.add(subject);
    return ledger.filter((effect) => effect.subject === subject);
  };
  const findings: string[] = [];
  for (const order of orders) {
    const faults = judgeOrder(order, about(order.id), history_lost.includes(order.id));
    findings.push(...faults.map((fault) => `order ${order.id}: ${fault}`));
  }
  for (const [account, accepted] of Object.entries(entries)) {
    const numbers = about(account).map(({ number }) => number);
    if (numbers.length !== accepted || numbers.some((number, index) => number !== index + 1))
      findings.push(`account ${account}: has the entries ${numbers.join(' ')} instead of 1 to ${accepted}`);
  }
  for (const period of periods) {
    const reports = about(`accounting ${period}`).length;
    if (reports !== 1) findings.push(`run ${period}: ${reports} reports`);
    for (const { name, joined_at, left_at } of subscribers) {
      const owed = joined_at <= period && (left_at === undefined || period < left_at) ? 1 : 0;
      const { bill, mail } = count(about(`${name} ${period}`));
      if (bill !== owed) findings.push(`invoice ${name} ${period}: billed ${bill} times instead of ${owed}`);
      else if (mail !== bill) findings.push(`invoice ${name} ${period}: ${mail} mails for ${bill} bills`);
    }
  }
  for (const { action, subject } of ledger) if (!known.has(subject)) findings.push(`${subject}: unrequested ${action}`);
  return findings;
}

function judgeOrder({ cents, answers }: Order, effects: readonly Effect[], is_history_lost: boolean): string[] {
  const counts = count(effects);
  const { charge, refund, reserve, release, ship, mail } = counts;
  const sum = (action: Effect['action']): number =>
    effects.reduce((total, effect) => total + (effect.action === action ? (effect.cents ?? 0) : 0), 0);
  const paid = sum('charge') - sum('refund');
  const faults = Object.entries(counts).flatMap(([action, times]) => (times > 1 ? `${action} ${times} times` : []));
  if (ship > 0) {
    if (paid !== cents) faults.push(`shipped for ${paid} of ${cents} cents (${charge} charges, ${refund} refunds)`);
    if (release > 0) faults.push('shipped, but its goods were released');
    if (mail === 0) faults.push('shipped without a receipt');
    if (!answers.includes('packed')) faults.push('shipped before it was packed');
    if (answers.includes('cancelled')) faults.push('shipped, but the customer was told "cancelled"');
  } else {
    if (paid !== 0) faults.push(`not shipped, but ${paid} cents were kept`);
    if (reserve !== release) faults.push('not shipped, but its goods stay reserved');
    if (!answers.includes('cancelling')) faults.push('neither shipped nor cancelled');
    if (answers.includes('shipped')) faults.push('not shipped, but the customer was told "shipped"');
  }
  if (is_history_lost && !answers.includes('cancelling')) faults.push('history_lost without a cancellation');
  if (!is_history_lost && !answers.includes('shipped') && !answers.includes('cancelled'))
    faults.push('the customer was told no outcome');
  return faults;
}

function count(effects: readonly Effect[]): Counts {
  const counts = { charge: 0, refund: 0, reserve: 0, release: 0, ship: 0, mail: 0, bill: 0, post: 0 };
  for (const { action } of effects) counts[action] += 1;
  return counts;
}
