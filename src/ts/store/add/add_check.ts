/**
 * Looks through the body of an Add before it is proposed: the envelope, and every item in it. In the addon where there is
 * one, else in TypeScript; both give the same answers, and the addon takes about a tenth of the time (docs/performance.md).
 */
import { PhxError } from '../../errors.js';
import { ItemScan, scanAddRequest } from '../../protocol/add_request.js';
import { loadNative } from '../../wal/native_binding.js';

/** What an Add asks for, and what its items add up to. */
export interface AddCheck {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly items: number;
  readonly item_bytes: number;
  /** Items whose meta names another topic than `own_topic_id`; of no meaning where an item is malformed. */
  readonly strangers: number;
  /** The consumer groups that all items are addressed to, as the int32 halves of a mask; of no meaning where an item is malformed. */
  readonly common_groups_low: number;
  readonly common_groups_high: number;
  /** Byte of the body at which the first malformed item begins, or null. */
  readonly malformed_at: number | null;
}

/** Throws PhxError PROTOBUF_PARSE if the envelope is malformed. */
export type AddChecker = (body: Uint8Array, own_topic_id: number) => AddCheck;

/** In TypeScript. */
export const checkAddPortably: AddChecker = (body, own_topic_id) => {
  const { items: ranges, ...destination } = scanAddRequest(body);
  let item_bytes = 0;
  let strangers = 0;
  let common_groups_low = -1;
  let common_groups_high = -1;
  let malformed_at: number | null = null;
  const item = new ItemScan();
  for (let i = 0; i < ranges.length; i += 1) {
    const start = ranges.startOf(i);
    const end = ranges.endOf(i);
    item_bytes += end - start;
    try {
      item.read(body, start, end);
      if (item.topic_id !== own_topic_id) strangers += 1;
      common_groups_low &= item.groups_low;
      common_groups_high &= item.groups_high;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      malformed_at ??= start;
    }
  }
  return {
    items: ranges.length,
    item_bytes,
    strangers,
    common_groups_low,
    common_groups_high,
    malformed_at,
    ...destination,
  };
};

/** Numbers that the addon fills in: topic, store and queue, items, their bytes, strangers, where an item is malformed, common groups. */
const RESULT_FIELDS = 9;
const NONE = -1;

/** In the addon, null where there is none. */
export function nativeAddChecker(): AddChecker | null {
  const native = loadNative();
  if ('reason' in native) return null;
  const { scanAddRequestBody: scan } = native.binding;
  const result = new Int32Array(RESULT_FIELDS);
  return (body, own_topic_id) => {
    const malformed_envelope_at = scan(body, own_topic_id, result);
    if (malformed_envelope_at !== NONE) {
      throw new PhxError('PROTOBUF_PARSE', `malformed Add request at byte ${malformed_envelope_at}`);
    }
    const malformed_at = result[6] ?? NONE;
    return {
      topic_id: result[0] ?? 0,
      store_id: result[1] ?? 0,
      queue_id: result[2] ?? 0,
      items: result[3] ?? 0,
      item_bytes: result[4] ?? 0,
      strangers: result[5] ?? 0,
      common_groups_low: result[7] ?? 0,
      common_groups_high: result[8] ?? 0,
      malformed_at: malformed_at === NONE ? null : malformed_at,
    };
  };
}
