/**
 * Distributed rate limits: the master of a queue issues tokens to all consumers that share a limit. The buckets are in
 * memory only, so a new master starts with empty ones.
 */

import { TokenBucket, type Tokens } from '../../../common/throttling/token_bucket.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { TakeTokensRequest } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { StoreView } from '../../host/config/store_view.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../../shared/admission.js';
import { groupOfQueue } from '../../shared/paxos_group.js';

/** Maximum number of buckets. Requests for further limits are refused. */
const BUCKETS_MAX = 10_000;
/** A bucket that is unused for this long may be evicted. */
const UNUSED_MS = 60_000;

/** The token buckets of one store replica, one for each rate limit. */
export class TokenBuckets {
  readonly #buckets = new Map<string, TokenBucket>();
  readonly #buckets_max: number;

  constructor(buckets_max = BUCKETS_MAX) {
    this.#buckets_max = buckets_max;
  }

  /** Takes tokens from the bucket `key`. Returns null if the bucket is new and there are too many buckets. */
  take(key: string, wanted: number, limit_per_min: number, now_ms: number): Tokens | null {
    let bucket = this.#buckets.get(key);
    if (bucket === undefined) {
      if (this.#buckets.size >= this.#buckets_max) this.#forgetUnused(now_ms);
      if (this.#buckets.size >= this.#buckets_max) return null;
      bucket = new TokenBucket(limit_per_min, now_ms);
      this.#buckets.set(key, bucket);
    }
    return bucket.take(wanted, limit_per_min, now_ms);
  }

  #forgetUnused(now_ms: number): void {
    for (const [key, { touched_at_ms }] of this.#buckets) {
      if (now_ms - touched_at_ms > UNUSED_MS) this.#buckets.delete(key);
    }
  }
}

/** Handles a TakeTokens request. */
export function takeTokens(
  request: TakeTokensRequest,
  { view, log, buckets, now_ms }: { view: StoreView; log: ReplicatedLog; buckets: TokenBuckets; now_ms: number },
): Tokens | Refusal {
  const refused = checkDestination(view, request) ?? checkMaster(view, log, groupOfQueue(request.queue_id, log.groups));
  if (refused !== null) return refused;
  const { queue_id, consumer_group_id, pub_id, queue_info_id, handle_id, wanted, limit_per_min } = request;
  if (wanted < 1 || limit_per_min < 1) return refusal(RetCode.ARG);
  const key = `${queue_id}/${consumer_group_id}/${pub_id}/${queue_info_id}/${handle_id}`;
  return buckets.take(key, wanted, limit_per_min, now_ms) ?? refusal(RetCode.PROPOSE_FAST_REJECT);
}
