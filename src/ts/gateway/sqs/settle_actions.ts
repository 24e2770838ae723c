/** The actions that delete received messages and change their visibility. */
import { hasReason } from '../../protocol/queues/errors.js';
import { formatMessageId, parseReceipt } from '../../protocol/queues/ids.js';
import type { MessageState } from '../../protocol/queues/methods.js';
import { DEFAULT_GROUP, isFifo } from '../../protocol/queues/settings.js';
import { settle } from '../api/receiving/settle.js';
import { Type } from '../api/schema.js';
import { type Action, queueAction, type SqsCall, type Structure, structure } from './action.js';
import { type Outcome, onlyOutcome, runBatch, runValid } from './batch.js';
import { checkParameter, required, SqsError } from './errors.js';
import { VISIBILITY_S_MAX } from './queue_attributes.js';
import { type Handle, parseHandle } from './receipt_handle.js';

const DELETE = { ReceiptHandle: Type.String() };
const CHANGE = { ReceiptHandle: Type.String(), VisibilityTimeout: Type.Integer() };
const DONE = {};

/** A checked change of visibility. */
interface Change extends Handle {
  readonly visibility_s: number;
}

/** The actions of this file, by name. */
export const SETTLE_ACTIONS: Readonly<Record<string, Action>> = {
  DeleteMessage: queueAction('receive', DELETE, async (call, input) => onlyOutcome(await deleteAll(call, [input]))),
  DeleteMessageBatch: queueAction(
    'receive',
    { Entries: Type.Array(structure({ Id: Type.String(), ...DELETE })) },
    (call, { Entries }) => runBatch(Entries, (entries) => deleteAll(call, entries)),
  ),
  ChangeMessageVisibility: queueAction('receive', CHANGE, async (call, input) =>
    onlyOutcome(await changeAll(call, [input])),
  ),
  ChangeMessageVisibilityBatch: queueAction(
    'receive',
    { Entries: Type.Array(structure({ Id: Type.String(), ...CHANGE })) },
    (call, { Entries }) => runBatch(Entries, (entries) => changeAll(call, entries)),
  ),
};

/** An expired handle is an error on a FIFO queue. On a standard queue, it also deletes a later delivery. */
function deleteAll(call: SqsCall, entries: readonly Structure<typeof DELETE>[]): Promise<Outcome[]> {
  const { name } = call;
  const expired = (): Outcome =>
    isFifo(name) ? new SqsError('InvalidParameterValueException', 'the receipt handle has expired') : DONE;
  return runValid(entries, handleOf, async (handles) => {
    const outcomes = new Map<Handle, Outcome>();
    const now_ms = call.context.clock.now_ms();
    // The store accepts a late ack, and only the store knows whether a lease was extended.
    const late = isFifo(name) ? handles.filter((each) => now_ms >= each.received_at_ms + each.lease_ms) : [];
    for (const handle of late) if ((await stateOf(call, handle)) === 'ready') outcomes.set(handle, expired());
    const live = handles.filter((handle) => !outcomes.has(handle));
    const errors = await settle(call, name, 'ack', receiptsOf(live), { any_lease: !isFifo(name) });
    for (const [at, handle] of live.entries()) {
      outcomes.set(handle, hasReason(errors[at], 'lease_lost') ? expired() : (errors[at] ?? DONE));
    }
    return outcomes;
  });
}

function changeAll(call: SqsCall, entries: readonly Structure<typeof CHANGE>[]): Promise<Outcome[]> {
  const { name } = call;
  const any_lease = !isFifo(name);
  const read = (entry: Structure<typeof CHANGE>): Change => changeOf(entry, call.context.clock.now_ms());
  return runValid(entries, read, async (changes) => {
    await call.queues.recent(name);
    const outcomes = new Map<Change, Outcome>();
    // A nack takes back the later messages of its group, so the extensions and the later nacks go first.
    const timeouts = [...new Set(changes.map(({ visibility_s }) => visibility_s))].sort((one, other) => other - one);
    for (const timeout_s of timeouts) {
      const part = changes.filter(({ visibility_s }) => visibility_s === timeout_s).reverse();
      const receipts = receiptsOf(part);
      const errors = await (timeout_s === 0
        ? settle(call, name, 'nack', receipts, {
            delay_ms: 0,
            reason: 'the visibility timeout was set to 0',
            any_lease,
          })
        : settle(call, name, 'extend', receipts, { lease_ms: timeout_s * 1_000, any_lease, revives: any_lease }));
      for (const [at, change] of part.entries()) {
        const is_lost = hasReason(errors[at], 'lease_lost');
        outcomes.set(change, is_lost ? await outcomeOfLost(call, change) : (errors[at] ?? DONE));
      }
    }
    return outcomes;
  });
}

async function outcomeOfLost(call: SqsCall, change: Change): Promise<Outcome> {
  const state = await stateOf(call, change);
  if (state === 'settled') return new SqsError('InvalidParameterValueException', 'the message does not exist');
  // The message is visible already, because its timeout or that of an earlier message of its group has ended.
  if (state === 'ready' && change.visibility_s === 0) return DONE;
  return new SqsError('MessageNotInflight', 'the delivery with this receipt handle has ended');
}

/** Looks up the state of a handle's message, or resolves to undefined if the handle is of another queue. */
async function stateOf({ context, queues, name }: SqsCall, { receipt }: Handle): Promise<MessageState | undefined> {
  const { entry } = await queues.recent(name);
  const address = parseReceipt(entry, receipt);
  if (address === null) return undefined;
  try {
    const { groups } = await context.client.admin.findMessage(name, formatMessageId(entry, address));
    return groups.find(({ group }) => group === DEFAULT_GROUP)?.state ?? 'settled';
  } catch (error) {
    if (hasReason(error, 'message_not_found')) return 'settled';
    throw error;
  }
}

function handleOf({ ReceiptHandle }: Structure<typeof DELETE>): Handle {
  return parseHandle(required('ReceiptHandle', ReceiptHandle));
}

function changeOf(entry: Structure<typeof CHANGE>, now_ms: number): Change {
  const handle = handleOf(entry);
  const visibility_s = required('VisibilityTimeout', entry.VisibilityTimeout);
  const used_s = handle.received_at_ms === 0 ? 0 : Math.floor((now_ms - handle.received_at_ms) / 1_000);
  const left_s = Math.min(VISIBILITY_S_MAX, Math.max(0, VISIBILITY_S_MAX - used_s));
  const rule = `must be from 0 to ${left_s}, because a delivery lasts at most ${VISIBILITY_S_MAX} seconds`;
  checkParameter(visibility_s >= 0 && visibility_s <= left_s, `VisibilityTimeout ${rule}`);
  return { visibility_s, ...handle };
}

function receiptsOf(handles: readonly Handle[]): string[] {
  return handles.map(({ receipt }) => receipt);
}
