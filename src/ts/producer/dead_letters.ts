import { type GlobalConfig, loadGlobalConfig, type StoreConfig, type TopicFiles } from '../config/global_config.js';
import { PhxError } from '../errors.js';
import { rewriteItem } from '../protocol/item_rewrite.js';
import {
  type Addr,
  type DeadLetter,
  type DeadLettersRequest,
  type DeadLettersResponse,
  decode,
  encode,
  type Init,
  type QItem,
} from '../protocol/messages.js';
import { RetCode, retCodeName } from '../protocol/ret_code.js';
import { RpcClient } from '../rpc/client.js';
import { MasterClient } from '../rpc/master_client.js';
import { Backoff } from './backoff.js';
import { CallLimit } from './call_limit.js';
import { EnqueueError } from './enqueue_error.js';
import type { Placement } from './pending.js';
import { FAILOVER_BACKOFF, Sender } from './sender.js';
import { CURSOR_UNKNOWN, StoreClient } from './store_client.js';

const TIMEOUT_MS = 10_000;
const FAILOVER_WAIT_MS = 5_000;
const PAGE_LETTERS = 1_000;

/** Settings of `DeadLetters`. */
export interface DeadLettersOptions {
  /** Path of the global configuration file. Paths in it are relative to the working directory. */
  readonly global_config_path: string;
  /** Name of the topic. Not needed if there is only one. */
  readonly topic?: string;
  /** For how long a call that found a Paxos group without a leader tries again, in milliseconds. Default 5,000. */
  readonly failover_wait_ms?: number;
  /** Gets one line for each oddity in the configuration. */
  readonly onWarning?: (line: string) => void;
}

/** Which letters. */
export interface LetterFilter {
  /** Left out: of any. */
  readonly consumer_group_id?: number;
  readonly pub_id?: number;
}

/** A dead letter of a store. */
export interface StoredLetter {
  readonly store_id: number;
  /** Of the store. */
  readonly letter_id: bigint;
  /** Where the item was, and its cursor there. */
  readonly queue_id: number;
  readonly cursor: bigint;
  /** The group that could not handle it; only that one gets it when it is put into a queue again. */
  readonly consumer_group_id: number;
  readonly pub_id: number;
  /** Deliveries that failed. */
  readonly attempts: number;
  /** When it became a dead letter, by the store's clock. */
  readonly time: Date;
  readonly reason: string;
}

/** A letter with its item. */
export interface OpenedLetter extends StoredLetter {
  readonly item: QItem;
}

/**
 * The dead letters of a topic's stores: items whose deliveries failed until their retry chain was at its end. They lie there until
 * they are put into a queue again, or dropped.
 */
export class DeadLetters {
  readonly #files: TopicFiles;
  readonly #client = new RpcClient();
  readonly #masters = new MasterClient(this.#client);
  readonly #sender: Sender;
  readonly #failover_wait_ms: number;

  /** Loads the configuration. Throws PhxError CONFIG. */
  constructor(options: DeadLettersOptions) {
    const { global_config_path, topic, failover_wait_ms = FAILOVER_WAIT_MS, onWarning = () => undefined } = options;
    this.#failover_wait_ms = failover_wait_ms;
    this.#files = topicOf(loadGlobalConfig(global_config_path, { onWarning }), topic);
    this.#sender = new Sender(this.#files, new StoreClient(this.#masters), {
      ...{ failover_wait_ms, retry_unknown: false, idempotent: true },
    });
  }

  /**
   * The letters of a store, the oldest of each Paxos group first, without their items. Throws PhxError RPC_RESULT if no replica
   * answers for some of them within `failover_wait_ms`.
   */
  async list(store_id: number, { consumer_group_id = 0, pub_id = 0 }: LetterFilter = {}): Promise<StoredLetter[]> {
    const letters = await this.#collect(store_id, { consumer_group_id, pub_id, limit: PAGE_LETTERS });
    return letters.map((letter) => storedLetter(store_id, letter));
  }

  /** A letter with its item, or null if there is none. Throws as `list` does. */
  async show(store_id: number, letter_id: bigint): Promise<OpenedLetter | null> {
    const [letter] = await this.#collect(store_id, { letter_id });
    return letter === undefined ? null : { ...storedLetter(store_id, letter), item: decode('QItem', letter.item) };
  }

  /**
   * Puts the item of a letter into the first queue of its pub, as a new item for the letter's consumer group alone, and drops the
   * letter once it is there. Resolves to where it is, or null if there is no such letter. Throws EnqueueError, and the letter stays;
   * if only the drop failed, the item comes again with the next try.
   */
  async redrive(store_id: number, letter_id: bigint): Promise<Placement | null> {
    const [letter] = await this.#collect(store_id, { letter_id });
    if (letter === undefined) return null;
    const { pub_id, consumer_group_id } = letter;
    const item = decode('QItem', letter.item);
    const now_ms = Date.now();
    const bytes = rewriteItem(letter.item, {
      count: 0,
      consumer_group_ids: 1n << BigInt(consumer_group_id - 1),
      atime: BigInt(Math.floor(now_ms / 1000)),
      atime_ms: now_ms % 1000,
      cursor_id: CURSOR_UNKNOWN,
    });
    const limit = new CallLimit(TIMEOUT_MS);
    const [result] = await this.#sender.send([{ pub_id, count: 0, uin: item.meta?.uin ?? 0n, bytes }], limit);
    if (result?.placement === undefined) {
      throw result?.error ?? new EnqueueError(RetCode.UNEXPECTED, 'the item has no result');
    }
    await this.drop(store_id, letter_id);
    return result.placement;
  }

  /** Takes a letter away for good. Resolves to whether there was one. Throws EnqueueError. */
  drop(store_id: number, letter_id: bigint): Promise<boolean> {
    return this.#overFailover(() => this.#dropAtMaster(store_id, letter_id));
  }

  /** Closes the connections. */
  close(): Promise<void> {
    return this.#client.close();
  }

  async #dropAtMaster(store_id: number, letter_id: bigint): Promise<boolean> {
    const { addrs } = this.#storeOf(store_id);
    const { topic_id } = this.#files.info;
    const { result, body } = await this.#masters.call({
      route: `${topic_id}:${store_id}:letter ${letter_id}`,
      candidates: addrs,
      service: 'store',
      method: 'DropDeadLetter',
      idempotent: true,
      encodeFor: () => encode('DropDeadLetterRequest', { topic_id, store_id, letter_id }),
      redirectOf: (answer) => decode('DropDeadLetterResponse', answer).redirect_addr ?? null,
      timeout_ms: TIMEOUT_MS,
    });
    if (result !== RetCode.OK) throw EnqueueError.ofAnswer(result, `store ${store_id}`);
    return decode('DropDeadLetterResponse', body).dropped;
  }

  /** The letters of each Paxos group, from a replica that leads it; whether the others answer does not matter. */
  #collect(store_id: number, request: Init<DeadLettersRequest>): Promise<DeadLetter[]> {
    const { addrs } = this.#storeOf(store_id);
    const found = new Map<number, DeadLetter[]>();
    let groups = 1;
    return this.#overFailover(async () => {
      let failure = '';
      for (const addr of addrs) {
        try {
          const led = await this.#lettersAt(store_id, addr, request);
          groups = led.groups;
          for (const [group, letters] of led.by_group) found.set(group, letters);
        } catch (error) {
          if (!(error instanceof PhxError) || error.code === 'CLOSED') throw error;
          failure = `; ${error.message}`;
        }
        if (found.size === groups) return [...found.values()].flat();
      }
      const message = `${groups - found.size} of ${groups} Paxos groups have no leader that answers${failure}`;
      throw new PhxError('RPC_RESULT', message, { retryable: true });
    });
  }

  /** The letters of the Paxos groups that a replica leads from its first page to its last, and how many groups there are. */
  async #lettersAt(
    store_id: number,
    addr: Addr,
    request: Init<DeadLettersRequest>,
  ): Promise<{ by_group: Map<number, DeadLetter[]>; groups: number }> {
    let page = await this.#ask(store_id, addr, request);
    const by_group = new Map<number, DeadLetter[]>(page.led_group_ids.map((group) => [group, []]));
    for (;;) {
      const { letters, led_group_ids, groups } = page;
      for (const group of by_group.keys()) if (!led_group_ids.includes(group)) by_group.delete(group);
      for (const letter of letters) by_group.get(Number(letter.letter_id) % groups)?.push(letter);
      const last = letters.at(-1);
      if (last === undefined || letters.length !== request.limit) return { by_group, groups };
      page = await this.#ask(store_id, addr, { ...request, after_letter_id: last.letter_id });
    }
  }

  /** Repeats a call that fails in a way that may pass, for as long as a failover may take. */
  async #overFailover<T>(call: () => Promise<T>): Promise<T> {
    let limit: CallLimit | undefined;
    const backoff = new Backoff(FAILOVER_BACKOFF);
    for (;;) {
      try {
        return await call();
      } catch (error) {
        const may_pass = error instanceof EnqueueError ? error.passing : error instanceof PhxError && error.retryable;
        if (!may_pass || limit?.over === true) throw error;
      }
      // From the first failure on: a leader that hangs may have taken longer than all of the wait.
      limit ??= new CallLimit(this.#failover_wait_ms);
      await limit.pause(backoff.next());
    }
  }

  async #ask(store_id: number, addr: Addr, request: Init<DeadLettersRequest>): Promise<DeadLettersResponse> {
    const asked = encode('DeadLettersRequest', { topic_id: this.#files.info.topic_id, store_id, ...request });
    const options = { timeout_ms: TIMEOUT_MS };
    const { result, body } = await this.#client.call(addr, 'store', 'DeadLetters', asked, options);
    if (result === RetCode.OK) return decode('DeadLettersResponse', body);
    throw new PhxError('RPC_RESULT', `${addr.ip}:${addr.port} answered ${result} (${retCodeName(result)})`);
  }

  #storeOf(store_id: number): StoreConfig {
    const store = this.#files.stores.find((each) => each.store_id === store_id);
    if (store === undefined) throw new PhxError('CONFIG', `the topic has no store ${store_id}`);
    return store;
  }
}

function topicOf(config: GlobalConfig, topic: string | undefined): TopicFiles {
  if (topic !== undefined) return config.requireTopic(topic, { file: 'dead letter options', key: 'topic' });
  const [first, second] = config.topics;
  if (first === undefined || second !== undefined) throw new PhxError('CONFIG', 'name one of the topics');
  return first;
}

function storedLetter(store_id: number, letter: DeadLetter): StoredLetter {
  const { letter_id, queue_id, cursor_id, consumer_group_id, pub_id, attempts, time_ms, reason } = letter;
  const place = { store_id, letter_id, queue_id, cursor: cursor_id, consumer_group_id };
  return { ...place, pub_id, attempts, time: new Date(Number(time_ms)), reason };
}
