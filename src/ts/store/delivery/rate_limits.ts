import { sleep } from '../../common/time/environment.js';
import type { TakeRateRequest, TakeRateResponse } from '../../protocol/messages.js';
import type { QueueConnection } from '../../store_client/queues/connection/connection.js';
import type { QueueContext } from '../host/context.js';
import type { LeaseGroup } from '../queue/lease_group.js';
import type { Partition } from '../queue/partition.js';
import { DeliveryRate } from './delivery_rate.js';

/** Tokens that a partition took but could not use stay valid for this long. */
const SPARE_TOKENS_MS = 1_000;
/** A partition uses spare tokens only up to this age. It returns older ones, which would add to a later second. */
const FRESH_TOKENS_MS = 30;
const TAKE_TIMEOUT_MS = 1_000;
/** A partition without tokens asks again after at most this long, so that a raised limit takes effect soon. */
const THROTTLE_MS_MAX = 1_000;
/** Without a random addition to each wait, the first partition would get every token, because it needs no call. */
const JITTER_MS = 20;

/** A group's use of its rate limit in one partition. */
interface Allowance {
  /** Exists only in the queue's first partition. */
  rate: DeliveryRate | null;
  spare_tokens: number;
  /** When the oldest of them was given back. */
  spare_since_ms: number;
  /** No token will be available before this time. */
  throttled_until_ms: number;
}

/**
 * Enforces `rate_per_s`. The master of a queue's first partition keeps each group's {@link DeliveryRate} in memory,
 * and the masters of the other partitions call it. A bucket fills from the moment when its replica became master, so a failover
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

  /** When a group's last wait for tokens ends or has ended, by the monotonic clock. It is 0 if there was none. */
  throttledUntilMs(group: LeaseGroup): number {
    return group.settings.rate_per_s === 0 ? 0 : (this.#allowances.get(group)?.throttled_until_ms ?? 0);
  }

  /** Takes up to `wanted` tokens for a group of a partition, and resolves to their number. */
  async take(partition: Partition, group: LeaseGroup, wanted: number): Promise<number> {
    const allowance = this.#allowanceOf(group);
    const unused = this.#spareTokens(allowance);
    const unused_ms = unused === 0 ? 0 : Math.floor(this.#now_ms() - allowance.spare_since_ms);
    if (unused > 0 && unused_ms <= FRESH_TOKENS_MS) {
      allowance.spare_tokens -= Math.min(wanted, unused);
      return Math.min(wanted, unused);
    }
    if (this.throttledMs(group) > 0) return 0;
    allowance.spare_tokens = 0;
    const request = { wanted, unused, unused_ms };
    const { queue, index } = partition;
    const target = { queue, index: 0, group_id: group.entry.group_id };
    const { granted, wait_ms } =
      index === 0
        ? await this.grant(partition, group, request)
        : await this.#connection.callPartition('TakeRate', target, request, { timeout_ms: TAKE_TIMEOUT_MS });
    const jitter_ms = wait_ms === 0 ? 0 : this.#context.options.environment.random() % JITTER_MS;
    allowance.throttled_until_ms = this.#now_ms() + Math.min(wait_ms, THROTTLE_MS_MAX) + jitter_ms;
    return granted;
  }

  /** Keeps tokens for the next receive, because fewer messages than expected could be leased. */
  giveBack(group: LeaseGroup, tokens: number): void {
    if (tokens <= 0) return;
    const allowance = this.#allowanceOf(group);
    allowance.spare_tokens = this.#spareTokens(allowance) + tokens;
    if (allowance.spare_tokens === tokens) allowance.spare_since_ms = this.#now_ms();
  }

  /** Answers a partition's request for tokens, in the queue's first partition. */
  async grant(
    partition: Partition,
    group: LeaseGroup,
    { wanted, unused, unused_ms }: Omit<TakeRateRequest, 'target'>,
  ): Promise<TakeRateResponse> {
    const rate = this.#rateOf(partition, group);
    if (unused > 0) rate?.refund(unused, this.#now_ms() - unused_ms);
    rate?.noteRequest(this.#now_ms());
    for (;;) {
      const wait_ms = this.#rateOf(partition, group)?.waitMs(wanted, this.#now_ms()) ?? 0;
      if (wait_ms === 0) return this.takeFromBucket(partition, group, wanted);
      await sleep(this.#context.options.environment, wait_ms);
    }
  }

  /** Takes the tokens that a group has at once, in the queue's first partition. */
  takeFromBucket(partition: Partition, group: LeaseGroup, wanted: number): TakeRateResponse {
    return this.#rateOf(partition, group)?.take(wanted, this.#now_ms()) ?? { granted: wanted, wait_ms: 0 };
  }

  /** Returns a group's rate as of now, or undefined if the group has no limit. */
  #rateOf(partition: Partition, group: LeaseGroup): DeliveryRate | undefined {
    const { rate_per_s } = group.settings;
    if (rate_per_s === 0) return undefined;
    const allowance = this.#allowanceOf(group);
    allowance.rate ??= this.#newRate(partition, group);
    allowance.rate.advance(rate_per_s, this.#now_ms());
    return allowance.rate;
  }

  #newRate(partition: Partition, group: LeaseGroup): DeliveryRate {
    const { rate_per_s } = group.settings;
    const since_ms = this.#leading_since_ms.get(this.#context.paxosGroupOf(partition));
    // This partition does not know of the leases in the others.
    const may_have_delivered =
      group.leases.last > 0 || (this.#inherited.has(group) && partition.settings.partitions > 1);
    if (since_ms === undefined || may_have_delivered)
      return new DeliveryRate(rate_per_s, since_ms ?? this.#now_ms(), may_have_delivered);
    return new DeliveryRate(rate_per_s, Math.min(since_ms, this.#now_ms() - 1_000 / rate_per_s - 1), false);
  }

  #spareTokens({ spare_tokens, spare_since_ms }: Allowance): number {
    return this.#now_ms() < spare_since_ms + SPARE_TOKENS_MS ? spare_tokens : 0;
  }

  #allowanceOf(group: LeaseGroup): Allowance {
    let allowance = this.#allowances.get(group);
    if (allowance === undefined) {
      allowance = { rate: null, spare_tokens: 0, spare_since_ms: 0, throttled_until_ms: 0 };
      this.#allowances.set(group, allowance);
    }
    return allowance;
  }

  #now_ms(): number {
    return this.#context.options.environment.monotonic_ms();
  }
}
