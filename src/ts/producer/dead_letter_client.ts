import { Backoff } from '../common/backoff.js';
import { NameCheck, type NamesOf, timeoutOption } from '../common/option_check.js';
import {
  CLIENT_OPTIONS,
  type ClientOptions,
  connectTimeoutOf,
  loadConfig,
  requireTopic,
  watchConfig,
} from '../config/client_config.js';
import type { GlobalConfig, StoreConfig, TopicFiles } from '../config/global_config.js';
import type { ConfigWatch } from '../config/watch.js';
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
import { RpcClient } from '../rpc/client/client.js';
import { attemptTimeoutMs, isExpired, MasterClient } from '../rpc/client/master_client.js';
import { EnqueueError } from '../store_client/enqueue_error.js';
import { CURSOR_UNKNOWN, StoreClient } from '../store_client/store_client.js';
import { CallDeadline } from './send/call_deadline.js';
import type { Placement } from './send/pending.js';
import { FAILOVER_BACKOFF, Sender } from './send/sender.js';

/** The default `timeout_ms` is `failover_wait_ms` plus this, in milliseconds. */
const ANSWER_MS = 25_000;
const FAILOVER_WAIT_MS = 5_000;
const PAGE_LETTERS = 1_000;

/** Settings of `DeadLetters`. */
export interface DeadLettersOptions extends ClientOptions {
  /** Name of the topic. Default: the only topic, which the client keeps if others are added. */
  readonly topic?: string;
  /** For how long a call that found a Paxos group without a leader tries again, in milliseconds. Default 5,000. */
  readonly failover_wait_ms?: number;
  /** How long a call may take altogether, in milliseconds; 0 or Infinity: no limit. Default: `failover_wait_ms` + 25,000. */
  readonly timeout_ms?: number;
}

const OPTIONS: NamesOf<DeadLettersOptions> = {
  topic: true,
  failover_wait_ms: true,
  timeout_ms: true,
  ...CLIENT_OPTIONS,
};
const FILTER_FIELDS: NamesOf<LetterFilter> = { consumer_group_id: true, pub_id: true };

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
  #files: TopicFiles;
  readonly #watch: ConfigWatch | undefined;
  readonly #client: RpcClient;
  readonly #masters: MasterClient;
  readonly #sender: Sender;
  readonly #failover_wait_ms: number;
  readonly #timeout_ms: number;
  readonly #filter_fields: NameCheck;

  /** Loads the configuration. Throws PhxError CONFIG. */
  constructor(options: DeadLettersOptions) {
    const { topic, failover_wait_ms = FAILOVER_WAIT_MS, onWarning } = options;
    new NameCheck('DeadLetters option', OPTIONS, onWarning).check(options);
    this.#filter_fields = new NameCheck('dead letter filter', FILTER_FIELDS, onWarning);
    this.#failover_wait_ms = failover_wait_ms;
    this.#timeout_ms = timeoutOption('timeout_ms', options.timeout_ms, Number(failover_wait_ms) + ANSWER_MS, onWarning);
    const config = loadConfig(options);
    this.#files = requireTopic(config, topic, undefined, 'dead letter');
    this.#client = new RpcClient({ connect_timeout_ms: connectTimeoutOf(options) });
    this.#masters = new MasterClient(this.#client);
    const send_options = { failover_wait_ms, retry_unknown: false, idempotent: true };
    this.#sender = new Sender(this.#files, new StoreClient(this.#masters), send_options);
    this.#watch = watchConfig(config, options, (changed) => this.#use(changed, topic));
  }

  /**
   * The letters of a store, the oldest of each Paxos group first, without their items. Throws PhxError RPC_RESULT if no replica
   * answers for some of them within `failover_wait_ms`, and RPC_TIMEOUT after `timeout_ms`.
   */
  async list(store_id: number, filter: LetterFilter = {}): Promise<StoredLetter[]> {
    this.#filter_fields.check(filter);
    const { consumer_group_id = 0, pub_id = 0 } = filter;
    const letters = await this.#collect(store_id, { consumer_group_id, pub_id, limit: PAGE_LETTERS }, this.#newLimit());
    return letters.map((letter) => storedLetter(store_id, letter));
  }

  /** A letter with its item, or null if there is none. Throws as `list` does. */
  async show(store_id: number, letter_id: bigint): Promise<OpenedLetter | null> {
    const [letter] = await this.#collect(store_id, { letter_id }, this.#newLimit());
    return letter === undefined ? null : { ...storedLetter(store_id, letter), item: decode('QItem', letter.item) };
  }

  /**
   * Puts the item of a letter into the first queue of its pub, as a new item for the letter's consumer group alone, and drops the
   * letter once it is there. Resolves to where it is, or null if there is no such letter. Throws EnqueueError, and the letter stays;
   * if only the drop failed, the item comes again with the next try.
   */
  async redrive(store_id: number, letter_id: bigint): Promise<Placement | null> {
    const limit = this.#newLimit();
    const [letter] = await this.#collect(store_id, { letter_id }, limit);
    if (letter === undefined) return null;
    const { item, pub_id, consumer_group_id } = letter;
    const uin = decode('QItem', item).meta?.uin ?? 0n;
    const now_ms = Date.now();
    const bytes = rewriteItem(item, {
      count: 0,
      consumer_group_ids: 1n << BigInt(consumer_group_id - 1),
      atime: BigInt(Math.floor(now_ms / 1000)),
      atime_ms: now_ms % 1000,
      cursor_id: CURSOR_UNKNOWN,
    });
    const [result] = await this.#sender.send([{ pub_id, count: 0, uin, bytes }], limit);
    if (result?.placement === undefined) {
      throw result?.error ?? new EnqueueError(RetCode.UNEXPECTED, 'the item has no result');
    }
    await this.#drop(store_id, letter_id, limit);
    return result.placement;
  }

  /** Takes a letter away for good. Resolves to whether there was one. Throws EnqueueError. */
  drop(store_id: number, letter_id: bigint): Promise<boolean> {
    return this.#drop(store_id, letter_id, this.#newLimit());
  }

  /** Ends the calls in flight with CLOSED, and closes the connections. */
  close(): Promise<void> {
    this.#watch?.close();
    return this.#client.close();
  }

  #use(config: GlobalConfig, topic: string | undefined): void {
    this.#files = requireTopic(config, topic, this.#files, 'dead letter');
    this.#sender.use(this.#files);
  }

  #newLimit(): CallDeadline {
    return new CallDeadline(this.#timeout_ms);
  }

  #drop(store_id: number, letter_id: bigint, limit: CallDeadline): Promise<boolean> {
    return this.#overFailover(limit, () => this.#dropAtMaster(store_id, letter_id, limit));
  }

  async #dropAtMaster(store_id: number, letter_id: bigint, { until_ms }: CallDeadline): Promise<boolean> {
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
      until_ms,
    });
    if (result !== RetCode.OK) throw EnqueueError.ofAnswer(result, `store ${store_id}`);
    return decode('DropDeadLetterResponse', body).dropped;
  }

  /** The letters of each Paxos group, from a replica that leads it; whether the others answer does not matter. */
  #collect(store_id: number, request: Init<DeadLettersRequest>, limit: CallDeadline): Promise<DeadLetter[]> {
    const found = new Map<number, DeadLetter[]>();
    let groups = 1;
    return this.#overFailover(limit, async () => {
      let failure = '';
      for (const addr of this.#storeOf(store_id).addrs) {
        try {
          const led = await this.#lettersAt(store_id, addr, request, limit);
          groups = led.groups;
          for (const [group, letters] of led.by_group) found.set(group, letters);
        } catch (error) {
          if (!(error instanceof PhxError) || error.code === 'CLOSED') throw error;
          failure = `; ${error.message}`;
        }
        if (found.size === groups) return [...found.values()].flat();
        if (isExpired(limit.until_ms)) throw this.#timedOut(failure);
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
    limit: CallDeadline,
  ): Promise<{ by_group: Map<number, DeadLetter[]>; groups: number }> {
    let page = await this.#ask(store_id, addr, request, limit);
    const by_group = new Map<number, DeadLetter[]>(page.led_group_ids.map((group) => [group, []]));
    for (;;) {
      const { letters, led_group_ids, groups } = page;
      for (const group of by_group.keys()) if (!led_group_ids.includes(group)) by_group.delete(group);
      for (const letter of letters) by_group.get(Number(letter.letter_id) % groups)?.push(letter);
      const last = letters.at(-1);
      if (last === undefined || letters.length !== request.limit) return { by_group, groups };
      page = await this.#ask(store_id, addr, { ...request, after_letter_id: last.letter_id }, limit);
    }
  }

  /** Repeats a call that fails in a way that may pass, for as long as a failover may take. */
  async #overFailover<T>(limit: CallDeadline, call: () => Promise<T>): Promise<T> {
    let failover: CallDeadline | undefined;
    const backoff = new Backoff(FAILOVER_BACKOFF);
    for (;;) {
      try {
        return await call();
      } catch (error) {
        const may_pass = error instanceof EnqueueError ? error.passing : error instanceof PhxError && error.retryable;
        if (!may_pass || failover?.over === true) throw error;
        // From the first failure on: a leader that hangs may have taken longer than all of the wait.
        failover ??= new CallDeadline(this.#failover_wait_ms);
        await limit.pause(Math.min(backoff.next(), failover.left_ms));
        if (isExpired(limit.until_ms)) throw error;
      }
    }
  }

  #timedOut(detail: string): PhxError {
    const message = `the dead letters were not read within ${this.#timeout_ms} ms${detail}`;
    return new PhxError('RPC_TIMEOUT', message, { retryable: true });
  }

  async #ask(
    store_id: number,
    addr: Addr,
    request: Init<DeadLettersRequest>,
    limit: CallDeadline,
  ): Promise<DeadLettersResponse> {
    const asked = encode('DeadLettersRequest', { topic_id: this.#files.info.topic_id, store_id, ...request });
    const options = { timeout_ms: attemptTimeoutMs(limit.until_ms, true) };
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

function storedLetter(store_id: number, letter: DeadLetter): StoredLetter {
  const { letter_id, queue_id, cursor_id, consumer_group_id, pub_id, attempts, time_ms, reason } = letter;
  const place = { store_id, letter_id, queue_id, cursor: cursor_id, consumer_group_id };
  return { ...place, pub_id, attempts, time: new Date(Number(time_ms)), reason };
}
