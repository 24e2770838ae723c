/** Checks that a request is addressed to this store. */
import { RetCode } from '../../protocol/ret_code.js';
import { type Refusal, refusal } from '../../replica/leadership/mastership.js';
import type { StoreView } from '../host/config/store_view.js';

export { checkMaster, type Refusal, refusal } from '../../replica/leadership/mastership.js';

/** The address of a queue, as a request gives it. */
export interface Destination {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
}

/** Returns a refusal unless the request names this topic and store. */
export function checkStore(
  view: Pick<StoreView, 'topic_id' | 'store_id'>,
  { topic_id, store_id }: Omit<Destination, 'queue_id'>,
): Refusal | null {
  if (topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
  return store_id === view.store_id ? null : refusal(RetCode.RANGE_STORE);
}

/** Returns a refusal unless the request names this topic, this store and a configured queue. */
export function checkDestination(view: StoreView, destination: Destination): Refusal | null {
  if (view.store_id === null) return refusal(RetCode.RANGE_ADDR);
  return checkStore(view, destination) ?? (view.isValidQueue(destination.queue_id) ? null : refusal(RetCode.RANGE_PUB));
}
