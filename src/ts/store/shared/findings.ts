import { store_events } from '../events.js';
import { type Digest, formatDigest } from './digest.js';

/** Maximum number of stored findings. Further ones are only counted and reported. */
const FINDINGS_MAX = 1_000;

/**
 * The comparison that failed.
 *
 *   delivery     the delivered items differ from the appended items
 *   handling     a consumer reported outcomes for more or fewer items than it received
 *   index        the queue index differs from the appended items
 *   divergence   this replica and the master appended different items
 *   replicated   the items that the master delivered differ from those that this replica appended
 *   settlement   the messages that entered a lease group differ from those that it settled or still holds
 */
export type FindingKind = 'delivery' | 'handling' | 'index' | 'divergence' | 'replicated' | 'settlement';

/** A mismatch that reconciliation has found. */
export interface Finding {
  readonly kind: FindingKind;
  readonly queue_id: number;
  /** Null if the finding concerns the whole queue. */
  readonly consumer_group: number | null;
  /** The mismatch lies in the cursor range (from_cursor, through_cursor]. */
  readonly from_cursor: number;
  readonly through_cursor: number;
  readonly expected: Digest;
  readonly found: Digest;
}

/** These texts are values in the JSON reply of `Reconcile`, so their wording is fixed. */
const MEANING: Readonly<Record<FindingKind, string>> = {
  delivery: 'what was handed out is not what was added',
  handling: 'consumers account for another number of items than were handed out',
  index: 'the index does not hold what was added',
  divergence: 'this replica and the master applied different items',
  replicated: "what the master handed out is not what this replica's queue holds",
  settlement: 'the messages that entered a lease group differ from those that it settled or still holds',
};

/** The findings of this replica since it started, without duplicates. */
export class Findings {
  readonly #findings = new Map<string, Finding>();
  readonly #counts = new Map<FindingKind, number>();
  readonly #onFinding: (finding: Finding) => void;

  constructor(onFinding: (finding: Finding) => void) {
    this.#onFinding = onFinding;
  }

  all(): Finding[] {
    return [...this.#findings.values()];
  }

  count(kind: FindingKind): number {
    return this.#counts.get(kind) ?? 0;
  }

  /** Records and reports a finding, unless the same one is already stored. */
  add(finding: Finding): void {
    const { kind, queue_id, consumer_group, from_cursor } = finding;
    // A replica that has diverged stays diverged, so a later cursor range is not a new finding.
    const is_permanent = kind === 'divergence' || kind === 'replicated';
    const key = `${kind} ${queue_id} ${consumer_group} ${is_permanent ? '' : from_cursor}`;
    if (this.#findings.has(key)) return;
    this.#counts.set(kind, this.count(kind) + 1);
    if (this.#findings.size < FINDINGS_MAX) this.#findings.set(key, finding);
    store_events.mismatch.publish(finding);
    this.#onFinding(finding);
  }
}

/** The `text` of a finding in the JSON reply of `Reconcile`. */
export function describeFinding(finding: Finding): string {
  const { kind, queue_id, consumer_group, from_cursor, through_cursor, expected, found } = finding;
  const group = consumer_group === null ? '' : `, consumer group ${consumer_group}`;
  const comparison =
    kind === 'handling'
      ? `${expected.items} handed out, ${found.items} accounted for`
      : `expected ${expected.items} items ${formatDigest(expected)}, found ${found.items} items ${formatDigest(found)}`;
  const location = `queue ${queue_id}${group}, cursors ${from_cursor} to ${through_cursor}`;
  return `RECONCILIATION: ${MEANING[kind]}: ${location}: ${comparison}`;
}
