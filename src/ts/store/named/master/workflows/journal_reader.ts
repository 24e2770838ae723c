/** Reads the names and values of a journal's entries from the log. */
import { decode, type Init, type JournalDetails, type JournalEntry } from '../../../../protocol/messages.js';
import { JOURNAL_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { RecordReader } from '../../record_reader.js';
import type { LeaseGroup } from '../../replicated/leases/lease_group.js';
import { ENTRY_OVERHEAD_BYTES, type Entry, UNREAD_SIGNAL } from '../../replicated/workflows/journals.js';
import { isJoined } from '../../replicated/workflows/spawned.js';

/** The entries and unread signals of a message in a group. They stay valid when the state changes. */
export function entriesOf(group: LeaseGroup, id: number): Entry[] {
  const journals = group.workflows?.journals;
  const journal = journals?.get(group, id);
  return (journal && journals?.entriesOf(journal)) ?? [];
}

/** Whether a handler skips the step of an entry. */
export function isFinished({ is_open, kind }: Entry): boolean {
  return !is_open && kind !== UNREAD_SIGNAL;
}

/** The value of a spawn or a join, which the replicas compute. Other entries have theirs in their record. */
export function computedValue(entry: Entry): string | undefined {
  const { kind, total, acknowledged, failed } = entry;
  if (kind === StepKind.spawn) return String(total);
  return kind === StepKind.join
    ? JSON.stringify({ total, acknowledged, failed, timed_out: !isJoined(entry) })
    : undefined;
}

/** Reads several lists of entries. */
export async function readEntries(
  reader: RecordReader,
  queue_id: number,
  lists: readonly (readonly Entry[])[],
): Promise<JournalEntry[][]> {
  const records = (await reader.read(queue_id, lists.flat())).values();
  const read = (entry: Entry): JournalEntry => {
    const { name, value } = decode('JournalEntry', records.next().value ?? new Uint8Array(0));
    return { name, value: computedValue(entry) ?? value, kind: entry.kind, at_ms: entry.time_ms };
  };
  return lists.map((entries) => entries.map(read));
}

/** The journals of one message for its status, with their size. */
export interface SelectedJournals {
  readonly bytes: number;
  /** Resolves to the journal of each group that has one. */
  read(reader: RecordReader, queue_id: number): Promise<(Init<JournalDetails> | undefined)[]>;
}

/** Copies the entries that a message has in some groups, until they fill a reply. */
export function selectJournals(groups: readonly (LeaseGroup | undefined)[], id: number): SelectedJournals {
  let bytes = 0;
  const selected = groups.map((group) => {
    const journals = group?.workflows?.journals;
    if (group === undefined || journals?.get(group, id) === undefined) return undefined;
    if (bytes >= JOURNAL_BYTES_MAX) return { is_omitted: true };
    const entries = entriesOf(group, id);
    bytes += entries.reduce((sum, { length }) => sum + length + ENTRY_OVERHEAD_BYTES, 0);
    return { entries, wait: journals.waitOf(group, id) };
  });
  return {
    bytes,
    read: (reader, queue_id) =>
      Promise.all(
        selected.map((each) => (each?.entries ? readDetails(reader, queue_id, each.entries, each.wait) : each)),
      ),
  };
}

/** `wait` is the entry for which the message is suspended. */
async function readDetails(
  reader: RecordReader,
  queue_id: number,
  entries: readonly Entry[],
  wait: Entry | undefined,
): Promise<Init<JournalDetails>> {
  const lists = [entries.filter(isFinished), entries.filter(({ kind }) => kind === UNREAD_SIGNAL), wait ? [wait] : []];
  const [steps, signals, waits] = await readEntries(reader, queue_id, lists);
  return { steps, signals: signals?.map(({ name, at_ms }) => ({ name, at_ms })), waiting_step: waits?.[0]?.name };
}
