/**
 * Validates the envelope and every item of an Add before it is proposed. The native and the TypeScript checker return
 * the same results; the native one takes about a tenth of the time.
 */

import { loadNative } from '../../../common/addon/loader.js';
import { PhxError } from '../../../errors.js';
import { ItemScan, scanAddRequest } from '../../../protocol/add_request.js';

/** The destination of an Add, and a summary of its items. */
export interface AddCheck {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly items: number;
  readonly item_bytes: number;
  /** Number of items whose meta names a topic other than `own_topic_id`. Meaningless if an item is malformed. */
  readonly foreign_items: number;
  /**
   * The consumer groups that every item is addressed to, as the two int32 halves of a 64-bit mask with one bit per
   * consumer group. Meaningless if an item is malformed.
   */
  readonly common_groups_low: number;
  readonly common_groups_high: number;
  /** The offset of the first malformed item in the body, or null. */
  readonly malformed_at: number | null;
}

/** Scans the body of an Add. Throws PhxError PROTOBUF_PARSE if the envelope is malformed. */
export type AddChecker = (body: Uint8Array, own_topic_id: number) => AddCheck;

/** The TypeScript checker, used when the store runs without the native addon. */
export const checkAddPortably: AddChecker = (body, own_topic_id) => {
  const { items: ranges, ...destination } = scanAddRequest(body);
  let item_bytes = 0;
  let foreign_items = 0;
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
      if (item.topic_id !== own_topic_id) foreign_items += 1;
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
    foreign_items,
    common_groups_low,
    common_groups_high,
    malformed_at,
    ...destination,
  };
};

/** Length of the array that the addon fills in. `nativeAddChecker` shows the order of its fields. */
const RESULT_FIELDS = 9;
const NONE = -1;

/** Returns the native checker, or null if the addon is unavailable. */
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
      foreign_items: result[5] ?? 0,
      common_groups_low: result[7] ?? 0,
      common_groups_high: result[8] ?? 0,
      malformed_at: malformed_at === NONE ? null : malformed_at,
    };
  };
}
