import type { LogEngine, LogRecord } from '../../wal/engine.js';
import { appendDurably } from '../checkpoint/store.js';
import type { Group } from '../core/group.js';
import type { AcceptedEntry, Message } from '../core/types.js';
import { originOf } from '../core/value.js';
import {
  entriesFrom,
  type Gap,
  isMarkedChosen,
  MARK_ACCEPTED,
  recordOf,
  type StoredEntry,
} from '../storage/records.js';
import { Backfill } from './backfill.js';

/** Options of a `PendingInstall`. */
export interface PendingInstallOptions {
  readonly log: LogEngine;
  readonly group: number;
  readonly core: Pick<Group, 'applied_through' | 'chosen_through' | 'entryAt' | 'entriesWithin'>;
  /** The checkpoint needs the entries from `first_needed` through `instance`. */
  readonly first_needed: number;
  readonly instance: number;
  readonly monotonic_ms: () => number;
  /** Requests these instances from a peer. `is_retry` means that the previous request brought nothing. */
  readonly fetch: (from: number, through: number, is_retry: boolean) => void;
  /** Called when the fetching of a gap starts. */
  readonly onGap: (gap: Gap) => void;
  /** Called when missing entries arrive, and on each tick while the local log is being scanned. */
  readonly onProgress: () => void;
  /** Reports a fatal error of the log. */
  readonly onFailure: (error: unknown) => void;
}

/**
 * Fetches the log entries that a received checkpoint needs. The group keeps acting as an acceptor meanwhile, so that
 * the transfer does not delay a quorum. Therefore no accepted value may be overwritten yet:
 *
 * - If this replica has accepted nothing for an instance, the fetched entry is written at once, with `MARK_LEARNED`
 *   (chosen, but never accepted here).
 * - Otherwise the chosen value stays in memory. `writeChosen` writes it once the group is suspended, just before the
 *   checkpoint.
 */
export class PendingInstall {
  readonly #options: PendingInstallOptions;
  /** All needed entries below this instance are available. */
  #next: number;
  /** Chosen values of the instances for which the core holds an accepted value. */
  readonly #chosen = new Map<number, AcceptedEntry>();
  /** The core's `applied_through` at the start of the latest scan for gaps. */
  #applied_through = 0;
  #backfill: Backfill | null = null;
  #settle: (is_fetched: boolean) => void = () => undefined;
  #closed = false;

  constructor(options: PendingInstallOptions) {
    this.#options = options;
    this.#next = options.first_needed;
  }

  /** All needed entries up to this instance have arrived. */
  get received_through(): number {
    return (this.#backfill?.next ?? this.#next) - 1;
  }

  /**
   * Fetches all missing entries. Resolves to false if the install is cancelled or obsolete. Rejects with LOG_CORRUPT.
   */
  async fetchMissing(): Promise<boolean> {
    while (!this.#is_obsolete) {
      const gap = await this.#findGap();
      if (this.#is_obsolete) break;
      if (gap === null) return true;
      this.#next = gap.from;
      this.#options.onGap(gap);
      if (!(await this.#fetchGap(gap))) break;
    }
    return false;
  }

  /**
   * Call this once the group is suspended. Returns false if the core has meanwhile accepted a value for an instance
   * whose chosen value is not kept here. In that case, call `fetchMissing` again.
   */
  isStillComplete(): boolean {
    const { core, first_needed, instance } = this.#options;
    const unconfirmed = core.entriesWithin(first_needed, instance).filter((each) => !this.#chosen.has(each));
    for (const each of unconfirmed) this.#next = Math.min(this.#next, each);
    return unconfirmed.length === 0;
  }

  /** Overwrites the core's accepted values with the chosen ones. The group must be suspended and its writes durable. */
  async writeChosen(): Promise<void> {
    const { log, core, first_needed, instance } = this.#options;
    const records = core.entriesWithin(first_needed, instance).flatMap((each) => this.#recordOf(each));
    await Promise.all(records.map((record) => appendDurably(log, [record])));
  }

  /**
   * Consumes a `learn` message (a reply to a fetch) unless the Paxos core needs it. The core applies entries in order,
   * so it cannot use entries that start beyond the instance after its commit index.
   */
  intercept({ entries }: Message & { type: 'learn' }, now_ms: number): boolean {
    const [first] = entries;
    const backfill = this.#backfill;
    if (first === undefined || first.instance > this.#options.instance) return false;
    if (first.instance <= this.#options.core.chosen_through + 1 && first.instance !== backfill?.next) return false;
    if (first.instance === backfill?.next) this.#options.onProgress();
    backfill?.onLearn(entries, now_ms);
    return true;
  }

  /** Retries the fetch if necessary. Cancels the install once the group has caught up without the checkpoint. */
  tick(now_ms: number): void {
    if (this.#is_obsolete) this.close();
    else if (this.#backfill === null) this.#options.onProgress();
    else this.#backfill.tick(now_ms);
  }

  close(): void {
    this.#closed = true;
    this.#backfill?.close();
    this.#settle(false);
  }

  get #is_obsolete(): boolean {
    return this.#closed || this.#options.core.applied_through >= this.#options.instance;
  }

  #fetchGap(gap: Gap): Promise<boolean> {
    const { log, group, core, fetch, onFailure, monotonic_ms } = this.#options;
    return new Promise((settle) => {
      this.#settle = settle;
      const backfill = new Backfill({
        log,
        group,
        gap,
        fetch,
        shouldWrite: (entry) => {
          // The core applied this instance after the scan. Its record may be a vote, which must not be overwritten.
          if (entry.instance > this.#applied_through && entry.instance <= core.applied_through) return false;
          if (core.entryAt(entry.instance) === null) return true;
          this.#chosen.set(entry.instance, entry);
          return false;
        },
        onDone: () => {
          this.#backfill = null;
          settle(true);
        },
        onFailure,
      });
      this.#backfill = backfill;
      backfill.tick(monotonic_ms());
    });
  }

  /** Scans the log for the first range of missing entries. Resolves to null if there is none. */
  async #findGap(): Promise<Gap | null> {
    const { log, group, core, instance } = this.#options;
    this.#applied_through = core.applied_through;
    let missing: number | null = null;
    for await (const entry of entriesFrom(log, group, this.#next, instance)) {
      if (this.#is_obsolete) return null;
      if (missing === null && entry.instance > this.#next) missing = this.#next;
      if (!this.#isKnown(entry)) {
        missing ??= entry.instance;
      } else if (missing !== null) {
        return { from: missing, through: entry.instance - 1 };
      }
      // An earlier install marked this entry as chosen, then was interrupted by a crash or a full disk.
      if (isMarkedChosen(entry) && core.entryAt(entry.instance) !== null) this.#chosen.set(entry.instance, entry);
      if (missing === null) this.#next = entry.instance + 1;
    }
    if (missing === null && this.#next > instance) return null;
    return { from: missing ?? this.#next, through: instance };
  }

  #isKnown(entry: StoredEntry): boolean {
    const { instance } = entry;
    return instance <= this.#options.core.applied_through || isMarkedChosen(entry) || this.#chosen.has(instance);
  }

  #recordOf(instance: number): LogRecord[] {
    const { core, group } = this.#options;
    const accepted = core.entryAt(instance);
    const chosen = this.#chosen.get(instance);
    if (accepted === null || chosen === undefined) return [];
    // If this replica accepted the chosen value, keep its ballot: the vote may belong to the deciding majority.
    const { ballot, value } = originOf(accepted.value) === originOf(chosen.value) ? accepted : chosen;
    return [recordOf(group, { type: 'entry', instance, ballot, chosen_through: instance + MARK_ACCEPTED, value })];
  }
}
