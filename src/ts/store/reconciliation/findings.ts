/** What reconciliation found on this replica since its start: each once, the first ones in full. */
import { store_events } from '../events.js';
import { type Digest, formatDigest } from '../queue/digest.js';

/** Findings that are kept in full; further ones are counted. */
const FINDINGS_MAX = 1_000;

export type FindingKind = 'delivery' | 'handling' | 'index' | 'divergence' | 'replicated';

/** Two sides that should be equal and are not. */
export interface Finding {
  readonly kind: FindingKind;
  readonly queue_id: number;
  /** Null where it is about the queue as a whole. */
  readonly consumer_group: number | null;
  /** Within the items behind this cursor, up to the other one. */
  readonly from_cursor: number;
  readonly through_cursor: number;
  readonly expected: Digest;
  readonly found: Digest;
}

const MEANING: Readonly<Record<FindingKind, string>> = {
  delivery: 'what was handed out is not what was added',
  handling: 'consumers account for another number of items than were handed out',
  index: 'the index does not hold what was added',
  divergence: 'this replica and the master applied different items',
  replicated: "what the master handed out is not what this replica's queue holds",
};

/** See the head of this file. */
export class Findings {
  readonly #findings = new Map<string, Finding>();
  readonly #counts = new Map<FindingKind, number>();
  readonly #onFinding: (line: string) => void;

  constructor(onFinding: (line: string) => void) {
    this.#onFinding = onFinding;
  }

  all(): Finding[] {
    return [...this.#findings.values()];
  }

  count(kind: FindingKind): number {
    return this.#counts.get(kind) ?? 0;
  }

  /** Takes a finding in; one that is known in its place is no news. */
  add(finding: Finding): void {
    const { kind, queue_id, consumer_group, from_cursor } = finding;
    // A replica that is wrong stays so, whatever is added meanwhile.
    const stays = kind === 'divergence' || kind === 'replicated';
    const key = `${kind} ${queue_id} ${consumer_group} ${stays ? '' : from_cursor}`;
    if (this.#findings.has(key)) return;
    this.#counts.set(kind, this.count(kind) + 1);
    if (this.#findings.size < FINDINGS_MAX) this.#findings.set(key, finding);
    store_events.mismatch.publish(finding);
    this.#onFinding(describeFinding(finding));
  }
}

/** One line for people. */
export function describeFinding(finding: Finding): string {
  const { kind, queue_id, consumer_group, from_cursor, through_cursor, expected, found } = finding;
  const group = consumer_group === null ? '' : `, consumer group ${consumer_group}`;
  const sides =
    kind === 'handling'
      ? `${expected.items} handed out, ${found.items} accounted for`
      : `expected ${expected.items} items ${formatDigest(expected)}, found ${found.items} items ${formatDigest(found)}`;
  const place = `queue ${queue_id}${group}, cursors ${from_cursor} to ${through_cursor}`;
  return `RECONCILIATION: ${MEANING[kind]}: ${place}: ${sides}`;
}
