import type { NamesOf } from '../common/option_check.js';
import type { TopicConfig } from '../config/topic.js';
import { itemHash, murmurHash64A } from '../protocol/hash.js';
import { writeItem } from '../protocol/item_writer.js';
import { encode } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import type { Due } from '../store_client/add_body.js';
import { EnqueueError } from '../store_client/enqueue_error.js';
import type { BufferContent, ContentEncoder, ObjectContent } from './content.js';
import type { EncodedItem } from './send/pending.js';

const UINT64_MAX = 0xffff_ffff_ffff_ffffn;
const INT32_MIN = -(2 ** 31);
const INT32_MAX = 2 ** 31 - 1;
/** How long a client_id may be, in characters. */
const CLIENT_ID_CHARACTERS_MAX = 1_024;

const NO_COOKIES = new Uint8Array();
/** How far ahead an item may be due: a year and a day. */
const DELAY_MS_MAX = 366 * 24 * 3_600_000;

/** An item as an application hands it in. */
export type EnqueueItem = ItemFields & (BufferContent | ObjectContent);

/** An item but for its content. */
export interface ItemFields {
  /** Name of the topic. May be left out if the producer was made for one topic. */
  readonly topic?: string;
  /** The same by its number. */
  readonly topic_id?: number;
  /** Selects the queues, and the groups that get the item. */
  readonly pub_id: number;
  /** Selects the handler in the consumer. */
  readonly handle_id: number;
  /** The ordering key: items with the same one are handled in order, one after the other. 0 or left out: no order. */
  readonly uin?: bigint | number;
  /** The ordering key as a text, in place of `uin`, which becomes its hash. */
  readonly key?: string;
  /** Which of the pub's groups get the item; all of them if left out. */
  readonly consumer_group_ids?: readonly number[];
  /** A text for log lines. */
  readonly client_id?: string;
  /** What handlers get beside the content; texts are sent as UTF-8. */
  readonly user_cookies?: Readonly<Record<string, Uint8Array | string>>;
  /** Delivers the item so many milliseconds later; items behind it do not wait. At most 366 days. */
  readonly delay_ms?: number;
  /** Delivers the item at this time, by the clock of the store, in place of `delay_ms`. A time that is over: now. */
  readonly deliver_at?: Date;
}

/** The property names of `EnqueueItem`. */
export const ITEM_FIELDS: NamesOf<EnqueueItem> = {
  topic: true,
  topic_id: true,
  pub_id: true,
  handle_id: true,
  uin: true,
  key: true,
  consumer_group_ids: true,
  client_id: true,
  user_cookies: true,
  delay_ms: true,
  deliver_at: true,
  buffer: true,
  buffer_type: true,
  object: true,
};

/** Checks an item and encodes it as a QItem. Throws EnqueueError, whose message names the field that is wrong. */
export function outgoing(item: EnqueueItem, topic: TopicConfig, encoder: ContentEncoder, now_ms: number): EncodedItem {
  const { pub_id, handle_id, client_id = '' } = item;
  const { topic_id } = topic.topic;
  const uin = uinOf(item);
  if (!Number.isInteger(handle_id) || handle_id < INT32_MIN || handle_id > INT32_MAX) {
    throw wrong('handle_id', 'a 32-bit integer', handle_id);
  }
  if (client_id.length > CLIENT_ID_CHARACTERS_MAX) {
    throw wrong('client_id', `a text of at most ${CLIENT_ID_CHARACTERS_MAX} characters`, client_id.length);
  }
  const { plain, buffer, buffer_type } = encoder.encode(item);
  const consumer_group_ids = groupMask(item, topic);
  const bytes = writeItem({
    buffer,
    buffer_type,
    consumer_group_ids,
    pub_id,
    topic_id,
    handle_id,
    uin,
    hash: itemHash(plain, uin, now_ms),
    now_ms,
    client_id,
    user_cookies: cookiesOf(item),
  });
  return { pub_id, count: 0, uin, bytes, due: dueOf(item) };
}

function cookiesOf({ user_cookies }: ItemFields): Uint8Array {
  if (user_cookies === undefined) return NO_COOKIES;
  const cookies = Object.entries(user_cookies).map(([key, value]) => {
    const val = typeof value === 'string' ? Buffer.from(value, 'utf8') : value;
    if (!(val instanceof Uint8Array)) throw wrong(`user_cookies.${key}`, 'bytes or a text', typeof val);
    return { key, val };
  });
  return encode('Cookies', { cookies });
}

/** Null: now. */
function dueOf({ delay_ms, deliver_at }: ItemFields): Due | null {
  if (deliver_at !== undefined && delay_ms !== undefined) {
    throw new EnqueueError(RetCode.ARG, 'an item has delay_ms or deliver_at, not both');
  }
  if (deliver_at !== undefined) {
    const at_ms = deliver_at.getTime();
    if (Number.isNaN(at_ms)) throw wrong('deliver_at', 'a time', deliver_at);
    if (at_ms - Date.now() > DELAY_MS_MAX) throw wrong('deliver_at', `at most ${DELAY_MS_MAX} ms ahead`, deliver_at);
    return at_ms <= 0 ? null : { at_ms };
  }
  if (delay_ms === undefined || delay_ms === 0) return null;
  if (!Number.isInteger(delay_ms) || delay_ms < 0 || delay_ms > DELAY_MS_MAX) {
    throw wrong('delay_ms', `an integer from 0 to ${DELAY_MS_MAX}`, delay_ms);
  }
  return { after_ms: delay_ms };
}

function uinOf({ uin, key }: ItemFields): bigint {
  if (key === undefined) return checkUin(uin ?? 0n);
  if (uin !== undefined) throw new EnqueueError(RetCode.ARG, 'an item has uin or key, not both');
  if (typeof key !== 'string' || key === '') throw wrong('key', 'a text that is not empty', key);
  const hash = murmurHash64A(Buffer.from(key, 'utf8'), 0n);
  // 0 stands for no key.
  return hash === 0n ? 1n : hash;
}

function checkUin(uin: bigint | number): bigint {
  if (typeof uin !== 'bigint' && !Number.isSafeInteger(uin)) {
    throw wrong('uin', 'a safe integer or a bigint', typeof uin === 'number' ? uin : typeof uin);
  }
  const value = BigInt(uin);
  if (value < 0n || value > UINT64_MAX) throw wrong('uin', 'from 0 to 2^64-1', value);
  return value;
}

/** Bit id-1 for each group; all bits if the item does not choose. A group that would never get the item is refused. */
function groupMask({ consumer_group_ids, pub_id }: ItemFields, topic: TopicConfig): bigint {
  const pub = topic.pub(pub_id);
  if (pub === undefined) {
    throw new EnqueueError(RetCode.RANGE_PUB, `topic ${topic.topic.topic_id} has no pub ${pub_id}`);
  }
  if (consumer_group_ids === undefined) return UINT64_MAX;
  if (consumer_group_ids.length === 0) {
    throw new EnqueueError(RetCode.RANGE_CONSUMER_GROUP, 'consumer_group_ids is empty: nobody would get the item');
  }
  let mask = 0n;
  for (const group of consumer_group_ids) {
    if (!pub.consumer_group_ids.includes(group)) {
      throw new EnqueueError(RetCode.RANGE_CONSUMER_GROUP, `consumer group ${group} does not consume pub ${pub_id}`);
    }
    mask |= 1n << BigInt(group - 1);
  }
  return mask;
}

function wrong(field: string, expected: string, given: unknown): EnqueueError {
  return new EnqueueError(RetCode.ARG, `${field} must be ${expected}, not ${String(given)}`);
}
