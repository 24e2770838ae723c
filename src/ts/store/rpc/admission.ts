/** The checks that an Add and a Get have in common: is the request for this store, and does this store lead the queue? */
import { RetCode } from '../../protocol/ret_code.js';
import { type Refusal, refusal } from '../../replica/leadership/mastership.js';
import type { StoreView } from '../config/store_view.js';

export { checkMaster, type Refusal, refusal } from '../../replica/leadership/mastership.js';

/** The part of a request that says where it belongs. */
export interface Destination {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
}

/** Checks topic, store and queue. Returns null if all are this store's. */
export function checkDestination(view: StoreView, destination: Destination): Refusal | null {
  if (view.store_id === null) return refusal(RetCode.RANGE_ADDR);
  if (destination.topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
  if (destination.store_id !== view.store_id) return refusal(RetCode.RANGE_STORE);
  if (!view.isValidQueue(destination.queue_id)) return refusal(RetCode.RANGE_PUB);
  return null;
}
