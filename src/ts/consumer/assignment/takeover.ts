import { formatAddress } from '../../common/net/address.js';
import { pause } from '../../common/time/backoff.js';
import type { TopicFiles } from '../../config/global_config.js';
import { findConsumer } from '../../config/server/own_address.js';
import { PhxError } from '../../errors.js';
import { decode, encode, type GroupQueue, type TakeOverResponse } from '../../protocol/messages.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { RpcAddress, RpcClient } from '../../rpc/client/client.js';
import { type AssignedQueue, queueKey } from '../assigned_queue.js';
import { groupsServed, hasScheduler, needsLocks } from './assignment.js';
import type { ConsumerAddress } from './dynamic_weights.js';

/** Number of polls within `consumer_takeover_s`, the time after which a store reassigns an unpolled queue. */
const POLLS_PER_TIMEOUT = 4;
/** Longest poll interval. It bounds how long this consumer keeps a taken-over queue after its owner polls it again. */
const POLL_MS_MAX = 2_500;
const CALL_TIMEOUT_MS = 1_000;
/** How long a server that does not support TakeOver is skipped. */
const UNSUPPORTED_RETRY_MS = 60_000;

/** Dependencies of `Takeover`. */
export interface TakeoverOptions {
  readonly own: ConsumerAddress;
  /** Returns the current configuration. */
  readonly files: () => TopicFiles;
  /** Whether this consumer can serve more queues. If not, the stores also reassign the queues that it took over. */
  readonly canServe: () => boolean;
  readonly client: Pick<RpcClient, 'call'>;
  /** Called when the set of taken-over queues has changed. */
  readonly onChange: () => void;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
}

/**
 * Tracks the queues that this consumer serves because their owners have stopped polling them. It learns of them by
 * polling every replica of every store. Consumer groups with locks or a scheduler do not take part, because those
 * mechanisms already replace dead consumers. The C++ store has no TakeOver method, so its queues stay unserved until
 * their owner runs again.
 */
export class Takeover {
  readonly #options: TakeoverOptions;
  readonly #now_ms: () => number;
  readonly #stop = new AbortController();
  /** Keyed by `queueKey`. */
  readonly #taken_over = new Map<string, AssignedQueue>();
  /** For each server that does not support TakeOver, the time at which to try it again. */
  readonly #unsupported_until_ms = new Map<string, number>();
  #running: Promise<void> | null = null;

  constructor(options: TakeoverOptions) {
    this.#options = options;
    this.#now_ms = options.now_ms ?? (() => performance.now());
  }

  /** The queues that this consumer serves for other consumers. */
  get queues(): readonly AssignedQueue[] {
    const groups = this.#groups();
    const { stores } = this.#options.files();
    return [...this.#taken_over.values()].filter(
      (queue) => groups.includes(queue.consumer_group_id) && stores.some(({ store_id }) => store_id === queue.store_id),
    );
  }

  /** Starts polling. */
  start(): void {
    this.#running ??= this.#run();
  }

  /** Stops polling, and waits for the requests in flight. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  /** Tells the stores that this consumer has stopped, so that they choose other substitutes at once. */
  async leave(signal: AbortSignal): Promise<void> {
    this.#taken_over.clear();
    if (this.#running !== null && this.#groups().length > 0) await this.#pollReplicas([], signal);
  }

  /** Polls every replica of every store once. */
  async poll(): Promise<void> {
    const before = this.#fingerprint();
    const groups = this.#groups();
    if (groups.length === 0) this.#taken_over.clear();
    else await this.#pollReplicas(this.#options.canServe() ? groups : [], this.#stop.signal);
    if (this.#fingerprint() !== before && !this.#stop.signal.aborted) this.#options.onChange();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      const before = this.#taken_over.size;
      await this.poll();
      // Tell the followers about new queues at once, so that a new master makes their owner wait for this consumer.
      if (this.#taken_over.size > before) await this.poll();
      const { consumer_takeover_s } = this.#options.files().topic.topic;
      const poll_ms = consumer_takeover_s === 0 ? POLL_MS_MAX : (consumer_takeover_s * 1_000) / POLLS_PER_TIMEOUT;
      await pause(Math.min(POLL_MS_MAX, poll_ms), signal);
    }
  }

  /** Returns the consumer groups in which this consumer may take queues over. */
  #groups(): number[] {
    const files = this.#options.files();
    const own = findConsumer(files, this.#options.own);
    if (own === null || files.topic.topic.consumer_takeover_s === 0) return [];
    return groupsServed(files.topic, own).filter((group) => !needsLocks(files, group) && !hasScheduler(files, group));
  }

  async #pollReplicas(consumer_group_ids: readonly number[], signal: AbortSignal): Promise<void> {
    const polls = this.#options.files().stores.flatMap(({ store_id, addrs }) => {
      return addrs.map((addr) => this.#pollReplica(store_id, addr, consumer_group_ids, signal));
    });
    await Promise.all(polls);
  }

  async #pollReplica(
    store_id: number,
    addr: RpcAddress,
    consumer_group_ids: readonly number[],
    signal: AbortSignal,
  ): Promise<void> {
    const address = formatAddress(addr.ip, addr.port);
    if ((this.#unsupported_until_ms.get(address) ?? 0) > this.#now_ms()) return;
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
      const options = { signal, timeout_ms: CALL_TIMEOUT_MS };
      const { result, body } = await client.call(addr, 'store', 'TakeOver', request, options);
      if (result === RetCode.OK) this.#use(store_id, decode('TakeOverResponse', body));
      else if (result === TransportResult.BROKEN)
        this.#unsupported_until_ms.set(address, this.#now_ms() + UNSUPPORTED_RETRY_MS);
    } catch (error) {
      // The next poll tries this replica again. Until then the set of queues stays as it is.
      if (!(error instanceof PhxError)) throw error;
    }
  }

  #use(store_id: number, { taken_over, given_back }: TakeOverResponse): void {
    const { ip, port } = this.#options.own;
    const ofStore = ({ queue_id, consumer_group_id }: GroupQueue): AssignedQueue => {
      return { consumer_group_id, store_id, queue_id, taken_over_by: formatAddress(ip, port) };
    };
    for (const queue of given_back.map(ofStore)) this.#taken_over.delete(queueKey(queue));
    for (const queue of taken_over.map(ofStore)) this.#taken_over.set(queueKey(queue), queue);
  }

  #fingerprint(): string {
    return [...this.#taken_over.keys()].sort().join(' ');
  }
}
