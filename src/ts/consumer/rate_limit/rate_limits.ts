/**
 * Rate limits (the topic's `freq_infos`) apply to all consumers together. For each limit, the master of one queue keeps
 * a token bucket, and a consumer takes one token per item before it calls the handler.
 */

import type { Logger } from '../../common/diagnostics/logger.js';
import type { TopicFiles } from '../../config/global_config.js';
import type { FreqInfo } from '../../config/topic.js';
import { servesPub } from '../../config/topic.js';
import { PhxError } from '../../errors.js';
import type { QItem } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { Route, StoreClient } from '../../store_client/store_client.js';
import { type AssignedQueue, queueKey } from '../assigned_queue.js';
import { consumer_events } from '../events.js';
import { type TokenAnswer, TokenSource } from './token_source.js';

/** One rate limit, and this process's source of tokens for it. */
interface Limit {
  readonly rule: FreqInfo;
  readonly source: TokenSource;
}

/** The rate limits that apply to the queues of this process. A new instance replaces it on each reassignment. */
export class RateLimits {
  /** Keyed by the rule as JSON. */
  readonly #sources = new Map<string, TokenSource>();
  readonly #limits_of_queue = new Map<string, readonly Limit[]>();

  /**
   * `queues` are all queues of this process. Reuses the token sources of `before` whose rules are unchanged, and closes
   * the others.
   */
  constructor(
    files: TopicFiles,
    queues: readonly AssignedQueue[],
    client: Pick<StoreClient, 'takeTokens'>,
    logger: Logger,
    signal: AbortSignal,
    before: RateLimits | null,
  ) {
    const { topic } = files;
    const known = before === null ? new Map<string, TokenSource>() : before.#sources;
    const limits: Limit[] = [];
    for (const rule of topic.freq_infos) {
      const route = routeOf(files, rule);
      if (rule.limit_per_min === 0 || route === null) continue;
      const own = queues.filter((queue) => ruleAppliesTo(files, rule, queue));
      if (own.length === 0) continue;
      const request = (wanted: number): Promise<TokenAnswer> =>
        requestTokens(client, route, rule, wanted, signal, logger);
      // The fraction of the limit that this process uses if the store is unavailable or has no token buckets. As in the
      // C++ original, the limit is then divided evenly among the queues that it applies to.
      const fraction = own.length / (storesOf(files, rule).length * topic.queuesOf(rule.queue_info_id).length);
      const text = JSON.stringify(rule);
      const source = known.get(text) ?? new TokenSource({ limit_per_min: rule.limit_per_min, fraction, request });
      source.use({ fraction, request });
      this.#sources.set(text, source);
      limits.push({ rule, source });
    }
    for (const [text, source] of known) if (!this.#sources.has(text)) source.close();
    for (const queue of queues) {
      const own = limits.filter(({ rule }) => ruleAppliesTo(files, rule, queue));
      if (own.length > 0) this.#limits_of_queue.set(queueKey(queue), own);
    }
  }

  /** Whether any limit applies to the queue. */
  appliesTo(queue_key: string): boolean {
    return this.#limits_of_queue.has(queue_key);
  }

  /** Resolves to true when the items may be handled, or to false if `signal` fires or their limit is removed first. */
  async admit(items: readonly QItem[], queue: AssignedQueue, signal: AbortSignal): Promise<boolean> {
    for (const { rule, source } of this.#limits_of_queue.get(queueKey(queue)) ?? []) {
      const limited = items.filter(({ pub_id, meta }) => {
        return pub_id === rule.pub_id && (rule.handle_id === -1 || rule.handle_id === meta?.handle_id);
      });
      if (limited.length === 0) continue;
      consumer_events.throttle.publish({ items: limited.length, ...queue });
      if (!(await source.take(limited.length, signal))) return false;
    }
    return true;
  }
}

/** Whether a limit applies to items of this queue. */
function ruleAppliesTo({ topic }: TopicFiles, rule: FreqInfo, { consumer_group_id, queue_id }: AssignedQueue): boolean {
  return (
    rule.consumer_group_id === consumer_group_id &&
    rule.queue_info_id === topic.queueInfoByQueue(queue_id)?.queue_info_id &&
    topic.isValidQueue(queue_id, rule.pub_id, consumer_group_id)
  );
}

function storesOf({ stores }: TopicFiles, { pub_id }: FreqInfo): TopicFiles['stores'] {
  return stores.filter((store) => servesPub(store, pub_id));
}

/** Returns the queue whose master keeps the limit's bucket. All consumers pick the same one. */
function routeOf(files: TopicFiles, rule: FreqInfo): Route | null {
  const [store] = [...storesOf(files, rule)].sort((a, b) => a.store_id - b.store_id);
  const [queue_id] = files.topic.queuesOf(rule.queue_info_id);
  if (store === undefined || queue_id === undefined) return null;
  return { topic_id: files.info.topic_id, store_id: store.store_id, queue_id, addrs: store.addrs };
}

async function requestTokens(
  client: Pick<StoreClient, 'takeTokens'>,
  { addrs, ...location }: Route,
  { pub_id, consumer_group_id, queue_info_id, handle_id, limit_per_min }: FreqInfo,
  wanted: number,
  signal: AbortSignal,
  logger: Logger,
): Promise<TokenAnswer> {
  const limit = { pub_id, consumer_group_id, queue_info_id, handle_id, limit_per_min };
  try {
    const { ret, response } = await client.takeTokens(
      { addrs, ...location },
      { ...location, ...limit, wanted },
      signal,
    );
    if (response !== undefined) return response;
    if (ret !== RetCode.SYS && ret !== RetCode.NO_IMPL) return 'unavailable';
    logger.warn(
      { store: location.store_id, pub_id },
      'store does not support rate tokens; dividing the limit among queues',
    );
    return 'unsupported';
  } catch (error) {
    if (error instanceof PhxError) return 'unavailable';
    throw error;
  }
}
