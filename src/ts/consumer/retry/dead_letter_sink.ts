/**
 * Where items go whose retry chain is at its end: to the dead letters of their store, or, if it has no room or does not know of any,
 * to a file of the consumer. Either way they are durable before they are acknowledged.
 */
import type { StoreConfig, TopicFiles } from '../../config/global_config.js';
import { PhxError } from '../../errors.js';
import { encodeFetchedItem } from '../../protocol/item_rewrite.js';
import type { FetchedItem } from '../../protocol/messages.js';
import { RetCode, retCodeName } from '../../protocol/ret_code.js';
import type { StoreClient } from '../../store_client/store_client.js';
import type { DeadLetter, DeadLetterFile } from './dead_letter_file.js';

const TIMEOUT_MS = 10_000;

/** Answers after which trying again is in vain: no room, or a server without dead letters. */
const NO_PLACE: ReadonlySet<number> = new Set([RetCode.SIZE_TOO_LARGE, RetCode.SYS, RetCode.ARG]);

/** An item of a queue, and what is known of its failure. */
export interface DyingItem {
  readonly item: FetchedItem;
  readonly letter: DeadLetter;
}

/** See the head of this file. */
export class DeadLetterHome {
  readonly #client: Pick<StoreClient, 'bury'>;
  readonly #file: DeadLetterFile;

  constructor(client: Pick<StoreClient, 'bury'>, file: DeadLetterFile) {
    this.#client = client;
    this.#file = file;
  }

  /**
   * Keeps items of one queue; resolves to where they are, for people. Throws PhxError if they are nowhere yet: to be tried again; no
   * item is in the store twice because of that.
   */
  async keep(files: TopicFiles, dying: readonly DyingItem[]): Promise<string> {
    const store_id = dying[0]?.letter.store_id;
    let store = files.stores.find((each) => each.store_id === store_id);
    const homeless: (DeadLetter & { readonly item_base64?: string })[] = [];
    // One by one: an item may be as large as a request, and what is too much for the store must not keep others out of it.
    for (const each of dying) {
      const code = store === undefined ? RetCode.SYS : await this.#bury(files, store.addrs, each);
      if (code === RetCode.OK) continue;
      if (!NO_PLACE.has(code)) {
        const message = `the store answers ${code} (${retCodeName(code)}) to dead letters`;
        throw new PhxError('RPC_RESULT', message, { retryable: true });
      }
      // One that does not know of dead letters need not be asked again.
      if (code !== RetCode.SIZE_TOO_LARGE) store = undefined;
      const { item, letter } = each;
      // The fields of a line cannot hold cookies or extension fields.
      const has_more = item.original !== undefined || (item.meta?.user_cookies?.cookies.length ?? 0) > 0;
      homeless.push(
        has_more ? { item_base64: Buffer.from(encodeFetchedItem(item)).toString('base64'), ...letter } : letter,
      );
    }
    const in_store = `among the dead letters of store ${store_id}`;
    if (homeless.length === 0) return in_store;
    await this.#file.append(homeless);
    const in_file = `in ${this.#file.path}`;
    return homeless.length === dying.length ? in_file : `${in_store}, ${homeless.length} of them ${in_file}`;
  }

  /** Resolves to the code of the answer. */
  #bury(files: TopicFiles, addrs: StoreConfig['addrs'], { item, letter }: DyingItem): Promise<number> {
    const { store_id, queue_id, consumer_group_id, pub_id, reason, cursor_id } = letter;
    const buried = { queue_id, consumer_group_id, pub_id, reason, cursor_id };
    return this.#client.bury(
      { topic_id: files.info.topic_id, store_id, queue_id, addrs },
      [{ ...buried, attempts: letter.count + 1, item: encodeFetchedItem(item) }],
      AbortSignal.timeout(TIMEOUT_MS),
    );
  }
}
