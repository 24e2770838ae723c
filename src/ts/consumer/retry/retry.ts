import type { TopicFiles } from '../../config/global_config.js';
import { servesPub } from '../../config/serves_pub.js';
import { PhxError } from '../../errors.js';
import { CallLimit } from '../../producer/send/call_deadline.js';
import type { Outgoing } from '../../producer/send/pending.js';
import { CURSOR_DROPPED, type Sender } from '../../producer/send/sender.js';
import { encodeFetchedItem } from '../../protocol/item_rewrite.js';
import type { QItem } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { EnqueueError } from '../../store_client/enqueue_error.js';
import { type AssignedQueue, type Log, queueKey } from '../assigned_queue.js';
import type { DeliveredItem } from '../dispatch/consumed_item.js';
import { consumer_events, eventItem } from '../events.js';
import type { Tally } from '../stats.js';
import type { DeadLetter } from './dead_letter_file.js';
import type { DeadLetterHome } from './dead_letter_sink.js';

/** How long one try may take, in milliseconds. */
const HAND_OVER_MS = 10_000;
/** Characters of a handler's error that a dead letter keeps. */
const FAILURE_CHARS_MAX = 800;

/**
 * Hands failed items over to the next queue of their pub's retry chain, with their count one higher, for the group that
 * failed alone. An item whose chain is at its end, or for which no queue can be had, goes to the dead letters.
 */
export class Retry {
  /** The configuration as it is now. */
  readonly #files: () => TopicFiles;
  readonly #sender: Sender;
  readonly #dead_letters: DeadLetterHome;
  readonly #tally: Tally;
  readonly #log: Log;
  readonly #now_ms: () => number;

  constructor(
    files: () => TopicFiles,
    sender: Sender,
    dead_letters: DeadLetterHome,
    tally: Tally,
    log: Log,
    now_ms: () => number = Date.now,
  ) {
    this.#files = files;
    this.#sender = sender;
    this.#dead_letters = dead_letters;
    this.#tally = tally;
    this.#log = log;
    this.#now_ms = now_ms;
  }

  /**
   * Tries once to hand all items over; resolves to those that are left, and tells `onDead` of those that are dead letters.
   * Items of one key keep their order. Never rejects.
   */
  async handOver(
    items: readonly QItem[],
    queue: AssignedQueue,
    signal: AbortSignal,
    onDead: (item: QItem) => void = () => undefined,
  ): Promise<ReadonlySet<QItem>> {
    const errors = await this.#send(items, queue, signal);
    const left: QItem[] = [];
    const dead: [QItem, EnqueueError][] = [];
    for (const item of items) {
      const error = errors.get(item);
      if (error === undefined) continue;
      // Refused along with others: what is wrong with one of them must not cost the rest.
      const alone = this.#isFinal(error, item, queue) && error.code !== 'CONFIG' && items.length > 1;
      const own = alone ? (await this.#send([item], queue, signal)).get(item) : error;
      if (own === undefined) continue;
      const is_final = this.#isFinal(own, item, queue);
      if (is_final) dead.push([item, own]);
      else left.push(item);
      // Items of its key must not get ahead of one that is left.
      if (alone && !is_final) {
        left.push(...items.slice(items.indexOf(item) + 1).filter((later) => errors.has(later)));
        break;
      }
    }
    const [first] = left;
    const reason = first === undefined ? undefined : errors.get(first)?.message;
    if (reason !== undefined) {
      const what = `${left.length} failed items of queue ${queueKey(queue)}`;
      this.#log('warn', `${what} are not in a retry queue yet: ${reason}`);
    }
    const unburied = new Set(await this.#bury(dead, queue));
    for (const [item] of dead) if (!unburied.has(item)) onDead(item);
    return new Set([...left, ...unburied]);
  }

  /** Enqueues items into their retry queues; resolves to the errors of those that are not there. */
  async #send(items: readonly QItem[], queue: AssignedQueue, signal: AbortSignal): Promise<Map<QItem, EnqueueError>> {
    const limit = new CallLimit(HAND_OVER_MS, signal);
    const results = await this.#sender.send(
      items.map((item) => this.#again(item, queue)),
      limit,
    );
    const errors = new Map<QItem, EnqueueError>();
    for (const [position, item] of items.entries()) {
      const error = results[position]?.error;
      if (error !== undefined) {
        errors.set(item, error);
        continue;
      }
      this.#tally.count('retries');
      consumer_events.retry.publish(eventItem(item, queue));
    }
    return errors;
  }

  /** The item as it is enqueued again. */
  #again(item: QItem, { consumer_group_id }: AssignedQueue): Outgoing {
    const now_ms = this.#now_ms();
    const count = item.count + 1;
    const bytes = encodeFetchedItem({
      ...item,
      count,
      consumer_group_ids: 1n << BigInt(consumer_group_id - 1),
      // A store without `delay_ms` counts a queue's delay from here.
      atime: BigInt(Math.floor(now_ms / 1000)),
      atime_ms: Math.floor(now_ms) % 1000,
      cursor_id: CURSOR_DROPPED,
    });
    return { pub_id: item.pub_id, count, uin: item.meta?.uin ?? 0n, bytes };
  }

  /** Returns the items that are not among the dead letters yet. */
  async #bury(dead: readonly [QItem, EnqueueError][], queue: AssignedQueue): Promise<QItem[]> {
    const [first] = dead;
    if (first === undefined) return [];
    const where = `${dead.length} items of queue ${queueKey(queue)}`;
    let home: string;
    try {
      const dying = dead.map(([item, error]) => ({ item, letter: this.#letter(item, error, queue) }));
      home = await this.#dead_letters.keep(this.#files(), dying);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      this.#log('error', `${where} cannot go to the dead letters: ${error.message}: ${String(error.cause)}`);
      return dead.map(([item]) => item);
    }
    this.#tally.count('dead_letters', dead.length);
    for (const [item, error] of dead) {
      consumer_events.dead_letter.publish({ ...eventItem(item, queue), ret: error.ret, reason: reasonOf(item, error) });
    }
    this.#log('error', `${where} are dead letters ${home}: ${reasonOf(...first)}`);
    return [];
  }

  #letter(item: QItem, error: EnqueueError, queue: AssignedQueue): DeadLetter {
    const { cursor_id, pub_id, count, buffer, buffer_type, meta } = item;
    return {
      reason: reasonOf(item, error),
      ret: error.ret,
      topic_id: this.#files().info.topic_id,
      ...queue,
      cursor_id,
      pub_id,
      handle_id: meta?.handle_id ?? 0,
      uin: meta?.uin ?? 0n,
      count,
      client_id: meta?.client_id ?? '',
      buffer_type,
      buffer,
    };
  }

  /** Whether trying again is in vain. An item that is then kept in a file can still be enqueued by hand. */
  #isFinal(error: EnqueueError, { pub_id, count }: QItem, { consumer_group_id }: AssignedQueue): boolean {
    if (error.outcome_unknown || error.retryable || error.passing) return false;
    if (error.ret === RetCode.RANGE_CONSUMER_GROUP)
      return !readsQueue(this.#files(), consumer_group_id, pub_id, count + 1);
    // Where there is a next queue by this configuration, the store has still to get it.
    if (error.code === 'CONFIG') return !hasQueue(this.#files(), pub_id, count + 1);
    return error.code !== 'ABORTED' && error.code !== 'CLOSED';
  }
}

/** Why an item is a dead letter: how its last delivery failed, and why there is no further one. */
function reasonOf({ failure = 'the handler returned ERROR' }: DeliveredItem, error: EnqueueError): string {
  return `${failure.slice(0, FAILURE_CHARS_MAX)}; ${error.message}`;
}

/** Whether there is a queue for the delivery `count` of a pub's item. */
function hasQueue({ topic, stores }: TopicFiles, pub_id: number, count: number): boolean {
  const queue_info = topic.queueInfoByCount(pub_id, count);
  const is_served = stores.some((store) => store.scale > 0 && servesPub(store, pub_id));
  return queue_info !== undefined && topic.queuesOf(queue_info.queue_info_id).length > 0 && is_served;
}

/** Whether a consumer group reads the queues for the delivery `count` of a pub's item. */
function readsQueue({ topic }: TopicFiles, consumer_group_id: number, pub_id: number, count: number): boolean {
  const queue_info = topic.queueInfoByCount(pub_id, count);
  const queues = queue_info === undefined ? [] : topic.queuesOf(queue_info.queue_info_id);
  return queues.some((queue_id) => topic.groupsOfQueue(queue_id).includes(consumer_group_id));
}
