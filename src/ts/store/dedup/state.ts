/**
 * Which items of producers with sequences a Paxos group took lately: replicated state. An item that comes again, because its
 * producer did not hear that it was taken, gets the cursor of the first one and is not added again.
 *
 * Per producer and queue it holds the sequences that the producer may still send (`open`). The producer says which ones it sends
 * no more (`settled_below`); a straggler among those, from a connection that was given up, is refused. So what is held is what is
 * under way, and it is bounded all the same: see the limits below. Time is that of the ADD commands, so that replicas agree.
 *
 * In a checkpoint it is the section "sequences", producers in the order in which they were heard last:
 *
 *   producers u32 | time of the group u64, ms | producers x (producer u64, queue i32, heard u64, settled_below u64, open u32,
 *   open x (sequence u64, cursor u64))
 */
import type { AddSequences, SequenceRun } from '../../protocol/add_sequences.js';
import { CURSOR_NONE } from '../queue/cursors.js';
import { SectionReader, SectionWriter } from '../queue/sections.js';
import { cursorIn, OpenSequences } from './open_sequences.js';

/** How much of a Paxos group's producers is remembered. */
export interface SequenceLimits {
  /** Producers, each counted once for every queue; beyond that the one that was not heard for longest is forgotten. */
  readonly producers_max: number;
  /** Open sequences of one producer in one queue; beyond that its lowest count as settled. */
  readonly open_max: number;
  /** Open sequences altogether; beyond that the producers that were not heard for longest are forgotten. */
  readonly open_total_max: number;
  /** A producer that was not heard for so long is forgotten. */
  readonly idle_ms_max: number;
}

/** Part of what replicas have to agree on: a change needs a new version of the ADD command. About 16 MiB a group at most. */
export const SEQUENCE_LIMITS: SequenceLimits = {
  producers_max: 16_384,
  open_max: 16_384,
  open_total_max: 131_072,
  idle_ms_max: 600_000,
};

const HEADER_BYTES = 12;
const PRODUCER_BYTES = 32;
const OPEN_BYTES = 16;

/** What is remembered of one producer in one queue. */
interface ProducerState {
  readonly producer: string;
  readonly queue_id: number;
  heard_ms: number;
  settled_below: number;
  readonly open: OpenSequences;
}

/** Items of an ADD that follow each other. */
export interface Taken {
  readonly items: number;
  /** Of the first one, the others follow; `cursor_none` for an item that is settled, so that nobody waits for it. */
  readonly cursor: number;
  /** False: they came before, or are settled. */
  readonly is_new: boolean;
}

/** See the head of this file. */
export class GroupSequences {
  readonly #limits: SequenceLimits;
  /** By queue and producer; who was heard last is last. */
  readonly #producers = new Map<string, ProducerState>();
  #open_total = 0;
  #time_ms = 0;

  constructor(limits = SEQUENCE_LIMITS) {
    this.#limits = limits;
  }

  /** Producers, each counted once for every queue. */
  get producers(): number {
    return this.#producers.size;
  }

  /** Sequences that may come again. */
  get open(): number {
    return this.#open_total;
  }

  /**
   * Goes through the items of an ADD in their order. `append` adds so many of them from a position on, whose cursors follow each
   * other, and returns the first of these. Returns what became of all items, in their order.
   */
  take(
    queue_id: number,
    { producer, settled_below, runs }: AddSequences,
    timestamp_ms: number,
    append: (position: number, items: number) => number,
  ): Taken[] {
    const state = this.#hear(queue_id, producer, timestamp_ms);
    const taken: Taken[] = [];
    let position = 0;
    for (const run of runs) {
      // Most are higher than all that came; what is not may be new in part.
      const is_new = run.first === 0 || (run.first > state.open.last && run.first >= state.settled_below);
      for (const part of is_new ? [run] : singles(run)) {
        const known = knownCursor(state, part.first);
        const cursor = known ?? append(position, part.items);
        taken.push({ items: part.items, cursor, is_new: known === undefined });
        if (known === undefined && part.first !== 0) {
          state.open.add({ first: part.first, items: part.items, cursor });
          this.#open_total += part.items;
        }
        position += part.items;
      }
    }
    this.#settle(state, settled_below);
    this.#bound(state);
    return taken;
  }

  encode(): Uint8Array {
    if (this.#time_ms === 0) return new Uint8Array(0);
    const writer = new SectionWriter(
      HEADER_BYTES + this.#producers.size * PRODUCER_BYTES + this.#open_total * OPEN_BYTES,
    );
    writer.counted().u64(this.#time_ms);
    for (const { producer, queue_id, heard_ms, settled_below, open } of this.#producers.values()) {
      writer.raw(Buffer.from(producer, 'hex')).i32(queue_id).u64(heard_ms).u64(settled_below).u32(open.size);
      for (const run of open.runs) {
        for (let sequence = run.first; sequence < run.first + run.items; sequence += 1) {
          writer.u64(sequence).u64(cursorIn(run, sequence));
        }
      }
    }
    return writer.finish(this.#producers.size);
  }

  /** Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): GroupSequences {
    const group = new GroupSequences();
    if (section === undefined || section.length === 0) return group;
    const reader = new SectionReader(section, 'snapshot');
    const producers = reader.u32();
    group.#time_ms = reader.u64();
    for (let i = 0; i < producers; i += 1) {
      const producer = Buffer.from(reader.bytes(8)).toString('hex');
      const [queue_id, heard_ms, settled_below] = [reader.i32(), reader.u64(), reader.u64()];
      const open = new OpenSequences();
      for (let left = reader.u32(); left > 0; left -= 1) {
        open.add({ first: reader.u64(), items: 1, cursor: reader.u64() });
      }
      group.#producers.set(keyOf(queue_id, producer), { producer, queue_id, heard_ms, settled_below, open });
      group.#open_total += open.size;
    }
    reader.end();
    return group;
  }

  #hear(queue_id: number, producer: string, timestamp_ms: number): ProducerState {
    this.#time_ms = Math.max(this.#time_ms, timestamp_ms);
    const key = keyOf(queue_id, producer);
    let state = this.#producers.get(key);
    if (state === undefined) state = { producer, queue_id, heard_ms: 0, settled_below: 0, open: new OpenSequences() };
    else this.#producers.delete(key);
    state.heard_ms = this.#time_ms;
    this.#producers.set(key, state);
    return state;
  }

  #settle(state: ProducerState, settled_below: number): void {
    if (settled_below <= state.settled_below) return;
    this.#open_total -= state.open.settle(settled_below);
    state.settled_below = settled_below;
  }

  /** Forgets what is too old or too much; never the producer that was just heard. */
  #bound(heard: ProducerState): void {
    const { producers_max, open_max, open_total_max, idle_ms_max } = this.#limits;
    if (heard.open.size > open_max) this.#settle(heard, heard.open.lowestOf(open_max));
    for (const [key, state] of this.#producers) {
      const is_idle = state.heard_ms < this.#time_ms - idle_ms_max;
      const is_much = this.#producers.size > producers_max || this.#open_total > open_total_max;
      if (state === heard || !(is_idle || is_much)) return;
      this.#producers.delete(key);
      this.#open_total -= state.open.size;
    }
  }
}

/** Of an item that came before, or is settled; undefined for a new one. */
function knownCursor({ open, settled_below }: ProducerState, sequence: number): number | undefined {
  if (sequence === 0) return undefined;
  return sequence < settled_below ? CURSOR_NONE : open.cursorOf(sequence);
}

function singles({ first, items }: SequenceRun): SequenceRun[] {
  return Array.from({ length: items }, (_, i) => ({ first: first + i, items: 1 }));
}

function keyOf(queue_id: number, producer: string): string {
  return `${queue_id}:${producer}`;
}
