import { TokenBucket } from '../../../../common/throttling/token_bucket.js';
import type { TakeRateResponse } from '../../../../protocol/messages.js';
import type { QueueConnection } from '../../../../store_client/queues/connection.js';
import type { QueueContext } from '../../context.js';
import type { LeaseGroup } from '../../replicated/leases/lease_group.js';
import type { Partition } from '../../replicated/leases/partition.js';

/** Tokens that a partition took but could not use stay valid for this long. */
const SPARE_TOKENS_MS = 1_000;
const TAKE_TIMEOUT_MS = 1_000;
/** A partition without tokens asks again after at most this long, so that a raised limit takes effect soon. */
const THROTTLE_MS_MAX = 1_000;
/** Without a random addition to each wait, the first partition would get every token, because it needs no call. */
const JITTER_MS = 20;

/** A group's use of its rate limit in one partition. */
interface Allowance {
  /** Exists only in the queue's first partition. */
  bucket: TokenBucket | null;
  spare_tokens: number;
  spare_until_ms: number;
  /** No token will be available before this time. */
  throttled_until_ms: number;
}

/**
 * Enforces `rate_per_s`. The master of a queue's first partition keeps each group's token bucket in memory, and the
 * masters of the other partitions call it. A bucket fills from the moment when its replica became master, so a failover
 * grants no extra burst. Only a group that has never delivered gets its first token at once.
 */
export class RateLimits {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #allowances = new WeakMap<LeaseGroup, Allowance>();
  /** The groups for which an earlier master may have granted tokens. */
  readonly #inherited = new WeakSet<LeaseGroup>();
  /** When this replica became master, by Paxos group. */
  readonly #leading_since_ms = new Map<number, number>();

  constructor(context: QueueContext, connection: QueueConnection) {
    this.#context = context;
    this.#connection = connection;
  }

  /** Empties the buckets of a Paxos group whose leadership this replica has just gained or lost. */
  mastershipChanged(paxos_group: number, is_master: boolean): void {
    if (is_master) this.#leading_since_ms.set(paxos_group, this.#now_ms());
    else this.#leading_since_ms.delete(paxos_group);
    for (const { groups } of this.#context.state(paxos_group).values()) {
      for (const group of groups.values()) {
        this.#allowances.delete(group);
        this.#inherited.add(group);
      }
    }
  }

  /** The time until a group may get a token again, or 0 if it may have one now. */
  throttledMs(group: LeaseGroup): number {
    const allowance = group.settings.rate_per_s === 0 ? undefined : this.#allowances.get(group);
    if (allowance === undefined || this.#spareTokens(allowance) > 0) return 0;
    return Math.max(0, allowance.throttled_until_ms - this.#now_ms());
  }

  /** Takes up to `wanted` tokens for a group of a partition, and resolves to their number. */
  async take(partition: Partition, group: LeaseGroup, wanted: number): Promise<number> {
    const allowance = this.#allowanceOf(group);
    const spare = Math.min(wanted, this.#spareTokens(allowance));
    if (spare > 0 || this.throttledMs(group) > 0) {
      allowance.spare_tokens -= spare;
      return spare;
    }
    const { queue, index } = partition;
    const target = { queue, index: 0, group_id: group.entry.group_id };
    const { granted, wait_ms } =
      index === 0
        ? this.takeFromBucket(partition, group, wanted)
        : await this.#connection.callPartition('TakeRate', target, { wanted }, { timeout_ms: TAKE_TIMEOUT_MS });
    const jitter_ms = wait_ms === 0 ? 0 : this.#context.options.environment.random() % JITTER_MS;
    allowance.throttled_until_ms = this.#now_ms() + Math.min(wait_ms, THROTTLE_MS_MAX) + jitter_ms;
    return granted;
  }

  /** Keeps tokens for the next receive, because fewer messages than expected could be leased. */
  giveBack(group: LeaseGroup, tokens: number): void {
    if (tokens <= 0) return;
    const allowance = this.#allowanceOf(group);
    allowance.spare_tokens = this.#spareTokens(allowance) + tokens;
    if (allowance.spare_tokens === tokens) allowance.spare_until_ms = this.#now_ms() + SPARE_TOKENS_MS;
  }

  /** Takes tokens from the bucket of a group in the queue's first partition. */
  takeFromBucket(partition: Partition, group: LeaseGroup, wanted: number): TakeRateResponse {
    const limit_per_min = group.settings.rate_per_s * 60;
    if (limit_per_min === 0) return { granted: wanted, wait_ms: 0 };
    const allowance = this.#allowanceOf(group);
    const now_ms = this.#now_ms();
    allowance.bucket ??= new TokenBucket(limit_per_min, this.#fillsSinceMs(partition, group, now_ms));
    // A bucket adopts a new rate only after a call, and would otherwise pay out all that it saved under a higher one.
    allowance.bucket.take(0, limit_per_min, now_ms);
    return allowance.bucket.take(wanted, limit_per_min, now_ms);
  }

  #fillsSinceMs(partition: Partition, group: LeaseGroup, now_ms: number): number {
    const since_ms = this.#leading_since_ms.get(this.#context.paxosGroupOf(partition));
    if (since_ms === undefined) return now_ms;
    // This partition does not know of the leases in the others.
    const may_have_delivered =
      group.leases.last > 0 || (this.#inherited.has(group) && partition.settings.partitions > 1);
    return may_have_delivered ? since_ms : Math.min(since_ms, now_ms - 1_000 / group.settings.rate_per_s - 1);
  }

  #spareTokens({ spare_tokens, spare_until_ms }: Allowance): number {
    return this.#now_ms() < spare_until_ms ? spare_tokens : 0;
  }

  #allowanceOf(group: LeaseGroup): Allowance {
    let allowance = this.#allowances.get(group);
    if (allowance === undefined) {
      allowance = { bucket: null, spare_tokens: 0, spare_until_ms: 0, throttled_until_ms: 0 };
      this.#allowances.set(group, allowance);
    }
    return allowance;
  }

  #now_ms(): number {
    return this.#context.options.environment.monotonic_ms();
  }
}
