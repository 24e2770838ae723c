import { DELAY_MS_MAX } from '../../../common/queue_api/api_limits.js';
import { assert, PhxError } from '../../../errors.js';
import { ItemScan } from '../../../protocol/add_request.js';
import { type AddRequest, decode, encode, type DelayedItem as SentItem } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { proposalRefusal } from '../../../replica/leadership/mastership.js';
import { overlaps, type StoreView } from '../../host/config/store_view.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../../shared/admission.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import type { AddDependencies } from '../add/add.js';
import { encodeDelay, type ItemToDelay } from './command.js';
import { DELAY_FEATURE, type DelayResult } from './feature.js';
import { delayedBytes } from './state.js';

/** Dependencies of {@link delayItems}. */
export interface DelayDependencies extends Omit<AddDependencies, 'checkAdd' | 'admitRetry'> {
  readonly machine: StoreStateMachine;
  /** Called when `store_delayed_bytes` refuses an Add. */
  readonly onDelayRefused?: (() => void) | undefined;
}

/** The result of a successful Add of delayed items. */
export interface DelayedAdd extends DelayResult {
  readonly code: typeof RetCode.OK;
  /** Whether the Add carried sequence numbers for deduplication. */
  readonly sequenced: boolean;
}

/**
 * Validates the delayed items of an Add request and replicates them. Resolves to null if the request has none. Rejects
 * with PROTOBUF_PARSE, before proposing anything, if an item is malformed.
 */
export async function delayItems(
  body: Uint8Array,
  dependencies: DelayDependencies,
): Promise<DelayedAdd | Refusal | null> {
  const { view, log, machine, hasSpace, gate, now_ms } = dependencies;
  const request = decode('AddRequest', body);
  // `settled_below` is a promise that the producer will not send a lower sequence number to this queue again.
  const { queue_id, delayed_items, producer_id, settled_below } = request;
  if (delayed_items.length === 0) return null;
  const time_ms = now_ms();
  const items = delayed_items.map((each) => itemToDelay(each, time_ms));
  const refused = checkDestination(view, request) ?? checkItems(view, queue_id, items, time_ms);
  if (refused !== null) return refused;
  const group = groupOfQueue(queue_id, log.groups);
  const not_master = checkMaster(view, log, group);
  if (not_master !== null) return not_master;
  if (!hasSpace(group) || gate.isStuck(group, view.propose_wait_threshold_ms))
    return refusal(RetCode.PROPOSE_FAST_REJECT);
  const memory_bytes = items.reduce((sum, { item }) => sum + delayedBytes(item), 0);
  // Refuse with a retryable return code, because memory is freed as other items become due.
  if (
    machine.sum(({ delayed }) => delayed.bytes) + machine.proposed_delay_bytes + memory_bytes >
    view.delayed_bytes_max
  ) {
    dependencies.onDelayRefused?.();
    return refusal(RetCode.PROPOSE_FAST_REJECT);
  }
  const producer = isSequenced(request) ? producer_id.toString(16).padStart(16, '0') : null;
  const command = encodeDelay({
    time_ms,
    queue_id,
    producer,
    settled_below: toSafeNumber(settled_below),
    items,
    has_quota: producer !== null,
  });
  machine.proposed_delay_bytes += memory_bytes;
  const in_flight = gate.begin(group);
  try {
    const { result } = await log.propose(group, command, DELAY_FEATURE.level);
    assert(isDelayResult(result), 'applying a DELAY returns a DelayResult');
    if (result.is_forgotten) return refusal(RetCode.SEQUENCE_FORGOTTEN);
    return { code: RetCode.OK, ...result, sequenced: producer !== null };
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    return proposalRefusal(error, () => checkMaster(view, log, group));
  } finally {
    gate.end(group, in_flight);
    machine.proposed_delay_bytes -= memory_bytes;
  }
}

/** Encodes the reply to an Add of delayed items. */
export function delayReply({ known_items, sequenced }: DelayedAdd): Uint8Array[] {
  return [
    encode('AddResponse', { redirect_addr: {}, delayed_items: known_items, ...(sequenced ? { sequenced } : {}) }),
  ];
}

function itemToDelay({ item, deliver_at_ms, delay_ms, sequence }: SentItem, now_ms: number): ItemToDelay {
  const due_ms = deliver_at_ms === 0n ? now_ms + toSafeNumber(delay_ms) : toSafeNumber(deliver_at_ms);
  return { due_ms: toSafeNumber(BigInt(due_ms)), sequence: toSafeNumber(sequence), item };
}

/** Validates the items. Throws PROTOBUF_PARSE for a malformed one, which would otherwise fail a later Get. */
function checkItems(view: StoreView, queue_id: number, items: readonly ItemToDelay[], now_ms: number): Refusal | null {
  const recipients = view.recipientsOf(queue_id);
  const scan = new ItemScan();
  let bytes = 0;
  for (const { item, due_ms } of items) {
    scan.read(item, 0, item.length);
    if (scan.topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
    if (!overlaps(recipients, scan.groups_low, scan.groups_high)) return refusal(RetCode.RANGE_CONSUMER_GROUP);
    if (due_ms > now_ms + DELAY_MS_MAX) return refusal(RetCode.ARG);
    bytes += item.length;
  }
  const is_too_large = items.length > view.items_max || bytes > view.items_byte_size_limit;
  return is_too_large ? refusal(RetCode.SIZE_TOO_LARGE) : null;
}

function isSequenced({ producer_id, delayed_items }: AddRequest): boolean {
  return producer_id !== 0n && delayed_items.some(({ sequence }) => sequence !== 0n);
}

function toSafeNumber(value: bigint): number {
  if (value > BigInt(Number.MAX_SAFE_INTEGER))
    throw new PhxError('PROTOBUF_PARSE', 'a time or sequence number of a delayed Add is 2^53 or more');
  return Number(value);
}

function isDelayResult(result: unknown): result is DelayResult {
  return typeof result === 'object' && result !== null && 'known_items' in result && 'kept_items' in result;
}
