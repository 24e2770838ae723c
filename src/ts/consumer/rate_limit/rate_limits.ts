import type { TopicFiles } from '../../config/global_config.js';
import { servesPub } from '../../config/serves_pub.js';
import type { FreqInfo } from '../../config/topic.js';
import { PhxError } from '../../errors.js';
import type { QItem } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { Route, StoreClient } from '../../store_client/store_client.js';
import { type AssignedQueue, type Log, queueKey } from '../assigned_queue.js';
import { consumer_events } from '../events.js';
import { type TokenAnswer, TokenSource } from './token_source.js';

/** One limit as far as this process is concerned. */
interface Limit {
  readonly rule: FreqInfo;
  readonly source: TokenSource;
}

/**
 * Lets items through as the topic's freq_infos allow, over all consumers together: the master of one queue of the limit's
 * queue_info hands out tokens, one for each item.
 */
export class RateLimits {
  /** By the text of their rules. */
  readonly #sources = new Map<string, TokenSource>();
  readonly #limits_of_queue = new Map<string, readonly Limit[]>();

  /** `queues`: all that this process serves. Takes over the sources of `before` whose rules are the same, and closes the others. */
  constructor(
    files: TopicFiles,
    queues: readonly AssignedQueue[],
    client: Pick<StoreClient, 'takeTokens'>,
    log: Log,
    signal: AbortSignal,
    before: RateLimits | null,
  ) {
    const { topic } = files;
    const known = before === null ? new Map<string, TokenSource>() : before.#sources;
    const limits: Limit[] = [];
    for (const rule of topic.freq_infos) {
      const route = routeOf(files, rule);
      if (rule.limit_per_min === 0 || route === null) continue;
      const own = queues.filter((queue) => concerns(files, rule, queue));
      if (own.length === 0) continue;
      const ask = (wanted: number): Promise<TokenAnswer> => askStore(client, route, rule, wanted, signal, log);
      // The original divides a limit by all queues that it concerns.
      const share = own.length / (storesOf(files, rule).length * topic.queuesOf(rule.queue_info_id).length);
      const text = JSON.stringify(rule);
      const source = known.get(text) ?? new TokenSource({ limit_per_min: rule.limit_per_min, share, ask });
      source.use({ share, ask });
      this.#sources.set(text, source);
      limits.push({ rule, source });
    }
    for (const [text, source] of known) if (!this.#sources.has(text)) source.close();
    for (const queue of queues) {
      const own = limits.filter(({ rule }) => concerns(files, rule, queue));
      if (own.length > 0) this.#limits_of_queue.set(queueKey(queue), own);
    }
  }

  /** Whether there are limits for items of the queue with this key. */
  concern(queue_key: string): boolean {
    return this.#limits_of_queue.has(queue_key);
  }

  /** Resolves to true when the items may be handled, to false if `signal` fires before, or one of the limits is no more. */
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

/** Whether a limit is for items of this queue. */
function concerns({ topic }: TopicFiles, rule: FreqInfo, { consumer_group_id, queue_id }: AssignedQueue): boolean {
  return (
    rule.consumer_group_id === consumer_group_id &&
    rule.queue_info_id === topic.queueInfoByQueue(queue_id)?.queue_info_id &&
    topic.isValidQueue(queue_id, rule.pub_id, consumer_group_id)
  );
}

function storesOf({ stores }: TopicFiles, { pub_id }: FreqInfo): TopicFiles['stores'] {
  return stores.filter((store) => servesPub(store, pub_id));
}

/** The queue whose master keeps the limit: the same for all consumers. */
function routeOf(files: TopicFiles, rule: FreqInfo): Route | null {
  const [store] = [...storesOf(files, rule)].sort((a, b) => a.store_id - b.store_id);
  const [queue_id] = files.topic.queuesOf(rule.queue_info_id);
  if (store === undefined || queue_id === undefined) return null;
  return { topic_id: files.info.topic_id, store_id: store.store_id, queue_id, addrs: store.addrs };
}

async function askStore(
  client: Pick<StoreClient, 'takeTokens'>,
  { addrs, ...place }: Route,
  { pub_id, consumer_group_id, queue_info_id, handle_id, limit_per_min }: FreqInfo,
  wanted: number,
  signal: AbortSignal,
  log: Log,
): Promise<TokenAnswer> {
  const limit = { pub_id, consumer_group_id, queue_info_id, handle_id, limit_per_min };
  try {
    const { ret, response } = await client.takeTokens({ addrs, ...place }, { ...place, ...limit, wanted }, signal);
    if (response !== undefined) return response;
    if (ret !== RetCode.SYS && ret !== RetCode.NO_IMPL) return 'no answer';
    log('warn', `store ${place.store_id} does not hand out tokens: limits of pub ${pub_id} are divided by queues`);
    return 'unknown';
  } catch (error) {
    if (error instanceof PhxError) return 'no answer';
    throw error;
  }
}
