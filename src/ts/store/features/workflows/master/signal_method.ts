/** Handles the SignalMessage request. */
import {
  type CountResponse,
  encode,
  type Init,
  type QueueTarget,
  type SignalRequest,
  type SignalTicket,
} from '../../../../protocol/messages.js';
import { checkInteger } from '../../../../protocol/queues/errors.js';
import { checkKey, SIGNAL_VALUE_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import { Verdict } from '../../../../protocol/queues/verdicts.js';
import { checkEntry } from '../../../../protocol/queues/workflows.js';
import { checkHasMessage, idOfRequest } from '../../../delivery/find_message.js';
import { hashOf, signalIdHash } from '../../../delivery/names.js';
import {
  admitInPartition,
  notesOf,
  recordingRefusal,
  storedRecord,
  withNotes,
} from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import { checkNotReplaced } from '../../dedup/state/replacements.js';
import { checkSignal, endsWait, LATE } from '../state/signals.js';
import { workflowsOf } from '../state/slot.js';
import { momentOf } from './step_methods.js';

/** Stores a signal in each group that has not finished its message. */
export async function signalMessage(
  context: QueueContext,
  target: QueueTarget,
  request: SignalRequest,
): Promise<Init<CountResponse>> {
  const { name, value, signal_id, until_read, change: stamp } = request;
  checkEntry(name, value, SIGNAL_VALUE_BYTES_MAX);
  checkKey('id', signal_id);
  const partition = context.partition(target);
  const paxos_group = context.paxosGroupOf(target);
  // The record comes first, because a `dedup_id` may name another message by the time a repetition arrives.
  const kind = until_read ? 'watched signal' : 'signal';
  const step = `${kind} ${partition.queue.name} ${request.id} ${hashOf(request.dedup_id)} ${name}`;
  const { earlier, record: change } = admitInPartition(context, partition, { stamp, name: step, is_signal: true });
  if (earlier !== undefined) return toResponse(countOf(earlier), notesOf(earlier).ticket);
  let ticket: SignalTicket | undefined;
  const signal = (): Promise<number> => {
    const id = idOfRequest(context, target, request);
    checkInteger('id', id, 1);
    checkHasMessage(partition, id, context.now(paxos_group));
    checkNotReplaced(partition, id);
    const id_hash = signalIdHash(name, signal_id);
    const names = { id, name_hash: hashOf(name), id_hash };
    if (until_read) ticket = { reads: workflowsOf(partition)?.signal_reads.count ?? 0, ...names };
    const command = {
      record: encode('JournalEntry', { name, value }),
      change: change && ticket ? withNotes(change, { ticket }) : change,
      is_watched: until_read,
      // No wait times out in a held store, so the signal counts as sent at the time of the backup.
      sent_ms: context.now(paxos_group).restore_hold?.since_ms ?? 0,
      first_verdict: Verdict.none,
      ...names,
    };
    const { recipients } = checkSignal(partition, command, momentOf(context, target));
    if (recipients.length > 0 && !endsWait(partition, command)) context.memory.checkRoomForStep(partition);
    return context.apply(target, 'signal', command);
  };
  const result = await recordingRefusal(context, target, { stamp, is_signal: true, record: change }, signal);
  const first = until_read ? storedRecord(context, target, change, true) : undefined;
  return toResponse(result, first === undefined ? ticket : notesOf(first).ticket);
}

function toResponse(result: number, ticket: SignalTicket | undefined): Init<CountResponse> {
  return { count: result % LATE, is_late: result >= LATE, ticket };
}
