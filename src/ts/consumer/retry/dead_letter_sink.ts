import type { StoreConfig, TopicFiles } from '../../config/global_config.js';
import { PhxError } from '../../errors.js';
import { encodeFetchedItem } from '../../protocol/item_rewrite.js';
import type { FetchedItem } from '../../protocol/messages.js';
import { RetCode, retCodeName } from '../../protocol/ret_code.js';
import type { StoreClient } from '../../store_client/store_client.js';
import type { DeadLetter, DeadLetterFile } from './dead_letter_file.js';

const TIMEOUT_MS = 10_000;

/** Codes for which a retry is useless: the store is out of capacity, or does not support dead letters. */
const CANNOT_STORE: ReadonlySet<number> = new Set([RetCode.SIZE_TOO_LARGE, RetCode.SYS, RetCode.ARG]);

/** A failed item, and its dead-letter record. */
export interface FailedItem {
  readonly item: FetchedItem;
  readonly dead_letter: DeadLetter;
}

/** How many dead letters went to the store, and how many to the fallback file. */
export interface DeadLetterDestinations {
  readonly in_store: number;
  readonly in_file: number;
  /** The file's path, if it was used. */
  readonly file?: string;
}

/**
 * Makes dead letters durable. They go to their store, or to the consumer's fallback file if the store is out of
 * capacity or does not support dead letters.
 */
export class DeadLetterSink {
  readonly #client: Pick<StoreClient, 'bury'>;
  readonly #file: DeadLetterFile;

  constructor(client: Pick<StoreClient, 'bury'>, file: DeadLetterFile) {
    this.#client = client;
    this.#file = file;
  }

  /**
   * Stores dead letters of one queue. Throws PhxError if some are not durable yet. The caller can then repeat the call,
   * because the store ignores duplicates.
   */
  async save(files: TopicFiles, failed: readonly FailedItem[]): Promise<DeadLetterDestinations> {
    const store_id = failed[0]?.dead_letter.store_id;
    let store = files.stores.find((each) => each.store_id === store_id);
    const for_file: (DeadLetter & { readonly item_base64?: string })[] = [];
    // Send them one by one: an item can fill a whole request, and a rejected item must not make the other items fail.
    for (const each of failed) {
      const code = store === undefined ? RetCode.SYS : await this.#bury(files, store.addrs, each);
      if (code === RetCode.OK) continue;
      if (!CANNOT_STORE.has(code)) {
        const message = `the store rejected a dead letter with ${code} (${retCodeName(code)})`;
        throw new PhxError('RPC_RESULT', message, { retryable: true });
      }
      // The store does not support dead letters, so skip it for the remaining items.
      if (code !== RetCode.SIZE_TOO_LARGE) store = undefined;
      const { item, dead_letter } = each;
      // The file's JSON fields cannot hold cookies or unknown protobuf fields. For an item that has any, the line also
      // gets the whole encoded item.
      const has_more = item.original !== undefined || (item.meta?.user_cookies?.cookies.length ?? 0) > 0;
      for_file.push(
        has_more
          ? { item_base64: Buffer.from(encodeFetchedItem(item)).toString('base64'), ...dead_letter }
          : dead_letter,
      );
    }
    const counts = { in_store: failed.length - for_file.length, in_file: for_file.length };
    if (for_file.length === 0) return counts;
    await this.#file.append(for_file);
    return { ...counts, file: this.#file.path };
  }

  /** Sends one dead letter to the store, and resolves to the return code. */
  #bury(files: TopicFiles, addrs: StoreConfig['addrs'], { item, dead_letter }: FailedItem): Promise<number> {
    const { store_id, queue_id, consumer_group_id, pub_id, reason, cursor_id } = dead_letter;
    const buried = { queue_id, consumer_group_id, pub_id, reason, cursor_id };
    return this.#client.bury(
      { topic_id: files.info.topic_id, store_id, queue_id, addrs },
      [{ ...buried, attempts: dead_letter.count + 1, item: encodeFetchedItem(item) }],
      AbortSignal.timeout(TIMEOUT_MS),
    );
  }
}
