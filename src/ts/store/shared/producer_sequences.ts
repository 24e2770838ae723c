/**
 * The replicated deduplication state. For each producer and queue it holds the open sequence numbers: those of accepted
 * items that the producer may still resend. A resent item gets the cursor of the original and is not appended again.
 *
 * With each request the producer reports `settled_below`: it will never resend a lower number. Those lower numbers are
 * called settled, and are removed from the state. A late item below that number, from an abandoned connection, is not
 * appended. The state therefore covers only items in flight, and `SequenceLimits` bounds it further. Time comes from
 * the commands' timestamps, so that all replicas agree.
 *
 * Below feature level 3, the least recently seen producers are evicted, and their resent items are appended again. The
 * first command that names an owner switches to quotas (sequence_quotas.ts): a producer is then evicted only to make
 * room, and `isForgotten` tells when an item may be a duplicate of an evicted one.
 *
 * The snapshot section "sequences" lists the least recently seen producer first:
 *
 *   producers u32 | time_ms u64 | producers x (producer u64, queue i32, seen_ms u64, settled_below u64, open u32,
 *   open x (sequence u64, cursor u64))
 *
 * With quotas, it is:
 *
 *   0xffffffff u32 | time_ms u64 | forgotten_ms u64 | quotas u32 | quotas x (owner u32, forgotten_ms u64) |
 *   producers u32 | producers x (producer u64, queue i32, seen_ms u64, settled_below u64, owner u32,
 *   forgotten_below u64, forgotten_ms u64, runs u32, runs x (first u64, items u32, cursor u64))
 */
import { WINDOW_MESSAGES_MAX } from '../../common/queue_api/api_limits.js';
import type { AddSequences, SequenceRun } from '../../protocol/add_sequences.js';
import { CURSOR_NONE } from './cursor.js';
import { cursorIn, OpenSequences } from './open_sequences.js';
import { SectionReader, SectionWriter } from './sections.js';
import { type ProducerState, SequenceQuotas } from './sequence_quotas.js';

/** Bounds on the deduplication state of one Paxos group. */
export interface SequenceLimits {
  /** Maximum number of (producer, queue) pairs. */
  readonly producers_max: number;
  /** Maximum open sequence numbers of one producer in one queue. Beyond it, the lowest are treated as settled. */
  readonly open_max: number;
  /** Maximum open sequence numbers in total. With quotas, a run of consecutive numbers counts as one. */
  readonly open_total_max: number;
  /** A producer that has been idle for longer than this is evicted. With quotas, it is only evicted first. */
  readonly idle_ms_max: number;
}

/**
 * The limits in use, which allow about 16 MiB per Paxos group. All replicas must use the same values, so changing one
 * requires a new version of the ADD command.
 */
export const SEQUENCE_LIMITS: SequenceLimits = {
  producers_max: 16_384,
  open_max: WINDOW_MESSAGES_MAX,
  open_total_max: 131_072,
  idle_ms_max: 600_000,
};

const HEADER_BYTES = 12;
const PRODUCER_BYTES = 32;
const OPEN_BYTES = 16;
/** Takes the place of the number of producers in a section with quotas. */
const QUOTAS_MARK = 0xffff_ffff;
const QUOTAS_BYTES = { header: 28, quota: 12, producer: 52, run: 20 } as const;

/** The outcome for consecutive items of a command. */
export interface Taken {
  readonly items: number;
  /** Cursor of the first item. It is `CURSOR_NONE` for a settled item, whose producer is not waiting for a reply. */
  readonly cursor: number;
  /** False if the items are duplicates or settled. */
  readonly is_new: boolean;
}

/** Detects duplicate items in one Paxos group by their producer and sequence number. */
export class GroupSequences {
  readonly #limits: SequenceLimits;
  /** Keyed by queue and producer, least recently seen first. */
  readonly #producers = new Map<string, ProducerState>();
  #open_total = 0;
  #time_ms = 0;
  #quotas: SequenceQuotas | null = null;

  constructor(limits = SEQUENCE_LIMITS) {
    this.#limits = limits;
  }

  /** Number of (producer, queue) pairs. */
  get producers(): number {
    return this.#producers.size;
  }

  /** Total number of open sequence numbers. */
  get open(): number {
    return this.#open_total;
  }

  /**
   * Deduplicates the items of a command and returns their outcomes in order. For each run of new items it calls
   * `append`, which must append `items` items starting at `position` and return the cursor of the first. From feature
   * level 3, the caller passes the queue as `owner`, after it has checked `isForgotten`.
   */
  take(
    queue_id: number,
    { producer, settled_below, runs }: AddSequences,
    timestamp_ms: number,
    append: (position: number, items: number) => number,
    owner?: number,
  ): Taken[] {
    if (owner !== undefined) this.#quotas ??= this.#firstQuotas();
    const state = this.#touch(queue_id, producer, timestamp_ms, owner);
    const taken: Taken[] = [];
    let position = 0;
    for (const run of runs) {
      // A run above all earlier numbers is entirely new, which is the common case. Check other runs item by item.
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
    const { open_max } = this.#limits;
    if (state.open.size > open_max) this.#settle(state, state.open.lowestOf(open_max));
    if (this.#quotas === null) this.#evict(state);
    else this.#evictByQuota(this.#quotas, state);
    return taken;
  }

  /**
   * Whether it is unknown if one of these items has been stored, because its number may have been evicted. `began_ms`
   * is the time of the first attempt, if the producer says that this is a repetition.
   */
  isForgotten(
    queue_id: number,
    { producer, runs }: Pick<AddSequences, 'producer' | 'runs'>,
    owner: number,
    began_ms = Number.POSITIVE_INFINITY,
  ): boolean {
    if (this.#quotas === null) return false;
    const state = this.#producers.get(keyOf(queue_id, producer));
    const forgotten_ms = state?.forgotten_ms ?? this.#quotas.forgottenMs(owner);
    const below =
      forgotten_ms > 0 && began_ms <= forgotten_ms ? Number.POSITIVE_INFINITY : (state?.forgotten_below ?? 0);
    const isUnknown = ({ first }: SequenceRun): boolean =>
      first < below && (state === undefined || knownCursor(state, first) === undefined);
    return runs.some((run) => run.first !== 0 && run.first < below && singles(run).some(isUnknown));
  }

  /**
   * Returns a function that looks up a producer's sequence numbers without changing the state. It gives the cursor of a
   * duplicate, `CURSOR_NONE` for a settled item, and undefined for a new item.
   */
  lookup(queue_id: number, producer: string): (sequence: number) => number | undefined {
    const state = this.#producers.get(keyOf(queue_id, producer));
    if (state === undefined) return () => undefined;
    const new_from = Math.max(state.open.last + 1, state.settled_below);
    return (sequence) => (sequence >= new_from ? undefined : knownCursor(state, sequence));
  }

  /** Lowers every time that is later than `to_ms` to it. A future time would make every repeated send look forgotten. */
  lowerTimes(to_ms: number): void {
    this.#time_ms = Math.min(this.#time_ms, to_ms);
    this.#quotas?.lowerTimes(to_ms);
    for (const state of this.#producers.values()) {
      state.seen_ms = Math.min(state.seen_ms, to_ms);
      state.forgotten_ms = Math.min(state.forgotten_ms, to_ms);
    }
  }

  /** Returns the producers of a partition that moves to another Paxos group. Encode the result at once. */
  select(queue_id: number, owner: number): GroupSequences {
    const selected = new GroupSequences(this.#limits);
    selected.#time_ms = this.#time_ms;
    for (const [key, state] of this.#producers) if (state.queue_id === queue_id) selected.#producers.set(key, state);
    selected.#quotas = selected.#firstQuotas();
    selected.#quotas.noteForgotten(owner, this.#quotas?.forgottenMs(owner) ?? 0);
    return selected;
  }

  /** Takes over the result of another Paxos group's `select`, under the partition's new number. */
  merge(other: GroupSequences, queue_id: number, owner: number): void {
    this.#quotas ??= this.#firstQuotas();
    this.#time_ms = Math.max(this.#time_ms, other.#time_ms);
    const forgotten_ms = other.#quotas?.forgottenMs(owner) ?? 0;
    if (forgotten_ms > 0) this.#quotas.noteForgotten(owner, forgotten_ms);
    for (const moved of other.#producers.values()) {
      const key = keyOf(queue_id, moved.producer);
      const state = { ...moved, queue_id, owner };
      // After a restore of the catalog, a deleted queue may have had this number.
      const stale = this.#producers.get(key);
      if (stale !== undefined) this.#quotas.remove(stale);
      this.#producers.delete(key);
      this.#producers.set(key, state);
      this.#open_total += state.open.size - (stale?.open.size ?? 0);
      this.#evictByQuota(this.#quotas, state);
    }
  }

  encode(): Uint8Array {
    if (this.#quotas !== null) return this.#encodeQuotas(this.#quotas);
    if (this.#time_ms === 0) return new Uint8Array(0);
    const writer = new SectionWriter(
      HEADER_BYTES + this.#producers.size * PRODUCER_BYTES + this.#open_total * OPEN_BYTES,
    );
    writer.counted().u64(this.#time_ms);
    for (const { producer, queue_id, seen_ms, settled_below, open } of this.#producers.values()) {
      writer.raw(Buffer.from(producer, 'hex')).i32(queue_id).u64(seen_ms).u64(settled_below).u32(open.size);
      for (const run of open.runs) {
        for (let sequence = run.first; sequence < run.first + run.items; sequence += 1) {
          writer.u64(sequence).u64(cursorIn(run, sequence));
        }
      }
    }
    return writer.finish(this.#producers.size);
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): GroupSequences {
    const group = new GroupSequences();
    if (section === undefined || section.length === 0) return group;
    const reader = new SectionReader(section, 'snapshot');
    const producers = reader.u32();
    group.#time_ms = reader.u64();
    if (producers === QUOTAS_MARK) return group.#decodeQuotas(reader);
    for (let i = 0; i < producers; i += 1) {
      const producer = Buffer.from(reader.bytes(8)).toString('hex');
      const queue_id = reader.i32();
      const seen_ms = reader.u64();
      const settled_below = reader.u64();
      const open = new OpenSequences();
      for (let left = reader.u32(); left > 0; left -= 1) {
        open.add({ first: reader.u64(), items: 1, cursor: reader.u64() });
      }
      group.#producers.set(keyOf(queue_id, producer), {
        ...newState(producer, queue_id),
        seen_ms,
        settled_below,
        open,
      });
      group.#open_total += open.size;
    }
    reader.end();
    return group;
  }

  #encodeQuotas(quotas: SequenceQuotas): Uint8Array {
    const { forgotten, all } = quotas;
    const { header, quota, producer: producer_bytes, run } = QUOTAS_BYTES;
    const writer = new SectionWriter(
      header + forgotten.length * quota + this.producers * producer_bytes + all.runs * run,
    );
    writer.counted().u64(this.#time_ms).u64(all.forgotten_ms).u32(forgotten.length);
    for (const [owner, forgotten_ms] of forgotten) writer.u32(owner).u64(forgotten_ms);
    writer.u32(this.producers);
    for (const state of this.#producers.values()) {
      writer.raw(Buffer.from(state.producer, 'hex')).i32(state.queue_id).u64(state.seen_ms).u64(state.settled_below);
      writer.u32(state.owner).u64(state.forgotten_below).u64(state.forgotten_ms).u32(state.open.runs.length);
      for (const { first, items, cursor } of state.open.runs) writer.u64(first).u32(items).u64(cursor);
    }
    return writer.finish(QUOTAS_MARK);
  }

  #decodeQuotas(reader: SectionReader): this {
    const quotas = new SequenceQuotas();
    this.#quotas = quotas;
    const forgotten_ms = reader.u64();
    for (let left = reader.u32(); left > 0; left -= 1) quotas.noteForgotten(reader.u32(), reader.u64());
    quotas.all.forgotten_ms = forgotten_ms;
    for (let left = reader.u32(); left > 0; left -= 1) {
      const state: ProducerState = {
        producer: Buffer.from(reader.bytes(8)).toString('hex'),
        queue_id: reader.i32(),
        seen_ms: reader.u64(),
        settled_below: reader.u64(),
        open: new OpenSequences(),
        owner: reader.u32(),
        forgotten_below: reader.u64(),
        forgotten_ms: reader.u64(),
      };
      for (let runs = reader.u32(); runs > 0; runs -= 1) {
        state.open.add({ first: reader.u64(), items: reader.u32(), cursor: reader.u64() });
      }
      this.#producers.set(keyOf(state.queue_id, state.producer), state);
      this.#open_total += state.open.size;
      quotas.add(state);
    }
    reader.end();
    return this;
  }

  #firstQuotas(): SequenceQuotas {
    const quotas = new SequenceQuotas();
    for (const state of this.#producers.values()) quotas.add(state);
    return quotas;
  }

  #touch(queue_id: number, producer: string, timestamp_ms: number, owner: number | undefined): ProducerState {
    this.#time_ms = Math.max(this.#time_ms, timestamp_ms);
    const key = keyOf(queue_id, producer);
    let state = this.#producers.get(key);
    if (state === undefined) state = newState(producer, queue_id, this.#quotas?.forgottenMs(owner ?? queue_id >>> 0));
    else {
      this.#producers.delete(key);
      this.#quotas?.remove(state);
    }
    if (owner !== undefined && owner !== state.owner) {
      this.#quotas?.prune(state.owner);
      state.owner = owner;
    }
    state.seen_ms = this.#time_ms;
    this.#producers.set(key, state);
    return state;
  }

  #settle(state: ProducerState, settled_below: number): void {
    if (settled_below <= state.settled_below) return;
    this.#open_total -= state.open.settle(settled_below);
    state.settled_below = settled_below;
  }

  /** Enforces the limits. Never evicts `current`, the producer of the command that is being applied. */
  #evict(current: ProducerState): void {
    const { producers_max, open_total_max, idle_ms_max } = this.#limits;
    for (const [key, state] of this.#producers) {
      const is_idle = state.seen_ms < this.#time_ms - idle_ms_max;
      const is_over_limit = this.#producers.size > producers_max || this.#open_total > open_total_max;
      if (state === current || !(is_idle || is_over_limit)) return;
      this.#producers.delete(key);
      this.#open_total -= state.open.size;
    }
  }

  /** Counts `current` again, and enforces the limits. A producer that loses its open numbers keeps their upper bound. */
  #evictByQuota(quotas: SequenceQuotas, current: ProducerState): void {
    const { producers_max, open_total_max, idle_ms_max } = this.#limits;
    const idle_ms = this.#time_ms - idle_ms_max;
    quotas.add(current);
    while (this.producers > producers_max) {
      const state = quotas.victim('producers', idle_ms) ?? current;
      quotas.remove(state);
      quotas.noteForgotten(state.owner, Math.max(1, state.seen_ms));
      quotas.prune(state.owner);
      this.#producers.delete(keyOf(state.queue_id, state.producer));
      this.#open_total -= state.open.size;
    }
    while (quotas.all.runs > open_total_max) {
      const state = quotas.victim('open_producers', idle_ms) ?? current;
      quotas.release(state);
      state.forgotten_below = Math.max(state.forgotten_below, state.open.last + 1);
      this.#open_total -= state.open.settle(state.forgotten_below);
    }
  }
}

function newState(producer: string, queue_id: number, forgotten_ms = 0): ProducerState {
  const open = new OpenSequences();
  return {
    producer,
    queue_id,
    seen_ms: 0,
    settled_below: 0,
    open,
    owner: queue_id >>> 0,
    forgotten_below: 0,
    forgotten_ms,
  };
}

/** The cursor of a duplicate, `CURSOR_NONE` for a settled item, or undefined for a new item. */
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
