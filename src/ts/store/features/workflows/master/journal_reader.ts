/** Reads the names and values of a journal's entries from the log. */
import { decode, encode, type Init, type JournalDetails, type JournalEntry } from '../../../../protocol/messages.js';
import { JOURNAL_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import { EntryKind, isWait, MISSED_SIGNAL, StepKind, valueFields } from '../../../../protocol/queues/workflows.js';
import { hashText } from '../../../delivery/names.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { locationOf } from '../../../queue/tables/row_table.js';
import { namesOf } from '../state/dependents.js';
import { type Entry, inFinishedOrder, type StartRow } from '../state/journal_rows.js';
import { ENTRY_OVERHEAD_BYTES, type Journal, type SourcedEntry } from '../state/journals.js';
import { workflowsOf } from '../state/slot.js';
import { isJoined } from '../state/spawned.js';
import type { Workflows } from '../state/state.js';
import { StartState } from '../state/undos.js';
import { versionOf } from '../state/versions.js';

const NO_BYTES = new Uint8Array(0);
const BLANK = decode('JournalEntry', NO_BYTES);
const BLANK_START = { ...BLANK, kind: EntryKind.start, ...valueFields(EntryKind.start, '') };
const AT_GAP = JSON.stringify({
  name: 'PhxQueueError',
  message: MISSED_SIGNAL,
  code: 'workflow_limit',
  // The run that reaches the gap gets no refusal, so later runs must not start the undos either.
  fields: JSON.stringify({ 'phxqueue:exhausted': true }),
  last_attempt: false,
});

/** An element of a reply whose records have yet to be read. It stays valid when the state changes. */
export interface UnreadEntry {
  /** The size of its records. */
  readonly length: number;
  readonly records: readonly RecordLocation[];
  build(records: readonly Uint8Array[]): JournalEntry;
}

/**
 * What a worker gets with a message: the start of its run if that is special, the finished entries and the pending ones.
 * A worker that has declared `stable_keys` gets the start of every workflow that has begun. Others do not expect it.
 */
export function deliveredEntries(group: LeaseGroup, id: number, has_declared = false): UnreadEntry[] {
  const workflows = workflowsOf(group);
  const journal = workflows?.journals.get(group, id);
  if (workflows === null || journal === undefined) return [];
  const entries = workflows.journals.entries.entriesOf(journal);
  const pending = entries.filter((each) => isRetry(each) || (each.is_open && each.kind === StepKind.invoke));
  const listed = [...workflows.journals.withSources(journal, inFinishedOrder(entries)), ...pending];
  const repeats = workflows.journals
    .repeatsOf(journal)
    .map(({ name_hash, count }) => ({ name_hash: hashText(name_hash), count }));
  const start = startOf(workflows, journal, true, repeats);
  const is_special = start.length > 0 || has_declared || (versionOf(workflows.journals, journal) ?? 0) > 0;
  if (!is_special) return [...start, ...listed.map((each) => toUnread(each, 0))];
  const concurrent = findConcurrent(entries);
  const steps = listed.map((each) => withPlace(each, concurrent.has(each.name_hash)));
  return [...withProgress(group, workflows, journal, entries, start[0]), ...steps];
}

/** Adds the version, the undos and the unfinished steps of a workflow that has begun to its entry `start`. */
function withProgress(
  group: LeaseGroup,
  { journals, undos }: Workflows,
  journal: Journal,
  entries: readonly Entry[],
  start: UnreadEntry | undefined,
): UnreadEntry[] {
  const version = versionOf(journals, journal);
  if (version === undefined) return start === undefined ? [] : [start];
  const has_undos = undos.has(journal);
  const undoing = undos.isUndoing(journal);
  const starts = has_undos ? journals.sections.starts.list(journal) : [];
  const begun = starts.filter(({ state }) => state === StartState.open || state === StartState.due);
  const is_sequential = isSequential(entries, begun);
  const undos_pending = undos.statusOf(group, journal.key)?.pending ?? 0;
  const spawns = entries.filter(({ is_open, kind }) => is_open && kind === StepKind.spawn);
  const started = [...journals.sections.started.list(journal), ...spawns.map((each) => ({ ...each, version }))];
  const waits = entries.filter(({ is_open, kind }) => is_open && isWait(kind));
  const named = [...begun, ...started, ...waits];
  const nameIn = (record: Uint8Array = NO_BYTES): string => decode('JournalEntry', record).name;
  const build = (records: readonly Uint8Array[]): JournalEntry => ({
    ...(start?.build(records.slice(named.length)) ?? BLANK_START),
    begun: records.slice(0, begun.length).map(nameIn),
    started: started.map((each, at) => ({ name: nameIn(records[begun.length + at]), version: each.version })),
    waits: records.slice(named.length - waits.length, named.length).map(nameIn),
    undos_pending,
    version,
    has_undos,
    undoing,
    is_sequential,
  });
  const records = [...named, ...(start?.records ?? [])];
  return [{ length: records.reduce((sum, { length }) => sum + length, 0), records, build }];
}

/** Whether a handler has finished a step, and has begun each step after the one before. Clients of 0.8.0 read this. */
function isSequential(entries: readonly Entry[], begun: readonly StartRow[]): boolean {
  const outermost = entries.filter(({ outer_hash }) => outer_hash === 0);
  const finished = inFinishedOrder(outermost);
  const open = outermost.filter(({ is_open }) => is_open);
  const recorded = namesOf(entries);
  const unfinished = open.length + begun.filter(({ name_hash }) => !recorded.has(name_hash)).length;
  const follows = ({ start_rank }: Entry, at: number): boolean => start_rank > (finished[at - 1]?.rank ?? 0);
  return finished.length > 0 && unfinished <= 1 && [...finished, ...open].every(follows);
}

/** The names of the handler's finished steps that began before the previous one had ended, or ended after a later one began. */
function findConcurrent(entries: readonly Entry[]): Set<number> {
  const outermost = entries.filter(({ outer_hash }) => outer_hash === 0);
  const finished = inFinishedOrder(outermost);
  const names = new Set<number>();
  let next_start = Math.min(...outermost.filter(({ is_open }) => is_open).map(({ start_rank }) => start_rank));
  for (const [at, { name_hash, rank, start_rank }] of [...finished.entries()].reverse()) {
    if (start_rank <= (finished[at - 1]?.rank ?? 0) || next_start <= rank) names.add(name_hash);
    next_start = Math.min(next_start, start_rank);
  }
  return names;
}

/** Adds whether a step ran inside or beside another. */
function withPlace(entry: SourcedEntry, concurrent: boolean): UnreadEntry {
  const unread = toUnread(entry, 0);
  const nested = entry.outer_hash !== 0;
  if (!nested && !concurrent) return unread;
  return { ...unread, build: (records) => Object.assign(unread.build(records), { nested, concurrent }) };
}

/** Prepares an entry for a reply. A list of finished entries needs no `rank`, because its order shows that. */
export function toUnread(entry: SourcedEntry, rank: number): UnreadEntry {
  const { source } = entry;
  return {
    length: entry.length + (source?.length ?? 0),
    records: source === undefined ? [entry] : [entry, source],
    build([record = NO_BYTES, source_record]) {
      const built = decode('JournalEntry', record);
      built.kind = kindOf(entry);
      built.rank = rank;
      if (built.kind !== EntryKind.open_invoke) built.at_ms = entry.time_ms;
      if (built.kind === EntryKind.retry) built.attempts = entry.total;
      if (built.kind === EntryKind.invoke) built.outcome = source_record ?? outcomeWithoutRecord(entry);
      return Object.assign(built, valueFields(built.kind, textOf(entry, built.value, source_record)));
    },
  };
}

/** The value of a spawn or a join, which the replicas compute. Other entries have theirs in a record. */
export function computedValue(entry: Entry): string | undefined {
  const { kind, total, acknowledged, failed } = entry;
  if (kind === StepKind.spawn) return String(total);
  if (kind !== StepKind.join) return undefined;
  const counts = { total, acknowledged, failed, timed_out: !isJoined(entry) };
  if (!entry.must_succeed || acknowledged === total) return JSON.stringify(counts);
  return JSON.stringify({ ...counts, failure: entry.is_exhausted ? 'exhausted' : 'refused' });
}

/** Reads several lists of entries. */
export async function readEntries(
  reader: RecordReader,
  queue_id: number,
  lists: readonly (readonly UnreadEntry[])[],
): Promise<JournalEntry[][]> {
  const locations = lists.flat().flatMap(({ records }) => records);
  const records = await reader.read(queue_id, locations);
  let end = 0;
  const read = (entry: UnreadEntry): JournalEntry => {
    end += entry.records.length;
    return entry.build(records.slice(end - entry.records.length, end));
  };
  return lists.map((entries) => entries.map(read));
}

/** Reads the names in the records of entries, signals or failed steps. */
export async function readNames(
  reader: RecordReader,
  queue_id: number,
  locations: readonly RecordLocation[],
): Promise<string[]> {
  return (await reader.read(queue_id, locations)).map((record) => decode('JournalEntry', record).name);
}

/** The journals of one message for its status, with their size. */
export interface SelectedJournals {
  readonly bytes: number;
  /** Resolves to the journal of each group that has one. */
  read(reader: RecordReader, queue_id: number): Promise<(Init<JournalDetails> | undefined)[]>;
}

/** The parts of a `JournalDetails`, before they are read. */
interface UnreadDetails {
  /** The steps, the retries, the start, the signals, a wait for any signal, and the steps to undo, undone and unfinished. */
  readonly lists: readonly (readonly UnreadEntry[])[];
  readonly counts: Pick<JournalDetails, 'missed_signals' | 'step_count'>;
}

/**
 * Copies the entries that a message has in some groups, until they fill a reply. Unless `since_ms` is -1, it leaves out the
 * steps that were finished up to then, and the carried value.
 */
export function selectJournals(
  groups: readonly (LeaseGroup | undefined)[],
  id: number,
  since_ms: number,
): SelectedJournals {
  let bytes = 0;
  const selected = groups.map((group) => {
    const workflows = workflowsOf(group);
    const journal = group && workflows?.journals.get(group, id);
    if (group === undefined || workflows === null || journal === undefined) return undefined;
    if (bytes >= JOURNAL_BYTES_MAX) return { is_omitted: true };
    const details = selectDetails(group, workflows, journal, since_ms);
    bytes += details.lists.flat().reduce((sum, { length }) => sum + length + ENTRY_OVERHEAD_BYTES, 0);
    return details;
  });
  return {
    bytes,
    read: (reader, queue_id) =>
      Promise.all(selected.map((each) => (each && 'lists' in each ? readDetails(reader, queue_id, each) : each))),
  };
}

function selectDetails(group: LeaseGroup, workflows: Workflows, journal: Journal, since_ms: number): UnreadDetails {
  const { journals } = workflows;
  const entries = journals.entries.entriesOf(journal);
  const signals = journals.entries.signalsOf(journal).filter(({ reader_hash, is_gap }) => reader_hash === 0 && !is_gap);
  const [finished, wait] = [inFinishedOrder(entries), journals.waitOf(group, journal.key)];
  const selected = finished.filter(({ time_ms }) => time_ms > since_ms);
  const { starts, started } = journals.sections;
  const recorded = namesOf(finished);
  const begun = [...entries, ...starts.list(journal), ...started.list(journal)];
  const lists = [
    journals.withSources(journal, selected).map((each) => toUnread(each, 0)),
    entries.filter(isRetry).map((each) => toUnread(each, 0)),
    startOf(workflows, journal, since_ms < 0),
    signals.map((signal) => nameOnly(signal, { at_ms: signal.time_ms, is_late: signal.is_late })),
    wait?.kind === StepKind.any_signal ? [toUnread({ ...wait, time_ms: 0 }, 0)] : [],
    workflows.undos.pendingOf(group, journal).map((each) => nameOnly(each, {})),
    workflows.undos.undoneOf(journal).map((each) => nameOnly(each, {})),
    begun.filter(({ name_hash }) => !recorded.has(name_hash)).map((each) => nameOnly(each, {})),
  ];
  const missed_signals = journals.sections.signal_counts.get(journal)?.missed ?? 0;
  return { lists, counts: { missed_signals, step_count: finished.length } };
}

async function readDetails(
  reader: RecordReader,
  queue_id: number,
  { lists, counts }: UnreadDetails,
): Promise<Init<JournalDetails>> {
  const [steps, retries, starts, signals, waits, pending = [], undone = [], unfinished = []] = await readEntries(
    reader,
    queue_id,
    lists,
  );
  const awaited_signals: string[] = JSON.parse(waits?.[0]?.newer_value || '[]');
  const [pending_undos, undone_steps, unfinished_steps] = [pending, undone, unfinished].map((list) =>
    list.map(({ name }) => name),
  );
  return {
    steps,
    retries,
    start: starts?.[0],
    signals,
    awaited_signals,
    pending_undos,
    undone_steps,
    unfinished_steps,
    ...counts,
  };
}

/** The entry `start`, unless it would say nothing. */
function startOf(
  { journals, aborts }: Workflows,
  journal: Journal,
  has_value: boolean,
  repeats: JournalEntry['repeats'] = [],
): UnreadEntry[] {
  const [row, abort_requested] = [journals.sections.generation.get(journal), aborts.isPendingIn(journal)];
  if (row === undefined && !abort_requested && repeats.length === 0) return [];
  const { generation = 0, continuations = 0, since_ms: at_ms = 0, length = 0 } = row ?? {};
  const build = ([record = NO_BYTES]: readonly Uint8Array[]): JournalEntry => {
    const carried = valueFields(EntryKind.start, decode('JournalEntry', record).value);
    return { ...BLANK, kind: EntryKind.start, generation, continuations, repeats, at_ms, abort_requested, ...carried };
  };
  return [row && has_value && locationOf(row) ? { length, records: [row], build } : { length: 0, records: [], build }];
}

function nameOnly(record: RecordLocation, fields: Partial<JournalEntry>): UnreadEntry {
  return {
    length: record.length,
    records: [record],
    build: ([bytes = NO_BYTES]) => ({ ...BLANK, name: decode('JournalEntry', bytes).name, ...fields }),
  };
}

function isRetry({ is_open, kind }: Entry): boolean {
  return is_open && kind === StepKind.run;
}

function kindOf(entry: Entry): number {
  if (entry.is_failure) return EntryKind.failure;
  if (isRetry(entry)) return EntryKind.retry;
  return entry.is_open && entry.kind === StepKind.invoke ? EntryKind.open_invoke : entry.kind;
}

function textOf(entry: Entry, own_value: string, source: Uint8Array | undefined): string {
  if (entry.is_failure) return own_value || AT_GAP;
  if (source === undefined || entry.kind === StepKind.invoke) return computedValue(entry) ?? own_value;
  const { name, value } = decode('JournalEntry', source);
  return entry.kind === StepKind.signal ? value : `{"name":${JSON.stringify(name)},"value":${value || 'null'}}`;
}

/** A child that was acknowledged without a result has no record. */
function outcomeWithoutRecord({ acknowledged }: Entry): Uint8Array {
  return encode('ChildOutcome', { outcome: acknowledged > 0 ? 'acknowledged' : 'timed_out' });
}
