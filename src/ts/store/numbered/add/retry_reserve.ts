/**
 * Reserves space for retries and dead letters on a full disk. A consumer acknowledges a failed item only after it has
 * stored the retry, so refusing retries would stop the draining that frees the disk.
 *
 * The log reports a full disk when it begins a segment file and has no space for another one. Retries may use the first
 * half of that segment; the second half is left for acknowledgements and checkpoints.
 */
import type { LogEngine } from '../../../wal/engine.js';
import { SEGMENT_BYTES_DEFAULT } from '../../../wal/format/format.js';

/** Retries and dead letters are accepted until the log has grown by this much on a full disk. */
export const RETRY_RESERVE_BYTES = SEGMENT_BYTES_DEFAULT / 2;
/** The reserve of a replica that starts on a full disk and cannot know how much of its last segment is left. */
export const RESTART_RESERVE_BYTES = SEGMENT_BYTES_DEFAULT / 16;

/**
 * If the log has grown by this much since the disk became full, it must have found space for another segment between
 * two `watch` calls. The reserve is then renewed.
 */
const NEXT_SEGMENT_BYTES = (SEGMENT_BYTES_DEFAULT * 7) / 8;

/** Dependencies of {@link RetryReserve}. */
export interface RetryReserveOptions {
  readonly log: Pick<LogEngine, 'low_on_space' | 'stats'>;
  readonly groups: number;
  /** Whether the disks have space for ordinary Adds to a Paxos group. */
  readonly hasSpace: (group: number) => boolean;
}

/** The counters at the moment when a Paxos group ran out of space. */
interface Shortage {
  readonly written_bytes: number;
  readonly admitted_bytes: number;
  readonly reserve_bytes: number;
}

/** Decides whether a retry or a dead letter still fits on a full disk. */
export class RetryReserve {
  readonly #options: RetryReserveOptions;
  /** By Paxos group. All groups draw on the same reserve, because they share the log. */
  readonly #shortages = new Map<number, Shortage>();
  #admitted_bytes = 0;

  constructor(options: RetryReserveOptions) {
    this.#options = options;
    if (!options.log.low_on_space) return;
    for (let group = 0; group < options.groups; group += 1) this.#begin(group, RESTART_RESERVE_BYTES);
  }

  /** Notes which Paxos groups are out of space. Call it every second, on followers too. */
  watch(): void {
    const { groups, hasSpace } = this.#options;
    for (let group = 0; group < groups; group += 1) {
      if (hasSpace(group)) this.#shortages.delete(group);
      else this.#shortage(group);
    }
  }

  /** Whether there is space for ordinary Adds. Also catches changes that are too brief for the periodic `watch`. */
  hasSpace(group: number): boolean {
    const has_space = this.#options.hasSpace(group);
    if (has_space === this.#shortages.has(group)) this.watch();
    return has_space;
  }

  /** Whether a retry or dead letter of this size may be proposed. If so, its bytes are taken from the reserve. */
  admit(group: number, bytes: number): boolean {
    if (this.hasSpace(group)) return true;
    const { written_bytes, admitted_bytes, reserve_bytes } = this.#shortage(group);
    // Take the larger of the written and the admitted bytes, because proposals in flight are not written yet.
    const used_bytes = Math.max(this.#writtenBytes() - written_bytes, this.#admitted_bytes - admitted_bytes);
    if (used_bytes + bytes > reserve_bytes) return false;
    this.#admitted_bytes += bytes;
    return true;
  }

  #shortage(group: number): Shortage {
    const shortage = this.#shortages.get(group);
    const is_current = shortage !== undefined && this.#writtenBytes() - shortage.written_bytes < NEXT_SEGMENT_BYTES;
    return is_current ? shortage : this.#begin(group, RETRY_RESERVE_BYTES);
  }

  #begin(group: number, reserve_bytes: number): Shortage {
    const shortage = { written_bytes: this.#writtenBytes(), admitted_bytes: this.#admitted_bytes, reserve_bytes };
    this.#shortages.set(group, shortage);
    return shortage;
  }

  #writtenBytes(): number {
    const { appended_bytes, rewritten_bytes } = this.#options.log.stats();
    return appended_bytes + rewritten_bytes;
  }
}
