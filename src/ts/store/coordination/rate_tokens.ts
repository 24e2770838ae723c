/**
 * Rate limits: the master of a queue hands out tokens to all consumers that handle items under a limit. Buckets live in
 * memory; a new master begins with empty ones.
 */

import { TokenBucket, type Tokens } from '../../common/token_bucket.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import type { TakeTokensRequest } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { StoreView } from '../config/store_view.js';
import { groupOfQueue } from '../queue/paxos_group.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../rpc/admission.js';

/** Limits at a time; further ones are refused. */
const BUCKETS_MAX = 10_000;
/** A bucket that nobody asked for so long is forgotten, in milliseconds. */
const UNUSED_MS = 60_000;

/** The buckets of one store. */
export class TokenBuckets {
  readonly #buckets = new Map<string, TokenBucket>();
  readonly #buckets_max: number;

  constructor(buckets_max = BUCKETS_MAX) {
    this.#buckets_max = buckets_max;
  }

  /** Takes tokens of the limit `key`; null if there are too many limits. */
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

/** Answers a TakeTokens. */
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
