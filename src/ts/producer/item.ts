/** Validates and encodes the items that applications enqueue. */
import type { NamesOf } from '../common/options/option_check.js';
import type { TopicConfig } from '../config/topic.js';
import { itemHash, uinOfKey } from '../protocol/hash.js';
import { writeItem } from '../protocol/item_writer.js';
import { DELAY_MS_MAX, UINT64_MAX } from '../protocol/limits.js';
import { encode } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import type { Due } from '../store_client/add_body.js';
import { EnqueueError } from '../store_client/enqueue_error.js';
import type { BufferContent, ContentEncoder, ObjectContent } from './content.js';

const INT32_MIN = -(2 ** 31);
const INT32_MAX = 2 ** 31 - 1;
const CLIENT_ID_CHARACTERS_MAX = 1_024;

const NO_COOKIES = new Uint8Array();

/** An item to enqueue: its fields, plus either a `buffer` or an `object` as the payload. */
export type EnqueueItem = ItemFields & (BufferContent | ObjectContent);

/** The fields of an item other than its payload. */
export interface ItemFields {
  /**
   * Name of the topic.
   * @default the producer's topic
   */
  readonly topic?: string;
  /**
   * Id of the topic, as an alternative to `topic`.
   * @default the producer's topic
   */
  readonly topic_id?: number;
  /** The pub, which determines the item's queues and the consumer groups that may receive it. */
  readonly pub_id: number;
  /** Selects the handler in the consumer. */
  readonly handle_id: number;
  /**
   * The ordering key. Items with the same key are handled one at a time, in order. 0 means unordered.
   * @default 0
   */
  readonly uin?: bigint | number;
  /**
   * The ordering key as a string, instead of `uin`. Its hash becomes the `uin`.
   * @default none
   */
  readonly key?: string;
  /**
   * The consumer groups that receive the item.
   * @default all consumer groups of the pub
   */
  readonly consumer_group_ids?: readonly number[];
  /**
   * Identifies the sender in logs. At most 1,024 characters.
   * @default ''
   */
  readonly client_id?: string;
  /**
   * Headers that are passed to the handler with the payload. Strings are sent as UTF-8.
   * @default none
   */
  readonly user_cookies?: Readonly<Record<string, Uint8Array | string>>;
  /**
   * Delays delivery by this many milliseconds, at most 366 days. Later items do not wait for a delayed one.
   * @default 0
   */
  readonly delay_ms?: number;
  /**
   * Delays delivery until this time on the store's clock, instead of `delay_ms`. A past time means now.
   * @default no delay
   */
  readonly deliver_at?: Date;
}

/** A validated item: its routing fields and its bytes as a QItem. */
export interface EncodedItem {
  readonly pub_id: number;
  /** How often consumers have re-enqueued the item for a retry. */
  readonly count: number;
  /** The ordering key, or 0n for none. */
  readonly uin: bigint;
  readonly bytes: Uint8Array;
  /** Set only for a delayed item. */
  readonly due?: Due | null;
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

/** Validates an item and encodes it as a QItem. Throws an EnqueueError that names the invalid field. */
export function encodeItem(
  item: EnqueueItem,
  topic: TopicConfig,
  encoder: ContentEncoder,
  now_ms: number,
): EncodedItem {
  const { pub_id, handle_id, client_id = '' } = item;
  const { topic_id } = topic.topic;
  const uin = uinOf(item);
  if (!Number.isInteger(handle_id) || handle_id < INT32_MIN || handle_id > INT32_MAX) {
    throw invalidField('handle_id', 'a 32-bit integer', handle_id);
  }
  if (client_id.length > CLIENT_ID_CHARACTERS_MAX) {
    throw invalidField('client_id', `a string of at most ${CLIENT_ID_CHARACTERS_MAX} characters`, client_id.length);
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
    if (!(val instanceof Uint8Array)) throw invalidField(`user_cookies.${key}`, 'a Uint8Array or a string', typeof val);
    return { key, val };
  });
  return encode('Cookies', { cookies });
}

/** Returns null if the item is not delayed. */
function dueOf({ delay_ms, deliver_at }: ItemFields): Due | null {
  if (deliver_at !== undefined && delay_ms !== undefined) {
    throw new EnqueueError(RetCode.ARG, 'set either delay_ms or deliver_at, not both');
  }
  if (deliver_at !== undefined) {
    const at_ms = deliver_at.getTime();
    if (Number.isNaN(at_ms)) throw invalidField('deliver_at', 'a valid Date', deliver_at);
    if (at_ms - Date.now() > DELAY_MS_MAX)
      throw invalidField('deliver_at', `at most ${DELAY_MS_MAX} ms ahead`, deliver_at);
    return at_ms <= 0 ? null : { at_ms };
  }
  if (delay_ms === undefined || delay_ms === 0) return null;
  if (!Number.isInteger(delay_ms) || delay_ms < 0 || delay_ms > DELAY_MS_MAX) {
    throw invalidField('delay_ms', `an integer from 0 to ${DELAY_MS_MAX}`, delay_ms);
  }
  return { after_ms: delay_ms };
}

function uinOf({ uin, key }: ItemFields): bigint {
  if (key === undefined) return checkUin(uin ?? 0n);
  if (uin !== undefined) throw new EnqueueError(RetCode.ARG, 'set either uin or key, not both');
  if (typeof key !== 'string' || key === '') throw invalidField('key', 'a non-empty string', key);
  return uinOfKey(key);
}

function checkUin(uin: bigint | number): bigint {
  if (typeof uin !== 'bigint' && !Number.isSafeInteger(uin)) {
    throw invalidField('uin', 'a safe integer or a bigint', typeof uin === 'number' ? uin : typeof uin);
  }
  const value = BigInt(uin);
  if (value < 0n || value > UINT64_MAX) throw invalidField('uin', 'from 0 to 2^64-1', value);
  return value;
}

/**
 * Returns the item's consumer groups as a bit mask, in which group n is bit n-1. All bits are set by default. Rejects a
 * group that does not consume the pub, because it would never receive the item.
 */
function groupMask({ consumer_group_ids, pub_id }: ItemFields, topic: TopicConfig): bigint {
  const pub = topic.pub(pub_id);
  if (pub === undefined) {
    throw new EnqueueError(RetCode.RANGE_PUB, `topic ${topic.topic.topic_id} has no pub ${pub_id}`);
  }
  if (consumer_group_ids === undefined) return UINT64_MAX;
  if (consumer_group_ids.length === 0) {
    throw new EnqueueError(
      RetCode.RANGE_CONSUMER_GROUP,
      'consumer_group_ids is empty: no consumer group would receive the item',
    );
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

function invalidField(field: string, expected: string, given: unknown): EnqueueError {
  return new EnqueueError(RetCode.ARG, `${field} must be ${expected}, not ${String(given)}`);
}
