/**
 * Records that a workflow has read a signal, for a sender that waits with `until_read`. The workflow's journal cannot
 * answer that sender, because the workflow may continue as new, or end and leave the history, before the sender asks.
 *
 * A partition numbers these reads from 1, and keeps the latest in a ring. The sender holds a ticket with the count of
 * reads at which its signal was still unread. A matching read with a higher number is therefore the one that it awaits.
 */
import type { SignalTicket } from '../../../../protocol/messages.js';
import type { MessageTable } from '../../../queue/tables/message_table.js';
import { type JournalNumber, Section, type Signal } from './journal_rows.js';

/** A partition remembers this many reads. All replicas must use the same number. */
export const SIGNAL_READS_KEPT = 1_000;

/** The reads are rows in the table of journals. They use the keys of journal 0, which no workflow has. */
const RANGE: JournalNumber = { number: 0 };
/** The single row that holds the number of the latest read. */
const COUNT = { count: 'id' } as const;
/**
 * The columns of a read. A `RowTable` stores each column in a field of a message reference, whose name has no meaning
 * here. These four fields hold any safe integer. Checkpoints contain the rows, so the assignment must not change.
 */
const READ = {
  /** The workflow's message. It is in `key_hash`, because `Section.list` can filter only by that field. */
  message_id: 'key_hash',
  name_hash: 'id',
  /** 0 for a signal without an id. */
  id_hash: 'lane',
  /** The read's number. Its place in the ring is `(number - 1) % SIGNAL_READS_KEPT`. */
  number: 'time_ms',
} as const;

/** What tells the signals of a message apart. */
export type SignalName = Pick<Signal, 'name_hash' | 'id_hash'>;

/** Whether a signal is the wanted one. Without an id, that is the first of its name, which is also read first. */
export function isSameSignal(wanted: SignalName, { name_hash, id_hash }: SignalName): boolean {
  return wanted.id_hash === 0 ? name_hash === wanted.name_hash : id_hash === wanted.id_hash;
}

/** The reads of one partition. They share the table of its journals, and take no row before the first one. */
export class SignalReads {
  /** Called before a read is added, and when a journal ends. It is not replicated, and must not change the state. */
  onChange: ((id: number) => void) | null = null;
  readonly #count: Section<typeof COUNT>;
  readonly #ring: Section<typeof READ>;

  constructor(rows: MessageTable) {
    this.#count = new Section(rows, COUNT, 1);
    this.#ring = new Section(rows, READ, 2, SIGNAL_READS_KEPT);
  }

  /** The number of reads that have ever been added. */
  get count(): number {
    return this.#count.get(RANGE)?.count ?? 0;
  }

  /** Stores a read in place of the oldest one. */
  add(message_id: number, { name_hash, id_hash }: SignalName): void {
    this.onChange?.(message_id);
    const number = this.count + 1;
    const key = this.#ring.keyOf(RANGE, (number - 1) % SIGNAL_READS_KEPT);
    this.#count.put({ key: this.#count.keyOf(RANGE), count: number });
    this.#ring.put({ key, message_id, name_hash, id_hash, number });
  }

  /** Whether the signal of a ticket has been read. It is false again once the ring has overwritten that read. */
  has(ticket: SignalTicket): boolean {
    return this.#ring.list(RANGE, ticket.id).some((each) => each.number > ticket.reads && isSameSignal(ticket, each));
  }
}
