/** Marks the signals whose senders wait until they are read, and tells what has become of them. */
import type { SignalCommand, SignalTicket } from '../../../../protocol/messages.js';
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { isUnread, type Signal } from './journal_rows.js';
import { type Journal, type Journals, Phase } from './journals.js';
import { isSameSignal, SIGNAL_READS_KEPT } from './signal_reads.js';
import { workflowsOf } from './slot.js';

/**
 * A signal is `pending` while an unfinished workflow may still read it, and `kept` if a dead letter may read it after a
 * redrive. It is `unknown` instead of `unread` if the partition may have forgotten its read.
 */
export type SignalState = 'read' | 'pending' | 'kept' | 'unread' | 'unknown';

/** Marks the signal of a command in a group. If it is a duplicate of one that has been read, this notes that read. */
export function watchSignal(group: LeaseGroup, command: SignalCommand): void {
  const { id, name_hash, id_hash } = command;
  const workflows = workflowsOf(group);
  const journal = workflows?.journals.get(group, id);
  if (workflows === null || journal === undefined) return;
  const found = (id_hash === 0 ? findByName : findById)(workflows.journals, journal, command);
  if (found === undefined) return;
  if (found !== 'read' && isUnread(found))
    workflows.journals.entries.putSignal({ ...found, id_hash: id_hash || found.id_hash, is_watched: true });
  // An id may be that of an earlier generation, whose reads say nothing about this one's first value of the name.
  else workflows.signal_reads.add(id, { name_hash: id_hash === 0 ? name_hash : 0, id_hash });
}

/** Whether a group has a watched signal with the id of a command. Without an id, a further copy is another value. */
export function hasWatchedCopy({ groups }: Partition, { id, name_hash, id_hash }: SignalCommand): boolean {
  if (id_hash === 0) return false;
  return [...groups.values()].some((group) => {
    const journals = workflowsOf(group)?.journals;
    const journal = journals?.get(group, id);
    const signals = journal && journals?.entries.signalsOf(journal, name_hash);
    return signals?.some((each) => each.is_watched && each.id_hash === id_hash);
  });
}

/** What has become of a watched signal. It is read as soon as one group has read it. */
export function stateOfSignal(partition: Partition, ticket: SignalTicket): SignalState {
  const workflows = workflowsOf(partition);
  if (!workflows) return 'unknown';
  const { journals, signal_reads } = workflows;
  if (signal_reads.has(ticket)) return 'read';
  let [is_pending, is_kept] = [false, false];
  for (const group of partition.groups.values()) {
    const journal = journals.get(group, ticket.id);
    const signals = journal === undefined ? [] : journals.entries.signalsOf(journal, ticket.name_hash);
    const signal = signals.findLast((each) => each.is_watched && isSameSignal(ticket, each));
    if (signal === undefined || !isUnread(signal)) continue;
    is_pending ||= isUnfinished(partition, group, ticket.id);
    is_kept ||= journal?.phase === Phase.forwarded || group.dead.firstWithId(ticket.id) !== undefined;
  }
  if (is_pending) return 'pending';
  if (is_kept) return 'kept';
  return hasReadsSince(signal_reads.count, ticket) ? 'unread' : 'unknown';
}

/** Whether a partition with this count has kept every read since a ticket. A restore can lower the count. */
export function hasReadsSince(count: number, { reads }: SignalTicket): boolean {
  return reads <= count && count - reads <= SIGNAL_READS_KEPT;
}

function findByName(journals: Journals, journal: Journal, { name_hash }: SignalCommand): Signal | 'read' | undefined {
  const entry = journals.find(journal, name_hash);
  // Below feature level 5, a wait has removed its signal.
  if (entry?.kind === StepKind.signal && entry.total > 0 && !entry.is_failure) return 'read';
  const first = journals.entries.signalsOf(journal, name_hash).find(({ is_late }) => !is_late);
  return first?.is_gap ? undefined : first;
}

function findById(journals: Journals, journal: Journal, command: SignalCommand): Signal | 'read' | undefined {
  const [known] = journals.sections.signal_ids.list(journal, command.id_hash);
  if (known === undefined || known.is_late === 1 || known.is_missed === 1) return undefined;
  const signals = journals.entries.signalsOf(journal, command.name_hash).filter(({ is_gap }) => !is_gap);
  return (
    signals.findLast(({ id_hash }) => id_hash === command.id_hash) ??
    // A row from below feature level 6 lacks its id. The last such row is read no earlier than the wanted one.
    signals.findLast((each) => each.id_hash === 0 && isUnread(each)) ??
    // `continueAsNew` removes only the signals that have been read.
    'read'
  );
}
