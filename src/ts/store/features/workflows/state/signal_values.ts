/**
 * Tells the repetition of a signal from a second one with another value. Replicas read no records, so they compare
 * *fingerprints* of the values, as deduplication does for bodies. For a signal that was stored without one, they compare the
 * size and the checksum that every row with a record has.
 */
import { viewOf } from '../../../../common/encoding/data_view.js';
import { fingerprintOf } from '../../../../common/queue_api/fingerprint.js';
import { decode, type SignalCommand } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { itemChecksum } from '../../../shared/item_checksum.js';
import { workflowsOf } from './slot.js';

/** The fingerprint of a signal's value. It is never 0. */
export function signalFingerprintOf({ record }: SignalCommand): number {
  return fingerprintOf(Buffer.from(decode('JournalEntry', record).value));
}

/** Whether a group has a signal that stands in place of this one, and is known to have another value. */
export function hasOtherValue(group: LeaseGroup, command: SignalCommand): boolean {
  const known = fingerprintsIn(group, command);
  if (known.length === 0 || known.includes(signalFingerprintOf(command))) return false;
  const { record } = command;
  return !known.includes(ofRecord({ length: record.length, checksum: itemChecksum(viewOf(record), 0, record.length) }));
}

/** The refusal of such a signal. It quotes neither value, because a sender may lack the right to read. */
export function signalConflictError({ id_hash }: SignalCommand): QueueError {
  const [what, remedy] =
    id_hash === 0 ? ['of this name', 'to send several values, give each an id'] : ['with this id', 'use a new id'];
  return new QueueError('signal_conflict', `the message already has a signal ${what} with another value: ${remedy}`);
}

function fingerprintsIn(group: LeaseGroup, { id, name_hash, id_hash }: SignalCommand): number[] {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journals === undefined || journal === undefined) return [];
  const ofId = (hash: number): number =>
    (hash && journals.sections.signal_ids.list(journal, hash)[0]?.fingerprint) || 0;
  // The row of an id outlasts that of its signal, which `continueAsNew` removes.
  const remembered = ofId(id_hash);
  if (remembered !== 0) return [remembered];
  return journals.entries
    .signalsOf(journal, name_hash)
    .filter((each) => !each.is_late && !each.is_gap && (id_hash === 0 || each.id_hash === id_hash))
    .map((each) => each.fingerprint || ofId(each.id_hash) || ofRecord(each));
}

function ofRecord({ length, checksum }: Pick<RecordLocation, 'length' | 'checksum'>): number {
  return length * 2 ** 32 + (checksum >>> 0);
}
