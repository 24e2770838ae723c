/**
 * Queues whose own consumers do not poll, and which this one serves until they do: each replica of the stores is asked now and then which
 * ones that are. Only for groups whose queues are divided by the configured weights: where there are locks or schedulers, these see to it.
 * A store of the C++ original does not know the question; its queues wait for their consumer.
 */

import { pause } from '../../common/backoff.js';
import type { TopicFiles } from '../../config/global_config.js';
import { findConsumer } from '../../config/server/own_address.js';
import { PhxError } from '../../errors.js';
import { decode, encode, type GroupQueue, type TakeOverResponse } from '../../protocol/messages.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { RpcAddress, RpcClient } from '../../rpc/client/client.js';
import { type AssignedQueue, queueKey } from '../assigned_queue.js';
import { groupsServed, hasScheduler, needsLocks } from './assignment.js';
import type { ConsumerAddress } from './dynamic_weights.js';

/** A queue is missed after consumer_takeover_s; so often in that time is asked. */
const ASKS = 4;
/** Longest time between two questions, in milliseconds: so long a consumer that is back shares its queues. */
const ASK_MS_MAX = 2_500;
const CALL_TIMEOUT_MS = 1_000;
/** How often a server is asked again that does not know the question, in milliseconds. */
const UNKNOWN_AGAIN_MS = 60_000;

export interface TakeoverOptions {
  readonly own: ConsumerAddress;
  /** The configuration as it is now. */
  readonly files: () => TopicFiles;
  /** Whether this consumer can serve more; if not, others also get what it took over. */
  readonly isFit: () => boolean;
  readonly client: Pick<RpcClient, 'call'>;
  /** The queues are others now. */
  readonly onChange: () => void;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
}

/** See the head of this file. */
export class Takeover {
  readonly #options: TakeoverOptions;
  readonly #now_ms: () => number;
  readonly #stop = new AbortController();
  /** By key. */
  readonly #taken_over = new Map<string, AssignedQueue>();
  /** Until when servers are left alone that do not know the question. */
  readonly #unknowing = new Map<string, number>();
  #running: Promise<void> | null = null;

  constructor(options: TakeoverOptions) {
    this.#options = options;
    this.#now_ms = options.now_ms ?? (() => performance.now());
  }

  /** The queues that this consumer serves in place of others. */
  get queues(): readonly AssignedQueue[] {
    const groups = this.#groups();
    const { stores } = this.#options.files();
    return [...this.#taken_over.values()].filter(
      (queue) => groups.includes(queue.consumer_group_id) && stores.some(({ store_id }) => store_id === queue.store_id),
    );
  }

  /** Begins to ask. */
  start(): void {
    this.#running ??= this.#run();
  }

  /** Resolves when nothing is asked any more. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  /** Asks all replicas of all stores once. */
  async ask(): Promise<void> {
    const before = this.#text();
    const groups = this.#groups();
    if (groups.length === 0) this.#taken_over.clear();
    else {
      const willing = this.#options.isFit() ? groups : [];
      const asked = this.#options.files().stores.flatMap(({ store_id, addrs }) => {
        return addrs.map((addr) => this.#askReplica(store_id, addr, willing));
      });
      await Promise.all(asked);
    }
    if (this.#text() !== before && !this.#stop.signal.aborted) this.#options.onChange();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      await this.ask();
      const { consumer_takeover_s } = this.#options.files().topic.topic;
      const ask_ms = consumer_takeover_s === 0 ? ASK_MS_MAX : (consumer_takeover_s * 1_000) / ASKS;
      await pause(Math.min(ASK_MS_MAX, ask_ms), signal);
    }
  }

  /** The groups whose queues may be taken over, by this consumer. */
  #groups(): number[] {
    const files = this.#options.files();
    const own = findConsumer(files, this.#options.own);
    if (own === null || files.topic.topic.consumer_takeover_s === 0) return [];
    return groupsServed(files.topic, own).filter((group) => !needsLocks(files, group) && !hasScheduler(files, group));
  }

  async #askReplica(store_id: number, addr: RpcAddress, consumer_group_ids: readonly number[]): Promise<void> {
    const where = `${addr.ip}:${addr.port}`;
    if ((this.#unknowing.get(where) ?? 0) > this.#now_ms()) return;
    const { own, files, client } = this.#options;
    const { info } = files();
    const { ip, port } = own;
    const request = encode('TakeOverRequest', {
      topic_id: info.topic_id,
      store_id,
      consumer_group_ids,
      consumer: { addr: { ip, port, paxos_port: 0 }, scale: findConsumer(files(), own)?.scale ?? 0 },
      taken_over: [...this.#taken_over.values()]
        .filter((queue) => queue.store_id === store_id)
        .map(({ queue_id, consumer_group_id }) => ({ queue_id, consumer_group_id })),
    });
    try {
      const options = { signal: this.#stop.signal, timeout_ms: CALL_TIMEOUT_MS };
      const { result, body } = await client.call(addr, 'store', 'TakeOver', request, options);
      if (result === RetCode.OK) this.#use(store_id, decode('TakeOverResponse', body));
      else if (result === TransportResult.BROKEN) this.#unknowing.set(where, this.#now_ms() + UNKNOWN_AGAIN_MS);
    } catch (error) {
      // Who does not answer is asked again soon; until then everything stays as it is.
      if (!(error instanceof PhxError)) throw error;
    }
  }

  #use(store_id: number, { taken_over, given_back }: TakeOverResponse): void {
    const { ip, port } = this.#options.own;
    const ofStore = ({ queue_id, consumer_group_id }: GroupQueue): AssignedQueue => {
      return { consumer_group_id, store_id, queue_id, taken_over_by: `${ip}:${port}` };
    };
    for (const queue of given_back.map(ofStore)) this.#taken_over.delete(queueKey(queue));
    for (const queue of taken_over.map(ofStore)) this.#taken_over.set(queueKey(queue), queue);
  }

  #text(): string {
    return [...this.#taken_over.keys()].sort().join(' ');
  }
}
