/** What the operator does with dead letters, and the removals that the cluster must refuse. */
import { type ListedMessage, PhxQueueError } from '../../../src/ts/client.js';
import type { Customer } from './customer.js';
import type { Operator } from './operator.js';
import { REPAIRABLE_QUEUES } from './queues.js';
import { EXPIRED, type Order } from './services/commands.js';
import type { Shop } from './shop.js';

/** Ends the failures of the providers, and redrives the dead letters, except those that the operator drops. */
export async function redrive(shop: Shop): Promise<void> {
  shop.providers.repairAll('acts but reports a failure');
  await Promise.all(REPAIRABLE_QUEUES.map((name) => redriveQueue(shop, name)));
}

async function redriveQueue({ client, aftermath }: Shop, name: string): Promise<void> {
  const queue = client.queue<Order>(name);
  // Its dead letters are in another queue, which the listing leaves out.
  if (name === 'labels') await queue.redriveDeadLetters({ all: true });
  for await (const letter of queue.deadLetters()) {
    if (letter.reason?.startsWith('history_lost')) aftermath.history_lost.add(letter.body.id);
    const selection = { ids: [letter.id] };
    await (isSettled(name, letter) ? queue.dropDeadLetters(selection) : queue.redriveDeadLetters(selection));
  }
}

/** Whether a dead letter must not run again. The redrive of its parent replaces a child that has refused. */
function isSettled(queue: string, { reason = '' }: ListedMessage<Order>): boolean {
  return reason.startsWith('history_lost') || reason.includes(EXPIRED) || queue === 'packing';
}

/** Redrives a customer's dead letter from a step that has an undo, once its provider is back. */
export async function redriveFromStep(customer: Customer): Promise<void> {
  const { id, groups } = await customer.untilDead();
  customer.repair('address');
  const fromStep = customer.random.pick([`charge ${groups[0]?.version}`, 'book']);
  await customer.shop.client.queue('parcels').redriveDeadLetters({ ids: [id] }, { fromStep });
}

/** Tries every way to remove a dead and a waiting order whose undos are pending. Both must be fulfilled in the end. */
export async function tryToRemoveChargedOrders({ shop, newCustomer }: Operator): Promise<void> {
  const queue = shop.client.queue('parcels');
  const dead = newCustomer('undroppable');
  const waiting = newCustomer('unpurgeable');
  await dead.place({ product: 'parcel', trouble: ['address', 'is down'] });
  await waiting.placeForApproval();
  const { id } = await dead.untilDead();
  await expectRefusal('undos_pending', queue.cancel(id));
  await queue.dropDeadLetters({ reason: 'address is down' });
  await queue.group().purge({ key: waiting.name });
  await queue.group().replay(new Date(0));
  dead.repair('address');
  await waiting.approve('approved');
}

/** Tries every way to remove all orders. */
export async function tryToDestroy({ shop }: Operator): Promise<void> {
  const queue = shop.client.queue('parcels');
  for (const destroy of [() => queue.group().purge(), () => queue.group().delete(), () => queue.delete()])
    await expectRefusal('queue_protected', destroy());
}

async function expectRefusal(code: string, call: Promise<unknown>): Promise<void> {
  const outcome = await call.catch((error: unknown) => error);
  if (outcome instanceof PhxQueueError && outcome.code === code) return;
  throw new Error(`the cluster has not answered ${code}, but ${outcome}`);
}
