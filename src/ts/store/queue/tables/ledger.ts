import type { SectionReader, SectionWriter } from '../../shared/sections.js';
import { type MessageRef, MessageSum } from './message_ref.js';

/** How a message leaves a group, in snapshot order. `superseded` means that another copy of it is delivered instead. */
const OUTCOMES = ['acknowledged', 'dead_lettered', 'expired', 'discarded', 'superseded'] as const;

/** The way in which a message left a group. */
export type Outcome = (typeof OUTCOMES)[number];

/**
 * Accounts for the messages of one group in one partition. Whatever has entered and is not settled must be in the
 * group's tables; reconciliation checks this. A redriven or replayed message enters again.
 */
export class Ledger {
  readonly entered = new MessageSum();
  readonly settled = new MessageSum();
  readonly outcomes: Record<Outcome, number> = {
    acknowledged: 0,
    dead_lettered: 0,
    expired: 0,
    discarded: 0,
    superseded: 0,
  };

  /** The number of messages that have entered and are not settled. */
  get open_count(): number {
    return this.entered.count - this.settled.count;
  }

  /** The size of those messages. */
  get open_bytes(): number {
    return this.entered.bytes - this.settled.bytes;
  }

  settle(ref: MessageRef, outcome: Outcome): void {
    this.settled.add(ref);
    this.outcomes[outcome] += 1;
  }

  settleAll(sum: MessageSum, outcome: Outcome): void {
    this.settled.merge(sum);
    this.outcomes[outcome] += sum.count;
  }

  /** Writes the two sums, and a u64 for each outcome. */
  encode(writer: SectionWriter): void {
    this.entered.encode(writer);
    this.settled.encode(writer);
    writer.reserve(8 * OUTCOMES.length);
    for (const outcome of OUTCOMES) writer.u64(this.outcomes[outcome]);
  }

  decode(reader: SectionReader): void {
    this.entered.decode(reader);
    this.settled.decode(reader);
    for (const outcome of OUTCOMES) this.outcomes[outcome] = reader.u64();
  }
}
