/** The operator's commands around a disaster. They are all that the manual asks for. */
import { setTimeout as delay } from 'node:timers/promises';
import type { Action, Operator } from './operator.js';
import type { Turn } from './phases.js';
import { reversePurges } from './purges.js';
import type { Order } from './services/commands.js';

/** What happens at each turn of a drill's course. */
export const TURNS: Readonly<Record<Turn, Action['run']>> = { backup, loss, restore, resume };

async function backup(operator: Operator): Promise<void> {
  operator.shop.lost_since_ms = Number.POSITIVE_INFINITY;
  await operator.shop.backups.take(operator);
}

async function loss(operator: Operator): Promise<void> {
  await operator.shop.backups.beforeLoss(operator);
  await operator.shop.cluster.lose();
}

async function restore(operator: Operator): Promise<void> {
  const { shop } = operator;
  shop.lost_since_ms = Math.min(shop.lost_since_ms, await shop.backups.restore(operator));
  await shop.declareAddedQueues();
}

/** A relay that a story has stopped comes back only while the command waits for it. */
async function resume({ shop, random }: Operator): Promise<void> {
  const { undone_in_lost_time, listed } = shop.aftermath;
  for (const subject of await shop.undoneSince(shop.lost_since_ms)) undone_in_lost_time.add(subject);
  if (shop.repairs_purges) await reversePurges(shop);
  const relay = delay(random.integer(0, 1_000)).then(() => shop.startRelay());
  const [stdout] = await Promise.all([shop.cluster.resume(), relay]);
  // The drill also aborts by hand, which reaches the workflows that only waited.
  const { workflows, waiting, messages } = JSON.parse(stdout);
  const parcels = [...workflows, ...waiting, ...messages].filter(({ queue }) => queue === 'parcels');
  shop.listed_parcels = await Promise.all(parcels.map(({ queue, id }) => shop.client.queue<Order>(queue).get(id)));
  for (const { body } of shop.listed_parcels) if (undone_in_lost_time.has(body.id)) listed.add(body.id);
}
