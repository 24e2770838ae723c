/** Finds out whether stores are at feature level 4. A store of an older release would ignore the fields of that level. */
import type { Init, QueueMessage } from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { LEVEL_4_FIELDS, usesLevel4 } from '../../protocol/queues/message.js';
import type { CallOptions, QueueConnection } from './connection.js';

type Stores = readonly { readonly store_id: number }[];

/** The stores that are known to be at that level. A level never falls. */
const KNOWN_STORES = new WeakMap<QueueConnection, Set<number>>();

/** Whether all of these stores are at feature level 4. */
export async function hasControlLevel(
  connection: QueueConnection,
  stores: Stores,
  options?: CallOptions,
): Promise<boolean> {
  const known = KNOWN_STORES.get(connection) ?? new Set<number>();
  KNOWN_STORES.set(connection, known);
  for (const { store_id } of stores) {
    // An outdated entry may name a store that its partitions have left, which they can do only at that level.
    if (known.has(store_id) || connection.topology().removed_stores?.includes(store_id)) continue;
    // Every store answers this method, whether or not it holds the catalog.
    const target = { queue_uid: 0, store_id };
    if (!(await connection.callCatalog('ListQueues', { limit: 0 }, options, target)).has_control_level) return false;
    known.add(store_id);
  }
  return true;
}

/** Rejects with `upgrade_required` unless `hasControlLevel`. `feature` is the subject of the message. */
export async function checkControlLevel(
  connection: QueueConnection,
  feature: string,
  stores: Stores,
  options?: CallOptions,
): Promise<void> {
  if (await hasControlLevel(connection, stores, options)) return;
  const remedy = 'upgrade every node, then run "phxqueue cluster upgrade"';
  throw new QueueError('upgrade_required', `${feature} needs feature level 4: ${remedy}`);
}

/** Like `checkControlLevel`, for the fields of some messages. It returns undefined if they need no check. */
export function checkLevelOfFields(
  connection: QueueConnection,
  messages: readonly Init<QueueMessage>[],
  stores: Stores,
  options?: CallOptions,
): Promise<void> | undefined {
  return messages.some(usesLevel4) ? checkControlLevel(connection, LEVEL_4_FIELDS, stores, options) : undefined;
}
