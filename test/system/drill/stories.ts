/**
 * What customers do. To add a story, add a row to `STORIES`. Other stories and the operator act between its stages, and
 * a restore may take a stage back, so tell the customer only what holds through all of that.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { orderDuringFaultyDeployment, orderWithTroubledCommit, repairClaims } from './claims.js';
import type { Customer } from './customer.js';
import { ANY_TIME, type Phase, RUNNING } from './phases.js';
import { LANGUAGES } from './services/service.js';

/** A part of a story, which nothing else interrupts. */
export interface Stage {
  readonly does: string;
  /** The plan chooses one of these phases, and its first occurrence from the previous stage on. */
  readonly phases: readonly Phase[];
  run(customer: Customer): unknown;
}

/** Long enough for a backup and an approval, and short enough to pass before the restored cluster resumes. */
const SHORT_WAIT_MS = 3_000;
const LONG_WAIT_MS = 3_600_000;
/** Separates a late approval from the deadline, because the cluster and PostgreSQL read their clocks at different times. */
const MARGIN_MS = 100;
/** The time that workers get to find a restored cluster. A slower worker hides a broken hold, but fails no drill. */
const RECONNECT_MS = 1_000;
const BEFORE_LOSS: readonly Phase[] = ['kept', 'lost'];
const CREDIT_PROVIDERS = ['charge', 'receipt'] as const;
const PARCEL_PROVIDERS = ['charge', 'accounting', 'packing', 'label', 'receipt'] as const;

const stage = (does: string, phases: readonly Phase[], run: Stage['run']): Stage => ({ does, phases, run });

/** The stories, by the name of their customer. */
export const STORIES: Readonly<Record<string, readonly Stage[]>> = {
  hasty: [stage('orders', ANY_TIME, (customer) => customer.place())],
  outage: [stage('orders while there is no cluster', ['outage'], (customer) => customer.place())],
  parcel: [stage('gets a parcel', ['lost'], (customer) => buy(customer, 'parcel'))],
  credit: [stage('gets credit', ['lost'], (customer) => buy(customer, 'credit'))],
  stalled: [
    stage('orders, and a provider is busy', BEFORE_LOSS, (customer) => meetTrouble(customer, 'busy')),
    stage('gets the provider back', ANY_TIME, (customer) => {
      for (const provider of PARCEL_PROVIDERS) customer.repair(provider);
    }),
  ],
  dead: [
    stage('orders, and a provider fails after it has acted', RUNNING, (customer) =>
      meetTrouble(customer, 'acts but reports a failure'),
    ),
  ],
  pushed: [
    stage('orders, and the carrier fails after it has acted', RUNNING, async (customer) => {
      await customer.place({ product: 'parcel', trouble: ['shipment', 'acts but reports a failure'] });
      await customer.untilCalled('shipment');
    }),
  ],
  'double-click': [
    stage('commits one order twice', BEFORE_LOSS, async (customer) => {
      await orderWithoutStock(customer);
      await customer.repeat();
      await customer.untilRelayed();
    }),
    stage('gets stock', ANY_TIME, restock),
  ],
  returning: [
    stage('orders, and again with the same dedup id once that has finished', ['lost'], async (customer) => {
      await buy(customer, 'credit');
      await buy(customer, 'credit');
    }),
    stage('orders a third time', ['outage'], (customer) => customer.place({ product: 'credit' })),
  ],

  approving: [
    stage('orders a parcel that needs an approval', ANY_TIME, (customer) =>
      customer.place({ approval_ms: LONG_WAIT_MS }),
    ),
    stage('approves', ANY_TIME, (customer) => customer.approve('approved')),
  ],
  'just-in-time': [
    stage('orders a parcel that expires soon', ['before backup'], orderWithDeadline),
    stage('approves, and the relay sends that', ['after backup'], async (customer) => {
      await customer.approve('approved');
      await customer.untilRelayed();
      doubtIfOverdue(customer);
    }),
    stage('lets the deadline pass', ['held'], (customer) => sleepUntil(customer.order.body.expires_at_ms)),
  ],
  'in-time-for-the-outbox': [
    stage('orders a parcel that expires soon', ['before loss'], orderWithDeadline),
    stage('approves while there is no cluster', ['outage'], async (customer) => {
      await customer.approve('approved');
      doubtIfOverdue(customer);
    }),
    stage('lets the deadline pass', ['held'], (customer) => sleepUntil(customer.order.body.expires_at_ms)),
  ],
  late: [
    stage('approves an order that has expired, but may not have ended', RUNNING, async (customer) => {
      const is_unfinished = customer.random.chance(0.7);
      await customer.place({ approval_ms: 0, ...(is_unfinished && { trouble: ['expiry', 'busy'] }) });
      await customer.untilCalled('expiry');
      await delay(MARGIN_MS);
      await customer.approve('expired');
      await customer.untilRelayed();
      customer.repair('expiry');
    }),
  ],
  'late-for-the-outbox': [
    stage('orders a parcel that expires soon', ['before backup'], orderWithDeadline),
    stage('approves after the deadline, while there is no cluster', ['outage'], async (customer) => {
      await sleepUntil(customer.wait_end_ms);
      await customer.approve('expired');
    }),
  ],

  'out-of-stock': [
    stage('orders, and waits for stock', BEFORE_LOSS, orderWithoutStock),
    stage('cancels', BEFORE_LOSS, async (customer) => {
      await customer.cancel('cancelled');
      await customer.untilRelayed();
    }),
    stage('could get stock', ['held'], restock),
  ],
  impatient: [
    stage('orders, and waits for stock', BEFORE_LOSS, orderWithoutStock),
    stage('cancels while there is no cluster', ['outage'], (customer) => customer.cancel('cancelled')),
    stage('could get stock', ['held'], restock),
  ],
  // The backup has the order, and only the hold keeps it from the workers until the relay is back.
  unheard: [
    stage('orders, and waits for stock', ['kept'], orderWithoutStock),
    stage('cancels after the relay has stopped', ['outage'], async (customer) => {
      await customer.shop.stopRelay();
      await customer.cancel('cancelled');
    }),
    stage('could get stock', ['held'], async (customer) => {
      restock(customer);
      await delay(RECONNECT_MS);
    }),
  ],
  'relay-down': [
    stage('orders and cancels while the relay is down', RUNNING, async (customer) => {
      await orderAndCancelWithoutRelay(customer);
      await customer.untilRelayed();
    }),
  ],
  'relay-lost': [stage('orders and cancels after the relay has stopped', ['outage'], orderAndCancelWithoutRelay)],
  fickle: [
    stage('orders and cancels while there is no cluster', ['outage'], async (customer) => {
      await customer.place();
      await customer.cancel('cancelled');
    }),
  ],
  halfway: [
    stage('orders, and a provider is busy', BEFORE_LOSS, (customer) => meetTrouble(customer, 'busy')),
    stage('cancels halfway', ANY_TIME, (customer) => customer.cancel('undecided')),
  ],
  // The receipt is still due at the restore, so it is missing if the abort takes effect then.
  'too-late': [
    stage('cancels an order that has finished', ['lost'], async (customer) => {
      await customer.place({ trouble: ['receipt', 'busy'] });
      await customer.untilCalled('receipt');
      await customer.cancel('confirmed');
      await customer.untilRelayed();
    }),
    stage('can get the receipt', ['held'], (customer) => customer.repair('receipt')),
  ],

  unlucky: [
    stage("orders, and a claim's commit fails", RUNNING, (customer) => orderWithTroubledCommit(customer, 'fails')),
  ],
  'cut-off': [
    stage("orders, and the connection breaks before a claim's commit is stored", RUNNING, (customer) =>
      orderWithTroubledCommit(customer, 'disconnects before it is stored'),
    ),
  ],
  unanswered: [
    stage("orders, and the connection breaks after a claim's commit is stored", RUNNING, (customer) =>
      orderWithTroubledCommit(customer, 'disconnects after it is stored'),
    ),
  ],
  'half-booked': [
    stage("orders, and a faulty release commits half of a claim's work", BEFORE_LOSS, orderDuringFaultyDeployment),
    stage('has the operator repair the claim', RUNNING, ({ shop }) => repairClaims(shop)),
  ],

  gift: [
    stage('orders in a queue that the backup lacks', ['lost'], async (customer) => {
      await addQueue(customer, 'gifts');
      await buy(customer, 'credit', 'gifts');
      await customer.place({ product: 'credit', queue: 'gifts', trouble: ['stock', 'busy'] });
    }),
    stage('gets stock', ['held'], restock),
  ],
  voucher: [
    stage(
      'orders in a queue that the operator deletes to withdraw its orders, and again in a new one',
      ['kept'],
      async (customer) => {
        await addQueue(customer, 'vouchers');
        await recreateQueue(customer, 'vouchers');
        customer.order.told = 'cancelled';
        await buy(customer, 'credit', 'vouchers');
      },
    ),
    stage('could get stock', ['held'], restock),
  ],
  coupon: [
    stage('sees a new queue', ['kept'], (customer) => addQueue(customer, 'coupons')),
    stage('orders before and after the operator deletes the queue by mistake', ['lost'], async (customer) => {
      await recreateQueue(customer, 'coupons');
      await buy(customer, 'credit', 'coupons');
    }),
    stage('gets stock', ['held'], restock),
  ],
};

/** The receipt is a follow-up, so the order has been acknowledged when this resolves. */
async function buy(customer: Customer, product: 'parcel' | 'credit', queue = `${product}s`): Promise<void> {
  await customer.place({ product, queue });
  await customer.untilCalled('receipt');
}

async function meetTrouble(customer: Customer, trouble: 'busy' | 'acts but reports a failure'): Promise<void> {
  const product = customer.random.chance(0.7) ? 'parcel' : 'credit';
  const provider = customer.random.pick(product === 'parcel' ? PARCEL_PROVIDERS : CREDIT_PROVIDERS);
  await customer.place({ product, trouble: [provider, trouble] });
  await customer.untilCalled(provider);
}

async function orderWithoutStock(customer: Customer): Promise<void> {
  await customer.place({ trouble: ['stock', 'busy'] });
  await customer.untilCalled('stock');
}

async function orderAndCancelWithoutRelay(customer: Customer): Promise<void> {
  await customer.shop.stopRelay();
  await customer.place();
  await customer.cancel('cancelled');
}

async function orderWithDeadline(customer: Customer): Promise<void> {
  await customer.place({ approval_ms: SHORT_WAIT_MS });
  await customer.untilWaiting();
}

/** A busy machine may have missed the deadline. */
function doubtIfOverdue({ order }: Customer): void {
  if (Date.now() + MARGIN_MS > (order.body.expires_at_ms ?? 0)) order.told = 'undecided';
}

function sleepUntil(time_ms = 0): Promise<void> {
  return delay(Math.max(0, time_ms + MARGIN_MS - Date.now()));
}

function addQueue({ shop, random }: Customer, queue: string): Promise<void> {
  return shop.addQueue(queue, random.pick(LANGUAGES));
}

/** Deletes a queue with an order that has not begun, and creates it again. */
async function recreateQueue(customer: Customer, queue: string): Promise<void> {
  await customer.place({ product: 'credit', queue, trouble: ['stock', 'busy'] });
  await customer.untilCalled('stock');
  await customer.untilRelayed();
  await customer.shop.client.queue(queue).delete();
  await addQueue(customer, queue);
}

function restock({ shop, orders }: Customer): void {
  for (const { id } of orders) shop.providers.repair('stock', id);
}
