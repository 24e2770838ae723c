/**
 * The stored form of a journal. All journals of a partition share one table, in which each has a range of positions.
 * The range is divided into sections, each with its own columns. A row's *place* is its distance from its section's start.
 */
import {
  AWAITED_SIGNALS_MAX,
  CHILDREN_MAX,
  JOURNAL_ENTRIES_MAX,
  SIGNAL_IDS_KEPT,
} from '../../../../protocol/queues/limits.js';
import { DECLARED_STEPS_MAX, STARTED_STEPS_MAX, StepKind } from '../../../../protocol/queues/workflows.js';
import type { MessageRef, RecordLocation } from '../../../queue/tables/message_ref.js';
import type { MessageTable } from '../../../queue/tables/message_table.js';
import { LOCATION, type Row, RowTable } from '../../../queue/tables/row_table.js';

/** The size of a journal's range. */
export const JOURNAL_POSITIONS = 2 ** 20;
/** The size of the first section, which entries and signals share in the order in which they began. */
export const ENTRY_PLACES = 2 ** 15;

/** Identifies the range of a journal. */
export interface JournalNumber {
  readonly number: number;
}

type Columns = ConstructorParameters<typeof RowTable>[0];

/** The same section of every journal. */
export class Section<Names extends Columns> {
  readonly #table: RowTable<Names>;
  readonly #start: number;
  readonly #size: number;

  constructor(rows: MessageTable, columns: Names, start: number, size = 1) {
    this.#table = new RowTable(columns, rows);
    this.#start = start;
    this.#size = size;
  }

  /** The key of the row at a place. */
  keyOf({ number }: JournalNumber, place = 0): number {
    return number * JOURNAL_POSITIONS + this.#start + place;
  }

  /** The key after the section's last row. */
  nextKey(journal: JournalNumber): number {
    const first = this.keyOf(journal);
    return Math.max(first, this.#table.refs.lastBefore(first + this.#size) + 1);
  }

  get(journal: JournalNumber, place = 0): Row<Names> | undefined {
    return this.#table.get(this.keyOf(journal, place));
  }

  /** All rows, or only those with this value in the field `key_hash`. */
  list(journal: JournalNumber, key_hash?: number): Row<Names>[] {
    return this.#table.refs
      .between(this.keyOf(journal), this.keyOf(journal, this.#size), key_hash)
      .map((ref) => this.#table.rowOf(ref));
  }

  /** Iterates over the rows from a place on. The table must not change meanwhile. */
  from(journal: JournalNumber, place: number): Generator<Row<Names>> {
    return this.#table.range(this.keyOf(journal, Math.min(place, this.#size)), this.keyOf(journal, this.#size));
  }

  put(row: Row<Names>): void {
    this.#table.put(row);
  }

  /** Removes the rows from one place to below another, and returns the size of their records. */
  clear(journal: JournalNumber, from = 0, before = this.#size): number {
    const { refs } = this.#table;
    const { bytes } = refs.sum;
    refs.removeBetween(this.keyOf(journal, from), this.keyOf(journal, before));
    return bytes - refs.sum.bytes;
  }
}

/** The failure or the result of a child. Its place is the child's index. */
const CHILD = {
  /** The number of the parent's children that had ended with this one. */
  rank: 'id',
  /** From level 5 on: the name of the child's spawn, and the same number among that spawn's children. */
  spawn_hash: 'key_hash',
  spawn_rank: 'attempts',
  /** From level 9: a sum of `ChildMark`s. */
  marks: 'lane',
  ...LOCATION,
} as const;

/** What a parent knows of a failed child: its spawn counts it as a refusal, and it runs again. */
export const ChildMark = { is_refusal: 1, is_redriven: 2 } as const;

/** From level 9: the number of failed children that run again (join_repairs.ts). */
const REDRIVEN_CHILDREN = { count: 'id' } as const;

/** Exists once the generation is above 0. The record is the carried value, if the workflow has continued as new. */
const GENERATION = {
  generation: 'id',
  /** How often the workflow has continued as new. */
  continuations: 'lane',
  since_ms: 'time_ms',
  ...LOCATION,
} as const;

/** Exists once a redrive has made a step repeat its effect. It has the number of the range with the `REPEAT` rows. */
const REPEAT_RANGE = { number: 'id' } as const;

/** How often redrives have made a step repeat its effect, in the run after this many continuations. */
const REPEAT = { continuations: 'key_hash', name_hash: 'id', count: 'lane' } as const;

/** Exists if the handler catches aborts. The record is the abort's reason. */
const ABORT = {
  /** One of `AbortState`. */
  state: 'attempts',
  /** The group's last lease at the time of the abort. */
  last_lease: 'id',
  /** The name of the entry that has recorded the abort's error. */
  name_hash: 'key_hash',
  /** 1 if a further abort has come since then. */
  is_repeated: 'time_ms',
  /** 1 if the message has been a dead letter with this abort. */
  was_dead: 'lane',
  ...LOCATION,
} as const;

/** Exists from a redrive until its changes to the journal have been made. */
const RESTART = {
  /** 0 if it has named no step. */
  from_step_hash: 'key_hash',
  /** 1 if it has renewed the keys of a workflow with undos. */
  is_renewed: 'attempts',
} as const;

/** The stored form of an `UndoState` (undos.ts). The record is the reason of the refusal. */
const UNDO = {
  flags: 'attempts',
  from_step_hash: 'key_hash',
  pending: 'id',
  undone: 'lane',
  finals: 'time_ms',
  ...LOCATION,
} as const;

/** The start record of a step that has an undo or is final. The record has the step's name and the key of its action. */
const START = {
  name_hash: 'key_hash',
  /** The name of its undo, or 0 for a final step. */
  undo_hash: 'id',
  /** One of `StartState`. */
  state: 'attempts',
  /** For a final step that was refused: the lease at that time. */
  lease: 'time_ms',
  ...LOCATION,
} as const;

/** From level 9: a plain step that has no outcome yet (started_steps.ts). The record has its name. */
const STARTED = { name_hash: 'key_hash', version: 'id', ...LOCATION } as const;

/** The version under which the workflow began (versions.ts). */
const VERSION = { version: 'id' } as const;

/** From level 9: how many of the workflow's first runs spawn by index, for each of two reasons (indexed_runs.ts). */
const INDEXED_RUNS = { before_raise: 'id', without_counts: 'lane' } as const;

/** Exists for a child whose worker has said under this lease that its dead letter will be no refusal. */
const EXHAUSTED = { lease: 'id' } as const;

/** Exists in a queue with `stable_keys` once a replay cannot repeat the whole workflow (replays.ts). */
const REPLAY = {
  /** 1 if `continueAsNew` has ended a run that has waited for signals. */
  has_lost_signals: 'attempts',
  /** One of `EarlierKeys`. */
  earlier_keys: 'lane',
} as const;

/** The number of signals that the group has missed, and of the ids that it has ever remembered. */
const SIGNAL_COUNTS = { missed: 'id', ids: 'key_hash' } as const;

/** The children whose spawns a redrive or `continueAsNew` has removed. The parent's counts leave them out. */
const REMOVED_CHILDREN = {
  unfinished: 'id',
  /** 1 if they include those from below feature level 5, whose spawns have no rows. */
  includes_unnamed: 'attempts',
} as const;

/**
 * The id of a signal. The rows form a ring. From level 6, `is_missed` is 1 if the group had no room for it. From level 9,
 * `fingerprint` stands for its value (signal_values.ts), and otherwise it is 0.
 */
const SIGNAL_ID = { id_hash: 'key_hash', is_late: 'attempts', is_missed: 'lane', fingerprint: 'time_ms' } as const;

/** The name of a signal or a spawn for which the last wait is waiting, unless the wait has that name itself. */
const AWAITED = { name_hash: 'key_hash' } as const;

/** The children of one spawn or invoke. */
const SPAWN = {
  name_hash: 'key_hash',
  /** The number of the first child's send. Lower ones belong to an earlier spawn of this name, which a redrive has removed. */
  first_number: 'id',
  /** The children's indexes lie from `first_index` to below `end_index`. */
  first_index: 'offset',
  end_index: 'checksum',
  acknowledged: 'attempts',
  failed: 'lane',
  /** When the last outcome was counted. */
  ended_ms: 'time_ms',
  /** `RECOVERED`, plus `REFUSAL` for each failed child that is one. */
  failure_marks: 'length',
} as const;

/** From level 8: a child that counts as failed has been redriven and acknowledged since. */
export const RECOVERED = 1;
/** From level 9: the unit in which a spawn counts the failures of its children that are refusals. */
export const REFUSAL = 2;

/** A row of the section `children`. */
export type ChildRow = Row<typeof CHILD>;
/** A row of the section `repeats`. */
export type RepeatRow = Row<typeof REPEAT>;
/** The row of the section `restart`. */
export type RestartRow = Row<typeof RESTART>;
/** A row of the section `starts`. */
export type StartRow = Row<typeof START>;
/** A row of the section `spawns`. */
export type SpawnRow = Row<typeof SPAWN>;

const AFTER_CHILDREN = ENTRY_PLACES + CHILDREN_MAX;

/** The sections after that of the entries. All but `children` are empty below feature level 5. */
export function sectionsOf(rows: MessageTable) {
  return {
    children: new Section(rows, CHILD, ENTRY_PLACES, CHILDREN_MAX),
    generation: new Section(rows, GENERATION, AFTER_CHILDREN),
    abort: new Section(rows, ABORT, AFTER_CHILDREN + 1),
    restart: new Section(rows, RESTART, AFTER_CHILDREN + 2),
    /** The record has the name of the step with whose error the last attempt has ended. */
    failed_step: new Section(rows, LOCATION, AFTER_CHILDREN + 3),
    signal_counts: new Section(rows, SIGNAL_COUNTS, AFTER_CHILDREN + 4),
    removed_children: new Section(rows, REMOVED_CHILDREN, AFTER_CHILDREN + 5),
    repeat_range: new Section(rows, REPEAT_RANGE, AFTER_CHILDREN + 6),
    replay: new Section(rows, REPLAY, AFTER_CHILDREN + 7),
    undo: new Section(rows, UNDO, AFTER_CHILDREN + 8),
    version: new Section(rows, VERSION, AFTER_CHILDREN + 9),
    exhausted: new Section(rows, EXHAUSTED, AFTER_CHILDREN + 10),
    redriven_children: new Section(rows, REDRIVEN_CHILDREN, AFTER_CHILDREN + 11),
    indexed_runs: new Section(rows, INDEXED_RUNS, AFTER_CHILDREN + 12),
    /** This section fills a range of its own, which a replay passes on to the next journal. */
    repeats: new Section(rows, REPEAT, 0, JOURNAL_POSITIONS),
    awaited: new Section(rows, AWAITED, AFTER_CHILDREN + 100, AWAITED_SIGNALS_MAX),
    started: new Section(rows, STARTED, AFTER_CHILDREN + 500, STARTED_STEPS_MAX),
    signal_ids: new Section(rows, SIGNAL_ID, AFTER_CHILDREN + 1_000, SIGNAL_IDS_KEPT),
    spawns: new Section(rows, SPAWN, AFTER_CHILDREN + 2_000, JOURNAL_ENTRIES_MAX),
    /** In the order in which the steps began. */
    starts: new Section(rows, START, AFTER_CHILDREN + 12_000, DECLARED_STEPS_MAX),
  };
}

/** A copy of an entry. Its record has its name and its value. */
export interface Entry extends RecordLocation {
  readonly position: number;
  /** A `StepKind`. */
  readonly kind: number;
  readonly name_hash: number;
  /** Set for a wait or an invoke that has not ended, a spawn that lacks its last part, and a step between its attempts. */
  readonly is_open: boolean;
  /** By the wall clock: when the entry was finished, or the deadline of an open one, which may be Infinity. */
  readonly time_ms: number;
  /** The children of a spawn, an invoke or a join, or the failed attempts of an open step. A wait has 1 if its signal came. */
  readonly total: number;
  /** For a join or an invoke: the children that had ended. */
  readonly acknowledged: number;
  readonly failed: number;
  /** For a run inside other steps: the name of the outermost one. It is 0 otherwise, and below feature level 5. */
  readonly outer_hash: number;
  /** The order in which the entries were finished, from 1. It is 0 for an open one, and below feature level 5. */
  readonly rank: number;
  /**
   * It can depend only on entries of lower ranks. Unless its worker has named a rank, this is the next one at the time of
   * its first record. It is 0 below level 5.
   */
  readonly start_rank: number;
  /** Set if the entry records a final failure. Its value is the error, or is empty if a wait has reached a missed signal. */
  readonly is_failure: boolean;
  /** Set for the backoffs and invokes that the last suspension has named. */
  readonly is_pending: boolean;
  /** Set for a join that fails unless all of its children are acknowledged in time. Its first record decides that. */
  readonly must_succeed: boolean;
  /** Set for such a join if it has ended with a failed child that is no refusal. */
  readonly is_exhausted: boolean;
}

/** A copy of a signal. Its record has its name and its value. */
export interface Signal extends RecordLocation {
  readonly position: number;
  readonly name_hash: number;
  /** By the wall clock: when the signal arrived. */
  readonly time_ms: number;
  /** The name of the wait that has read it, or 0. Below feature level 5, a wait removes its signal instead. */
  readonly reader_hash: number;
  /** Set if no wait may read it. */
  readonly is_late: boolean;
  /** Set if it stands for missed signals of its name, or of any name if that is 0. It then has no record. */
  readonly is_gap: boolean;
  /** The hash of its name and id. It is 0 without an id, and below feature level 6. */
  readonly id_hash: number;
  /** From feature level 9, it stands for the value of a signal without an id (signal_values.ts). */
  readonly fingerprint?: number;
  /** Set if a sender has asked to learn when it is read. */
  readonly is_watched: boolean;
  /** Set if a wait had read it before a replay. It then leaves its room to new signals. */
  readonly was_read: boolean;
}

/** The column `flags` holds the kind in its three lowest bits, then these bits, and the rank in its upper half. */
// biome-ignore format: the bits share lines.
const Flag = {
  open: 8, failure: 16, pending: 32, late: 64, gap: 128, watched: 256, was_read: 512, must_succeed: 1024, exhausted: 2048,
  fingerprint: 4096,
} as const;
const KIND_BITS = 7;
const RANK_UNIT = 2 ** 16;
const START_RANK_UNIT = 2 ** 32;
/** The kind of a signal's row. It is no `StepKind`, so a sender cannot forge a step. */
const SIGNAL_KIND = 7;

const ENTRY = {
  name_hash: 'key_hash',
  flags: 'attempts',
  time_ms: 'time_ms',
  /** `start_rank` times `START_RANK_UNIT`, plus `total`. */
  start_and_total: 'id',
  /** `acknowledged` times `JOURNAL_POSITIONS`, plus `failed`. A run has its `outer_hash` instead. */
  detail: 'lane',
  ...LOCATION,
} as const;

const SIGNAL = {
  name_hash: 'key_hash',
  flags: 'attempts',
  time_ms: 'time_ms',
  reader_hash: 'id',
  /** The `fingerprint` if its flag is set, and otherwise the `id_hash`. */
  detail: 'lane',
  ...LOCATION,
} as const;

/** The first section of every journal. */
export class EntrySection extends Section<typeof ENTRY> {
  readonly #entries: RowTable<typeof ENTRY>;
  readonly #signals: RowTable<typeof SIGNAL>;

  constructor(rows: MessageTable) {
    super(rows, ENTRY, 0, ENTRY_PLACES);
    this.#entries = new RowTable(ENTRY, rows);
    this.#signals = new RowTable(SIGNAL, rows);
  }

  /** The entry at a place. */
  entryAt(journal: JournalNumber, place: number): Entry | undefined {
    const row = this.get(journal, place);
    return row && (row.flags & KIND_BITS) !== SIGNAL_KIND ? toEntry(row) : undefined;
  }

  /** The entries in the order in which they began, or only the one of a name. */
  entriesOf(journal: JournalNumber, name_hash?: number): Entry[] {
    return this.#refsOf(journal, false, name_hash).map((ref) => toEntry(this.#entries.rowOf(ref)));
  }

  /** The signals in the order in which they arrived, or only those of one name. */
  signalsOf(journal: JournalNumber, name_hash?: number): Signal[] {
    return this.#refsOf(journal, true, name_hash).map((ref) => toSignal(this.#signals.rowOf(ref)));
  }

  putEntry(entry: Entry): void {
    const { position: key, name_hash, time_ms, instance, offset, length, checksum } = entry;
    const start_and_total = entry.start_rank * START_RANK_UNIT + entry.total;
    const marks =
      (entry.is_open ? Flag.open : 0) + (entry.is_failure ? Flag.failure : 0) + (entry.is_pending ? Flag.pending : 0);
    const join_marks = (entry.must_succeed ? Flag.must_succeed : 0) + (entry.is_exhausted ? Flag.exhausted : 0);
    const flags = entry.kind + marks + join_marks + entry.rank * RANK_UNIT;
    const detail =
      entry.kind === StepKind.run ? entry.outer_hash : entry.acknowledged * JOURNAL_POSITIONS + entry.failed;
    this.put({ key, name_hash, flags, time_ms, start_and_total, detail, instance, offset, length, checksum });
  }

  putSignal(signal: Signal): void {
    const { position: key, name_hash, time_ms, reader_hash, id_hash, instance, offset, length, checksum } = signal;
    const { is_late, is_gap, is_watched, was_read } = signal;
    const marks = (is_watched ? Flag.watched : 0) + (was_read ? Flag.was_read : 0);
    const detail = id_hash || (signal.fingerprint ?? 0);
    const kind = SIGNAL_KIND + (detail === id_hash ? 0 : Flag.fingerprint);
    const flags = kind + (is_late ? Flag.late : 0) + (is_gap ? Flag.gap : 0) + marks;
    this.#signals.put({ key, name_hash, flags, time_ms, reader_hash, detail, instance, offset, length, checksum });
  }

  /** Replaces all rows. The new ones keep their order, and get the first places. */
  rewrite(journal: JournalNumber, rows: readonly (Entry | Signal)[]): void {
    this.clear(journal);
    for (const [place, row] of rows.toSorted((one, other) => one.position - other.position).entries()) {
      const position = this.keyOf(journal, place);
      if ('kind' in row) this.putEntry({ ...row, position });
      else this.putSignal({ ...row, position });
    }
  }

  #refsOf(journal: JournalNumber, is_signal: boolean, name_hash: number | undefined): MessageRef[] {
    return this.#entries.refs
      .between(this.keyOf(journal), this.keyOf(journal, ENTRY_PLACES), name_hash)
      .filter((ref) => ((ref[ENTRY.flags] & KIND_BITS) === SIGNAL_KIND) === is_signal);
  }
}

/** Whether a wait may still read a signal, or reach the gap for which it stands. */
export function isUnread({ reader_hash, is_late }: Signal): boolean {
  return reader_hash === 0 && !is_late;
}

/** Whether a row is no signal, but says that the wait of its name had timed out before a replay. */
export function isTimeout({ is_late, is_gap }: Signal): boolean {
  return is_late && is_gap;
}

/** The finished ones among some entries, in the order in which they were finished. */
export function inFinishedOrder<Each extends Entry>(entries: readonly Each[]): Each[] {
  return entries.filter(({ is_open }) => !is_open).sort((one, other) => one.rank - other.rank);
}

function toEntry(row: Row<typeof ENTRY>): Entry {
  const { key, name_hash, flags, time_ms, start_and_total, detail, instance, offset, length, checksum } = row;
  const outer_hash = (flags & KIND_BITS) === StepKind.run ? detail : 0;
  const ended_children = detail - outer_hash;
  // biome-ignore format: the fields share lines.
  return {
    position: key, kind: flags & KIND_BITS, name_hash, is_open: (flags & Flag.open) !== 0, time_ms,
    total: start_and_total % START_RANK_UNIT, start_rank: Math.floor(start_and_total / START_RANK_UNIT),
    acknowledged: Math.floor(ended_children / JOURNAL_POSITIONS), failed: ended_children % JOURNAL_POSITIONS,
    rank: Math.floor(flags / RANK_UNIT), is_failure: (flags & Flag.failure) !== 0, is_pending: (flags & Flag.pending) !== 0,
    must_succeed: (flags & Flag.must_succeed) !== 0, is_exhausted: (flags & Flag.exhausted) !== 0,
    outer_hash, instance, offset, length, checksum,
  };
}

function toSignal(row: Row<typeof SIGNAL>): Signal {
  const { key, name_hash, flags, time_ms, reader_hash, detail, instance, offset, length, checksum } = row;
  const [id_hash, fingerprint] = (flags & Flag.fingerprint) === 0 ? [detail, 0] : [0, detail];
  const [is_late, is_gap] = [(flags & Flag.late) !== 0, (flags & Flag.gap) !== 0];
  // biome-ignore format: the fields share lines.
  return {
    position: key, name_hash, time_ms, reader_hash, is_late, is_gap, id_hash, is_watched: (flags & Flag.watched) !== 0,
    was_read: (flags & Flag.was_read) !== 0, fingerprint, instance, offset, length, checksum,
  };
}
