import type { SectionReader, SectionWriter } from '../../../shared/sections.js';
import { PositionSet } from '../leases/collections/position_set.js';
import type { LeaseGroup } from '../leases/lease_group.js';
import type { MessageRef, RecordLocation } from '../leases/message_ref.js';
import { MessageTable } from '../leases/message_table.js';
import { LOCATION, type Row, RowTable } from '../leases/row_table.js';
import type { StepBudget } from '../leases/step_budget.js';

/** Each journal has this many positions: first those of its entries and signals, and then one for each child. */
const JOURNAL_POSITIONS = 2 ** 20;
const FIRST_CHILD = 2 ** 15;
/** The numbers of journals start again here, so that every position is a safe integer. */
const NUMBER_MAX = 2 ** 32;
/** What an entry adds to a reply besides its record. */
export const ENTRY_OVERHEAD_BYTES = 128;
/** The cost in steps of deleting a row. */
const DELETE_COST = 0.1;
/** The bit of `kind_and_open` that marks an open entry. */
const OPEN = 8;

/** The kind of the row of a signal that no wait has taken. It is no `StepKind`, so a sender cannot forge a step. */
export const UNREAD_SIGNAL = 7;

const JOURNAL = {
  number: 'id',
  /** The key of the journal's row in `Spawned`, or 0 before its first child. */
  parent: 'key_hash',
  /** The number of entries, and the size of their records. */
  entries: 'length',
  bytes: 'offset',
  /** The place in the journal of the wait that last suspended the message. */
  wait: 'attempts',
  /** One of `Phase`, and when a phase after `running` began. */
  phase: 'checksum',
  since_ms: 'time_ms',
  /** What the journal adds to `ended_bytes`. */
  ended_bytes: 'lane',
} as const;

/** The stored form of an {@link Entry}. Its key is its position. */
const ENTRY = {
  name_hash: 'key_hash',
  kind_and_open: 'attempts',
  time_ms: 'time_ms',
  total: 'id',
  /** `acknowledged` times `JOURNAL_POSITIONS`, plus `failed`. */
  ended_children: 'lane',
  ...LOCATION,
} as const;

/** The stored form of a {@link ChildRow}. */
const CHILD = { rank: 'id', ...LOCATION } as const;

/** Where the message of a journal is: in the backlog, leased at least once, finished, or in a dead-letter queue. */
export const Phase = { queued: 0, running: 1, ended: 2, forwarded: 3 } as const;

/** The journal of a message in one group. Its key is the message's id. */
export type Journal = Row<typeof JOURNAL>;

/** A copy of an entry or a signal. Its record has its name and its value. */
export interface Entry extends RecordLocation {
  readonly position: number;
  /** A `StepKind`, or `UNREAD_SIGNAL`. */
  readonly kind: number;
  readonly name_hash: number;
  /** Set for a wait that has not ended, and for a spawn that lacks its last part. */
  readonly is_open: boolean;
  /** By the wall clock: when the entry was finished, or the deadline of an open wait, which may be Infinity. */
  readonly time_ms: number;
  /** The number of children of a spawn or a join. For a wait for a signal, it is 1 if the signal came. */
  readonly total: number;
  /** For a join: the children that had ended. */
  readonly acknowledged: number;
  readonly failed: number;
}

/** The stored failure or result of a child. */
export interface ChildRow extends RecordLocation {
  readonly index: number;
  /** The number of the parent's children that had ended with this one. */
  readonly rank: number;
}

/** The journals of a partition. Their rows share one table, in which each journal has a range of positions. */
export class Journals {
  readonly rows = new MessageTable();
  /** By group id. A deleted group's table stays until its journals have been dropped. */
  readonly by_group = new Map<number, RowTable<typeof JOURNAL>>();
  /** The size of the records of the journals that belong to the history. */
  ended_bytes = 0;
  /** The numbers of the dropped journals that still have rows. */
  readonly #dropped = new PositionSet();
  readonly #entries = new RowTable(ENTRY, this.rows);
  readonly #children = new RowTable(CHILD, this.rows);
  #last_number = 0;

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
    return this.by_group.get(entry.group_id)?.get(id);
  }

  /** Returns an empty journal. The caller must save it, and give it a row, which reserves its number. */
  create(id: number): Journal {
    do this.#last_number = (this.#last_number % NUMBER_MAX) + 1;
    while (this.#firstRow(this.#last_number) !== undefined || this.#dropped.has(this.#last_number));
    const number = this.#last_number;
    return {
      key: id,
      number,
      parent: 0,
      entries: 0,
      bytes: 0,
      wait: 0,
      phase: Phase.queued,
      since_ms: 0,
      ended_bytes: 0,
    };
  }

  /** Stores a journal. `ended_bytes` is the size with which it counts as history from now on. */
  save({ entry: { group_id } }: LeaseGroup, journal: Journal, ended_bytes = 0): void {
    const table = this.by_group.get(group_id) ?? new RowTable(JOURNAL);
    this.by_group.set(group_id, table);
    this.ended_bytes += ended_bytes - journal.ended_bytes;
    journal.ended_bytes = ended_bytes;
    table.put(journal);
  }

  /** Removes a journal, and returns it. Ticks delete its rows, of which it may have a million. */
  drop(group_id: number, id: number): Journal | undefined {
    const table = this.by_group.get(group_id);
    const journal = table?.get(id);
    if (table === undefined || journal === undefined) return undefined;
    table.remove(id);
    if (table.count === 0) this.by_group.delete(group_id);
    this.ended_bytes -= journal.ended_bytes;
    this.#dropped.add(journal.number);
    return journal;
  }

  /** Deletes some rows of dropped journals. */
  sweep(steps: StepBudget): void {
    while (this.is_behind && steps.take(DELETE_COST)) {
      const row = this.#firstRow(this.#dropped.first);
      if (row === undefined) this.#dropped.delete(this.#dropped.first);
      else this.rows.remove(row.position);
    }
  }

  /** The entries and unread signals of a journal in the order in which they began, or only those of one name. */
  entriesOf({ number }: Journal, name_hash?: number): Entry[] {
    const first = number * JOURNAL_POSITIONS;
    return this.rows.between(first, first + FIRST_CHILD, name_hash).map((ref) => toEntry(this.#entries.rowOf(ref)));
  }

  /** The position for a journal's next entry or signal. */
  nextPosition({ number, entries }: Journal): number {
    const first = number * JOURNAL_POSITIONS;
    // No entry is ever removed, so the search can skip one position for each.
    const last = this.rows.between(first + entries, first + FIRST_CHILD).at(-1);
    return last === undefined ? first + entries : last.position + 1;
  }

  put(entry: Entry): void {
    const { position: key, name_hash, total, time_ms, instance, offset, length, checksum } = entry;
    const kind_and_open = entry.kind + (entry.is_open ? OPEN : 0);
    const ended_children = entry.acknowledged * JOURNAL_POSITIONS + entry.failed;
    this.#entries.put({
      key,
      name_hash,
      kind_and_open,
      time_ms,
      total,
      ended_children,
      instance,
      offset,
      length,
      checksum,
    });
  }

  /** Notes the wait for which a journal's message is about to be suspended. */
  setWait(journal: Journal, { position }: Entry): void {
    journal.wait = position % JOURNAL_POSITIONS;
  }

  /** The wait for which a message is suspended now. */
  waitOf(group: LeaseGroup, id: number): Entry | undefined {
    const journal = group.unsettled.get(id)?.is_suspended ? this.get(group, id) : undefined;
    const row = journal && this.#entries.get(journal.number * JOURNAL_POSITIONS + journal.wait);
    return row && toEntry(row);
  }

  /** Gives the wait of a suspended message another deadline. */
  moveDeadline(group: LeaseGroup, id: number, time_ms: number): void {
    const wait = this.waitOf(group, id);
    if (wait !== undefined) this.put({ ...wait, time_ms });
  }

  /** The size that the journal of a message adds to a reply. */
  replyBytes(group: LeaseGroup, id: number): number {
    const journal = this.get(group, id);
    return journal === undefined ? 0 : journal.bytes + journal.entries * ENTRY_OVERHEAD_BYTES;
  }

  putChild(number: number, { index, rank, instance, offset, length, checksum }: ChildRow): void {
    this.#children.put({
      key: number * JOURNAL_POSITIONS + FIRST_CHILD + index,
      rank,
      instance,
      offset,
      length,
      checksum,
    });
  }

  /** Iterates over the stored outcomes of a journal's children, from an index on. */
  *childrenOf({ number }: Journal, from: number): Generator<ChildRow> {
    const first = number * JOURNAL_POSITIONS + FIRST_CHILD;
    for (const row of this.#children.range(first + from, (number + 1) * JOURNAL_POSITIONS)) {
      const { key, rank, instance, offset, length, checksum } = row;
      yield { index: key - first, rank, instance, offset, length, checksum };
    }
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

  #firstRow(number: number): MessageRef | undefined {
    const row = this.rows.firstFrom(number * JOURNAL_POSITIONS);
    return row !== undefined && row.position < (number + 1) * JOURNAL_POSITIONS ? row : undefined;
  }
}

function toEntry(row: Row<typeof ENTRY>): Entry {
  const { key, name_hash, kind_and_open, time_ms, total, ended_children, instance, offset, length, checksum } = row;
  // biome-ignore format: the fields share lines.
  return {
    position: key, kind: kind_and_open % OPEN, name_hash, is_open: kind_and_open >= OPEN, time_ms,
    total, acknowledged: Math.floor(ended_children / JOURNAL_POSITIONS), failed: ended_children % JOURNAL_POSITIONS,
    instance, offset, length, checksum,
  };
}
