import { RecordKind } from '../../wal/engine.js';
import { recordBytes } from '../../wal/format/format.js';
import type { ScannedRecord } from '../../wal/format/segment_scan.js';
import { EntryIndex } from '../../wal/portable/entry_index.js';
import { StateTable } from '../../wal/portable/state_table.js';

/** The most holes (ranges of missing instances) that are listed for one Paxos group. */
const HOLES_MAX = 100;

/** The record counts of one segment. `inspect --json` prints these keys. */
interface RecordCounts {
  entries: number;
  states: number;
  record_bytes: number;
  live_records: number;
  live_bytes: number;
}

/** The live records of one Paxos group. `inspect --json` prints these keys. */
export interface GroupSummary {
  readonly group: number;
  /** The number of instances that have an entry. */
  readonly entries: number;
  /** The lowest and the highest instance; null if the group has no entries. */
  readonly first: number | null;
  readonly last: number | null;
  /** The number of instances between `first` and `last` that have no entry. */
  readonly missing: number;
  /** The first `HOLES_MAX` ranges of missing instances. */
  readonly holes: readonly { readonly first: number; readonly last: number }[];
  /** The slot numbers of the group's state records (such as its Paxos promise), in ascending order. */
  readonly states: readonly number[];
}

/**
 * Counts the live records of a log. A record is live unless a later record has the same key (kind, group, and instance
 * or slot). It uses the same index as the log engine, which takes 12 bytes of memory per entry.
 */
export class LiveIndex {
  readonly #entries = new EntryIndex();
  readonly #states = new StateTable();
  readonly #slots_by_group = new Map<number, Set<number>>();
  readonly #counts_by_segment = new Map<number, RecordCounts>();
  readonly #onReplaced = (segment: number, _offset: number, body_bytes: number): void => {
    const counts = this.counts(segment);
    counts.live_records--;
    counts.live_bytes -= recordBytes(body_bytes);
  };

  /** Adds an entry record or a state record. Records must be added in log order. */
  add(segment: number, { kind, group, instance, offset, body_bytes }: ScannedRecord): void {
    const counts = this.counts(segment);
    const bytes = recordBytes(body_bytes);
    counts.record_bytes += bytes;
    counts.live_records++;
    counts.live_bytes += bytes;
    if (kind === RecordKind.entry) {
      counts.entries++;
      this.#entries.set(group, instance, segment, offset, body_bytes, this.#onReplaced);
      return;
    }
    counts.states++;
    this.#slots_by_group.set(group, (this.#slots_by_group.get(group) ?? new Set<number>()).add(instance));
    const previous = this.#states.set(group, instance, { segment, offset, body_bytes, body: null });
    if (previous !== null) this.#onReplaced(previous.segment, previous.offset, previous.body_bytes);
  }

  /** Returns the counts of a segment. */
  counts(segment: number): RecordCounts {
    const known = this.#counts_by_segment.get(segment);
    if (known !== undefined) return known;
    const counts = { entries: 0, states: 0, record_bytes: 0, live_records: 0, live_bytes: 0 };
    this.#counts_by_segment.set(segment, counts);
    return counts;
  }

  /** Returns a summary of each group that has records, in ascending order. */
  groups(): GroupSummary[] {
    const groups = new Set([...this.#entries.groups(), ...this.#states.groups()]);
    return [...groups].sort((a, b) => a - b).map((group) => this.#summarize(group));
  }

  #summarize(group: number): GroupSummary {
    const holes = [];
    let entries = 0;
    let missing = 0;
    let previous_last: number | null = null;
    for (const { first, last } of this.#entries.runs(group)) {
      entries += last - first + 1;
      if (previous_last !== null) {
        missing += first - previous_last - 1;
        if (holes.length < HOLES_MAX) holes.push({ first: previous_last + 1, last: first - 1 });
      }
      previous_last = last;
    }
    const { first, last } = this.#entries.bounds(group) ?? { first: null, last: null };
    const states = [...(this.#slots_by_group.get(group) ?? [])].sort((a, b) => a - b);
    return { group, entries, first, last, missing, holes, states };
  }
}
