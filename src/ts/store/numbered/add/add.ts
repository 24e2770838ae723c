/**
 * The write path. An Add is validated, its bytes are replicated unchanged, and the reply carries the cursor of its
 * first item.
 *
 * The addon sees the bytes twice: to validate the request, and to write the Paxos value. One call cannot do both,
 * because a malformed Add must be refused before it shares an instance with others. The items are indexed only when the
 * value is applied, because their cursors are unknown until then.
 */
import { assert, PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import { ItemScan, scanAddRequest } from '../../../protocol/add_request.js';
import { scanAddSequences } from '../../../protocol/add_sequences.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { proposalRefusal } from '../../../replica/leadership/mastership.js';
import { overlaps, type StoreView } from '../../host/config/store_view.js';
import { encodeAdd } from '../../host/state/command.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../../shared/admission.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import type { ProposeGate } from '../../shared/propose_gate.js';
import type { AddCheck, AddChecker } from './add_check.js';
import type { AddResult } from './apply_add.js';

/** Dependencies of {@link addItems}. */
export interface AddDependencies {
  readonly view: StoreView;
  readonly log: ReplicatedLog;
  readonly checkAdd: AddChecker;
  /** False while a Paxos group's disks are full. The remaining space is for acknowledgements and retention. */
  readonly hasSpace: (group: number) => boolean;
  /**
   * Whether retries (failed items that a consumer enqueues again) of this size still fit while `hasSpace` is false; see
   * store/shared/disk_budget.ts.
   */
  readonly admitRetry: (group: number, bytes: number) => boolean;
  readonly gate: ProposeGate;
  /** Wall clock. */
  readonly now_ms: () => number;
}

/** The result of a successful Add. */
export interface Added {
  readonly code: typeof RetCode.OK;
  /** Null if the request had no items. */
  readonly first_cursor: number | null;
  /** The cursor of each item if some items were deduplicated, otherwise null. */
  readonly cursors: readonly number[] | null;
  readonly queue_id: number;
  /** Number of items appended, and their total size. */
  readonly items: number;
  readonly item_bytes: number;
  /** Number of deduplicated items. */
  readonly repeated_items: number;
  /** Whether the items had sequence numbers. */
  readonly sequenced: boolean;
}

const NOTHING_ADDED = {
  code: RetCode.OK,
  first_cursor: null,
  cursors: null,
  sequenced: false,
  items: 0,
  item_bytes: 0,
  repeated_items: 0,
} as const;

/**
 * Appends the items of an Add request. The caller may reuse `body` only after this resolves to `Added`: after a refusal
 * or an error, a pending proposal may still refer to it. Rejects with PhxError PROTOBUF_PARSE, before anything is
 * proposed, if the request or one of its items is malformed.
 */
export async function addItems(body: Uint8Array, dependencies: AddDependencies): Promise<Added | Refusal> {
  const { view, log, checkAdd, hasSpace, admitRetry, gate, now_ms } = dependencies;
  const check = checkAdd(body, view.topic_id);
  const { queue_id, items } = check;
  if (items === 0) return { ...NOTHING_ADDED, queue_id };
  // Reject a malformed item here, because it would break every Get that reads it.
  if (check.malformed_at !== null) throw new PhxError('PROTOBUF_PARSE', `malformed item at byte ${check.malformed_at}`);
  const refused = checkDestination(view, check) ?? checkItems(view, check) ?? checkRecipients(view, check, body);
  if (refused !== null) return refused;
  const group = groupOfQueue(queue_id, log.groups);
  const elsewhere = checkMaster(view, log, group);
  if (elsewhere !== null) return elsewhere;
  if (gate.isStuck(group, view.propose_wait_threshold_ms)) return refusal(RetCode.PROPOSE_FAST_REJECT);
  if (!hasSpace(group) && !(everyItem(body, isRetry) && admitRetry(group, body.length))) {
    return refusal(RetCode.PROPOSE_FAST_REJECT);
  }
  const sequenced = scanAddSequences(body) !== null;
  const proposal = gate.begin(group);
  try {
    const { result } = await log.propose(group, encodeAdd(now_ms(), body, sequenced));
    assert(isAddResult(result), 'applying an ADD returns an AddResult');
    if (result.is_forgotten) return refusal(RetCode.SEQUENCE_FORGOTTEN);
    assert(
      result.items === items || (sequenced && result.items < items),
      'only items with sequence numbers are deduplicated',
    );
    const { first_cursor, cursors, item_bytes, items: added } = result;
    const repeated_items = items - added;
    return { code: RetCode.OK, first_cursor, cursors, queue_id, items: added, item_bytes, repeated_items, sequenced };
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    return proposalRefusal(error, () => checkMaster(view, log, group));
  } finally {
    gate.end(group, proposal);
  }
}

function checkItems(view: StoreView, check: AddCheck): Refusal | null {
  const { items, item_bytes, foreign_items } = check;
  if (items > view.items_max || item_bytes > view.items_byte_size_limit) return refusal(RetCode.SIZE_TOO_LARGE);
  return foreign_items === 0 ? null : refusal(RetCode.RANGE_TOPIC);
}

/** Refuses an item that no consumer group of the queue would receive. */
function checkRecipients(view: StoreView, check: AddCheck, body: Uint8Array): Refusal | null {
  const recipients = view.recipientsOf(check.queue_id);
  if (overlaps(recipients, check.common_groups_low, check.common_groups_high)) return null;
  const all_addressed = everyItem(body, (item) => overlaps(recipients, item.groups_low, item.groups_high));
  return all_addressed ? null : refusal(RetCode.RANGE_CONSUMER_GROUP);
}

/** The consumers of this project and those of the C++ original both count an item's failed deliveries in `count`. */
function isRetry(item: ItemScan): boolean {
  return item.count > 0;
}

/** Scans the items of an Add again, for the rare checks that need more than the summary in `AddCheck`. */
function everyItem(body: Uint8Array, predicate: (item: ItemScan) => boolean): boolean {
  const { items } = scanAddRequest(body);
  const item = new ItemScan();
  for (let i = 0; i < items.length; i += 1) {
    item.read(body, items.startOf(i), items.endOf(i));
    if (!predicate(item)) return false;
  }
  return true;
}

function isAddResult(result: unknown): result is AddResult {
  return typeof result === 'object' && result !== null && 'first_cursor' in result && 'items' in result;
}
