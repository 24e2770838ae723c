import { StepKind } from '../../../../protocol/queues/workflows.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { StepBudget } from '../../../queue/step_budget.js';
import type { MessageRef, RecordLocation } from '../../../queue/tables/message_ref.js';
import { MessageTable } from '../../../queue/tables/message_table.js';
import { locationOf, NO_RECORD, type Row, RowTable } from '../../../queue/tables/row_table.js';
import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import {
  type Entry,
  EntrySection,
  JOURNAL_POSITIONS,
  type JournalNumber,
  type RepeatRow,
  sectionsOf,
} from './journal_rows.js';
import type { Spawned } from './spawned.js';

/** The numbers of journals start again here, so that every position is a safe integer. */
const NUMBER_MAX = 2 ** 32;
/** What an entry adds to a reply besides its record. */
export const ENTRY_OVERHEAD_BYTES = 128;
/** What a row of the section `repeats` adds to a reply. */
const REPEAT_BYTES = 48;
/** The cost in steps of deleting a row. */
const DELETE_COST = 0.1;
const FINISHED_UNIT = 2 ** 16;

/** The stored form of a {@link Journal}. */
const JOURNAL = {
  number: 'id',
  /** The key of the journal's row in `Spawned`, or 0 before its first child. */
  parent: 'key_hash',
  /** The number of entries, and the size of the records that a delivery reads. */
  entries: 'length',
  bytes: 'offset',
  /** `finished` times `FINISHED_UNIT`, plus `wait`. */
  finished_and_wait: 'attempts',
  /** One of `Phase`, and when a phase after `running` began. */
  phase: 'checksum',
  since_ms: 'time_ms',
  /** What the journal adds to `ended_bytes`. */
  ended_bytes: 'lane',
} as const;

/** Where the message of a journal is: in the backlog, leased at least once, finished, or in a dead-letter queue. */
export const Phase = { queued: 0, running: 1, ended: 2, forwarded: 3 } as const;

/** The journal of a message in one group. Its key is the message's id. */
export interface Journal extends Row<typeof JOURNAL> {
  /** The number of finished entries. It is 0 until the first write at feature level 5. */
  finished: number;
  /** The place of the entry for which the message was last suspended. Of several, it is the wait or else the first due. */
  wait: number;
}

/** An entry, with the record of the signal or the child from which it has its value. */
export interface SourcedEntry extends Entry {
  readonly source?: RecordLocation | undefined;
}

/** The journals of a partition. journal_rows.ts describes their rows. */
export class Journals {
  readonly rows = new MessageTable();
  readonly entries = new EntrySection(this.rows);
  readonly sections = sectionsOf(this.rows);
  /** By group id. A deleted group's table stays until its journals have been dropped. */
  readonly by_group = new Map<number, RowTable<typeof JOURNAL>>();
  /** The size of the records of the journals that belong to the history. */
  ended_bytes = 0;
  /** The numbers of the dropped journals that still have rows. */
  readonly #dropped = new PositionSet();
  readonly #spawned: Spawned;
  #last_number = 0;

  constructor(spawned: Spawned) {
    this.#spawned = spawned;
  }

  /** The size with which the journals count against `STATE_BYTES_MAX`. */
  get state_bytes(): number {
    let bytes = this.rows.state_bytes + this.#dropped.bytes;
    for (const { refs } of this.by_group.values()) bytes += refs.state_bytes;
    return bytes;
  }

  /** Whether `sweep` has work. */
  get is_behind(): boolean {
    return this.#dropped.count > 0;
  }

  get({ entry }: LeaseGroup, id: number): Journal | undefined {
    const ref = this.by_group.get(entry.group_id)?.refs.get(id);
    if (ref === undefined) return undefined;
    const finished_and_wait = ref[JOURNAL.finished_and_wait];
    // Every step reads its journal several times, and a literal is much faster than the loop of `RowTable`.
    // biome-ignore format: the fields share lines.
    return {
      key: id, number: ref[JOURNAL.number], parent: ref[JOURNAL.parent], entries: ref[JOURNAL.entries],
      bytes: ref[JOURNAL.bytes], finished_and_wait, phase: ref[JOURNAL.phase], since_ms: ref[JOURNAL.since_ms],
      ended_bytes: ref[JOURNAL.ended_bytes], finished: Math.floor(finished_and_wait / FINISHED_UNIT),
      wait: finished_and_wait % FINISHED_UNIT,
    };
  }

  /** Returns an empty journal. The caller must save it, and give it a row, which reserves its number. */
  create(id: number): Journal {
    // biome-ignore format: the fields share lines.
    return {
      key: id, number: this.#newNumber(), parent: 0, entries: 0, bytes: 0, finished_and_wait: 0,
      phase: Phase.queued, since_ms: 0, ended_bytes: 0, finished: 0, wait: 0,
    };
  }

  /** Stores a journal. `ended_bytes` is the size with which it counts as history from now on. */
  save({ entry: { group_id } }: LeaseGroup, journal: Journal, ended_bytes = 0): void {
    const table = this.by_group.get(group_id) ?? new RowTable(JOURNAL);
    this.by_group.set(group_id, table);
    this.ended_bytes += ended_bytes - journal.ended_bytes;
    journal.ended_bytes = ended_bytes;
    journal.finished_and_wait = journal.finished * FINISHED_UNIT + journal.wait;
    table.put(journal);
  }

  /** Removes a journal, and returns its row. Ticks delete its other rows, of which it may have a million. */
  drop(group_id: number, id: number): Row<typeof JOURNAL> | undefined {
    const table = this.by_group.get(group_id);
    const journal = table?.get(id);
    if (table === undefined || journal === undefined) return undefined;
    table.remove(id);
    if (table.count === 0) this.by_group.delete(group_id);
    this.ended_bytes -= journal.ended_bytes;
    this.#dropped.add(journal.number);
    const range = this.sections.repeat_range.get(journal);
    if (range !== undefined) this.#dropped.add(range.number);
    return journal;
  }

  /** Like `drop`, for a replay. A new journal takes over the repeats, so that each step has the key of its last effect. */
  clear(group: LeaseGroup, id: number): Row<typeof JOURNAL> | undefined {
    const { repeat_range } = this.sections;
    const journal = this.get(group, id);
    const range = journal && repeat_range.get(journal);
    if (journal !== undefined && range !== undefined) repeat_range.clear(journal);
    this.drop(group.entry.group_id, id);
    if (range === undefined) return journal;
    const successor = this.create(id);
    repeat_range.put({ ...range, key: repeat_range.keyOf(successor) });
    this.save(group, successor);
    return journal;
  }

  /** How often a workflow has continued as new. */
  continuationsOf(journal: JournalNumber): number {
    return this.sections.generation.get(journal)?.continuations ?? 0;
  }

  /** The steps of the present run whose effects a redrive has repeated. */
  repeatsOf(journal: JournalNumber): RepeatRow[] {
    const range = this.sections.repeat_range.get(journal);
    return range === undefined ? [] : this.sections.repeats.list(range, this.continuationsOf(journal));
  }

  /** Notes that some steps of the present run are to repeat their effects. */
  countRepeats(journal: JournalNumber, name_hashes: readonly number[]): void {
    if (name_hashes.length === 0) return;
    const { repeat_range, repeats } = this.sections;
    const range = repeat_range.get(journal) ?? { key: repeat_range.keyOf(journal), number: this.#newNumber() };
    repeat_range.put(range);
    const continuations = this.continuationsOf(journal);
    const rows = new Map(this.repeatsOf(journal).map((row) => [row.name_hash, row]));
    for (const name_hash of name_hashes) {
      const { key, count } = rows.get(name_hash) ?? { key: repeats.nextKey(range), count: 0 };
      // Beyond a million rows, a step keeps its key, which repeats no effect.
      if (key < repeats.keyOf(range, JOURNAL_POSITIONS))
        repeats.put({ key, continuations, name_hash, count: count + 1 });
    }
  }

  /** Deletes some rows of dropped journals. */
  sweep(steps: StepBudget): void {
    while (this.is_behind && steps.take(DELETE_COST)) {
      const row = this.#firstRow(this.#dropped.first);
      if (row === undefined) this.#dropped.delete(this.#dropped.first);
      else this.rows.remove(row.position);
    }
  }

  /** The entry of a name. */
  find(journal: JournalNumber | undefined, name_hash: number): Entry | undefined {
    return journal && this.entries.entriesOf(journal, name_hash)[0];
  }

  /** The entry that a suspended message's status names. */
  waitOf(group: LeaseGroup, id: number): Entry | undefined {
    const journal = group.unsettled.get(id)?.is_suspended ? this.get(group, id) : undefined;
    // A message that waits for its replaced children is at no entry.
    if (journal === undefined || this.#spawned.statsOf(journal.parent).replaced) return undefined;
    return this.entries.entryAt(journal, journal.wait);
  }

  /** All entries that a suspended message awaits. The first one is that of `waitOf`. */
  waitsOf(group: LeaseGroup, id: number): Entry[] {
    const [wait, journal] = [this.waitOf(group, id), this.get(group, id)];
    if (wait === undefined || journal === undefined) return [];
    const others = journal.entries - journal.finished > 1 ? this.entries.entriesOf(journal) : [];
    return [wait, ...others.filter((each) => each.is_open && each.is_pending && each.position !== wait.position)];
  }

  /** The record with the name of the step with whose error the last attempt has ended. */
  failedStepOf(group: LeaseGroup, id: number): RecordLocation | undefined {
    const journal = this.get(group, id);
    const row = journal && this.sections.failed_step.get(journal);
    return (row && locationOf(row)) ?? undefined;
  }

  /** The row stays without its record, because a journal needs a row to reserve its number. */
  forgetFailedStep(journal: Journal): void {
    const { failed_step } = this.sections;
    failed_step.put({ key: failed_step.keyOf(journal), ...NO_RECORD });
  }

  /** Adds their sources to some entries of a journal. */
  withSources(journal: JournalNumber, entries: readonly Entry[]): SourcedEntry[] {
    let signals: Map<number, RecordLocation> | undefined;
    let indexes: Map<number, number> | undefined;
    return entries.map((entry) => {
      const { kind, name_hash, total, acknowledged, failed, is_open, is_failure } = entry;
      if (is_open || is_failure) return entry;
      if (total > 0 && (kind === StepKind.signal || kind === StepKind.any_signal)) {
        signals ??= new Map(this.entries.signalsOf(journal).map((each) => [each.reader_hash, each]));
        return { source: signals.get(name_hash), ...entry };
      }
      if (kind !== StepKind.invoke || acknowledged + failed === 0) return entry;
      indexes ??= new Map(this.sections.spawns.list(journal).map((each) => [each.name_hash, each.first_index]));
      return { source: this.sections.children.get(journal, indexes.get(name_hash)), ...entry };
    });
  }

  /** The size that the journal of a message adds to a reply. */
  replyBytes(group: LeaseGroup, id: number): number {
    const journal = this.get(group, id);
    if (journal === undefined) return 0;
    const starts = [...this.sections.starts.list(journal), ...this.sections.started.list(journal)];
    const start_bytes = starts.reduce((sum, { length }) => sum + length, 0);
    return (
      journal.bytes +
      start_bytes +
      journal.entries * ENTRY_OVERHEAD_BYTES +
      this.repeatsOf(journal).length * REPEAT_BYTES
    );
  }

  /** Writes `last number u64 | ended_bytes u64 | groups u32 | groups x (id u32, table)`, the rows and the dropped set. */
  encode(writer: SectionWriter): void {
    writer.reserve(20);
    writer.u64(this.#last_number).u64(this.ended_bytes).u32(this.by_group.size);
    for (const [group_id, { refs }] of this.by_group) {
      writer.reserve(4);
      refs.encode(writer.u32(group_id));
    }
    for (const part of [this.rows, this.#dropped]) part.encode(writer);
  }

  /** Fills an empty state. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    [this.#last_number, this.ended_bytes] = [reader.u64(), reader.u64()];
    for (let left = reader.u32(); left > 0; left -= 1) {
      const table = new RowTable(JOURNAL);
      this.by_group.set(reader.u32(), table);
      table.decode(reader);
    }
    for (const part of [this.rows, this.#dropped]) part.decode(reader);
  }

  #newNumber(): number {
    do this.#last_number = (this.#last_number % NUMBER_MAX) + 1;
    while (this.#firstRow(this.#last_number) !== undefined || this.#dropped.has(this.#last_number));
    return this.#last_number;
  }

  #firstRow(number: number): MessageRef | undefined {
    const row = this.rows.firstFrom(number * JOURNAL_POSITIONS);
    return row !== undefined && row.position < (number + 1) * JOURNAL_POSITIONS ? row : undefined;
  }
}
