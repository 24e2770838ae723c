/** Reads the segments of an open log from the disk at a limited rate, and repairs damage before a second replica suffers. */
import { AssertionError, PhxError } from '../../errors.js';
import { RecordKind } from '../engine.js';
import { type ListedSegment, type LogRepair, placeText, reasonOf } from './log_repair.js';
import { hasCode } from './repair_files.js';
import type { Damage, DamagedBody, Hole, Span } from './segment_check.js';

/** Damaged places of one segment that one pass deals with. The next pass finds the others. */
const DAMAGE_PER_SEGMENT_MAX = 1024;
/** The pause between two passes is this many times the duration of the first one, within the limits of the options. */
const PAUSE_FACTOR = 10;

export interface ScrubOptions {
  /** Limit of the read rate. 0 turns scrubbing off. */
  readonly bytes_per_s: number;
  readonly pause_ms_min: number;
  readonly pause_ms_max: number;
}

export const DEFAULT_SCRUB_OPTIONS: ScrubOptions = {
  bytes_per_s: 4 * 1024 * 1024,
  pause_ms_min: 10_000,
  pause_ms_max: 3_600_000,
};

/**
 * The result of replacing an entry. `readable`: its current version is intact or truncated. `postponed`: it cannot be replaced
 * yet. `unavailable`: all peers were reachable, and none supplied a copy.
 */
export type Replacement = 'readable' | 'replaced' | 'postponed' | 'unavailable';

/** Appends intact versions of damaged records. Each promise resolves once they are durable. */
export interface RecordSource {
  replaceEntry(group: number, instance: number): Promise<Replacement>;
  /** Replaces every entry that cannot be read; false if one is left. Awaits `onRead` after each read. */
  replaceEntries(onRead: (bytes: number) => Promise<void>): Promise<boolean>;
  /** Appends every state record again; false if that is not possible now. */
  rewriteStates(): Promise<boolean>;
}

export interface ScrubStats {
  /** Completed passes over the log. */
  readonly passes: number;
  readonly read_bytes: number;
  /** Damaged places that the last pass over each segment left. */
  readonly unrepaired: number;
}

export interface ScrubberOptions {
  readonly repair: LogRepair;
  readonly source: RecordSource;
  readonly limits: ScrubOptions;
  /** Calls `run` once after the delay. The result cancels the call. */
  readonly after: (delay_ms: number, run: () => void) => () => void;
  /** A repair could not be written, or an invariant is broken: the process has to stop. */
  readonly onFailure: (error: unknown) => void;
}

/** Scrubs one log, pass after pass, from `start` until `close`. */
export class Scrubber {
  readonly #options: ScrubberOptions;
  /** By segment: offsets of damaged records that later ones have replaced. They stay in the file, and nothing reads them. */
  readonly #replaced = new Map<number, Set<number>>();
  /** By segment. */
  readonly #unrepaired = new Map<number, number>();
  #passes = 0;
  #read_bytes = 0;
  #cancelTimer: (() => void) | null = null;
  #pausing = false;
  /** A read failed during this pass, perhaps in a segment that the pass had left behind. */
  #is_urged = false;
  #closed = false;

  constructor(options: ScrubberOptions) {
    this.#options = options;
  }

  get stats(): ScrubStats {
    const unrepaired = [...this.#unrepaired.values()].reduce((sum, count) => sum + count, 0);
    return { passes: this.#passes, read_bytes: this.#read_bytes, unrepaired };
  }

  /** The first pass follows a pause, because opening the log has just verified it. */
  start(): void {
    const { bytes_per_s, pause_ms_min } = this.#options.limits;
    if (bytes_per_s > 0) this.#pause(pause_ms_min);
  }

  /** Shortens the present or the next pause, because a read has met damage. */
  urge(): void {
    if (this.#is_urged) return;
    this.#is_urged = true;
    if (this.#pausing) this.#pause(0);
  }

  /** No further read or repair begins. */
  close(): void {
    this.#closed = true;
    this.#cancelTimer?.();
  }

  #pause(delay_ms: number): void {
    if (this.#closed) return;
    this.#cancelTimer?.();
    this.#pausing = true;
    this.#cancelTimer = this.#options.after(delay_ms, () => {
      this.#pausing = false;
      this.#is_urged = false;
      this.#pass().catch((error: unknown) => {
        if (!this.#closed) this.#options.onFailure(error);
      });
    });
  }

  async #pass(): Promise<void> {
    const { repair, limits } = this.#options;
    const bytes_before = this.#read_bytes;
    const segments = await repair.segments().catch((error: unknown) => this.#unreadable('the folder', error));
    if (segments !== null) {
      for (const listed of segments) await this.#scrub(listed);
      const present = new Set(segments.map(({ segment }) => segment));
      for (const table of [this.#replaced, this.#unrepaired]) {
        for (const segment of table.keys()) if (!present.has(segment)) table.delete(segment);
      }
      this.#passes += 1;
    }
    const bytes = this.#read_bytes - bytes_before;
    if (this.#passes === 1)
      repair.logger.info(
        `log scrub: the first pass read ${bytes} bytes and left ${this.stats.unrepaired} damaged places`,
      );
    const is_calm = !this.#is_urged && this.stats.unrepaired === 0;
    const pause_ms = is_calm ? PAUSE_FACTOR * this.#durationMs(bytes) : 0;
    this.#pause(Math.min(Math.max(pause_ms, limits.pause_ms_min), limits.pause_ms_max));
  }

  async #scrub(listed: ListedSegment): Promise<void> {
    const { segment } = listed;
    try {
      const left = await this.#repairSegment(listed);
      for (const { offset } of left) {
        this.#options.repair.logger.error(
          `log scrub: the damage ${placeText({ segment, offset })} is not repaired yet; keep all replicas running and check the disk`,
        );
      }
      this.#unrepaired.set(segment, left.length);
    } catch (error) {
      if (hasCode(error, 'ENOENT')) {
        this.#unrepaired.delete(segment);
        return;
      }
      this.#unreadable(`segment ${segment}`, error);
      this.#unrepaired.set(segment, 1);
    }
  }

  #unreadable(what: string, error: unknown): null {
    const is_fatal = error instanceof AssertionError || (error instanceof PhxError && error.code === 'LOG_POISONED');
    if (is_fatal || this.#closed) throw error;
    this.#options.repair.logger.error(`log scrub: cannot check ${what}: ${reasonOf(error)}`);
    return null;
  }

  /** Returns the damage that is left. */
  async #repairSegment(listed: ListedSegment): Promise<Damage[]> {
    const { repair } = this.#options;
    const { segment } = listed;
    const on_disk = await this.#find(listed, true);
    if (on_disk.length === 0) return [];
    // The engine reads through the page cache, which may still hold the intact bytes.
    const cached = await this.#find(listed, false);
    for (const damage of on_disk) {
      const is_same = cached.some(({ offset, end }) => offset === damage.offset && end === damage.end);
      if (!is_same) await repair.writeBack(segment, damage);
    }
    const left: Damage[] = [];
    const holes: Hole[] = [];
    for (const damage of cached) {
      this.#checkOpen();
      if (damage.type === 'header') await repair.correctHeader(segment, damage);
      else if (damage.type === 'hole') holes.push(damage);
      else if (damage.type === 'other' || !(await this.#repairBody(segment, damage))) left.push(damage);
    }
    return holes.length === 0 ? left : [...left, ...(await this.#repairHoles(listed, holes))];
  }

  async #repairBody(segment: number, { offset, kind, group, instance }: DamagedBody): Promise<boolean> {
    const { repair, source } = this.#options;
    if (await repair.correctBody({ segment, offset }, 'small')) return true;
    if (kind === RecordKind.entry) {
      const result = await source.replaceEntry(group, instance);
      this.#checkOpen();
      if (result === 'postponed') return false;
      if (result === 'unavailable') return repair.correctBody({ segment, offset }, 'last_resort');
      if (result === 'readable')
        repair.logger.info(`log scrub: the damaged record ${placeText({ segment, offset })} is no longer needed`);
    } else if (kind !== RecordKind.state || !(await source.rewriteStates())) {
      return false;
    }
    this.#replaced.set(segment, (this.#replaced.get(segment) ?? new Set<number>()).add(offset));
    return true;
  }

  /** The keys of the records in a hole are unknown, so all live records must be intact elsewhere. Returns the holes left. */
  async #repairHoles(listed: ListedSegment, holes: readonly Hole[]): Promise<readonly Hole[]> {
    const { repair, source } = this.#options;
    if (!(await source.replaceEntries(this.#throttle))) return holes;
    if (!(await source.rewriteStates())) return holes;
    // A hole that has grown meanwhile may hold a record that was still readable above.
    const unreadable: Span[] = [];
    const now = await this.#find(listed, false, (block) => void unreadable.push(block));
    const left: Hole[] = [];
    for (const hole of holes) {
      const same = now.find(({ offset, end }) => offset === hole.offset && end === hole.end);
      // A block that fails only at times may hold live records that were readable above.
      const is_readable = unreadable.every(({ offset, end }) => end <= hole.offset || offset >= hole.end);
      if (is_readable && same?.type === 'hole' && same.next_link !== null) await repair.fill(listed.segment, same);
      else left.push(hole);
    }
    return left;
  }

  async #find(
    listed: ListedSegment,
    direct: boolean,
    onUnreadable: (block: Span) => void = () => undefined,
  ): Promise<Damage[]> {
    const replaced = this.#replaced.get(listed.segment);
    const found: Damage[] = [];
    for await (const damage of this.#options.repair.check(listed, {
      scope: 'all',
      direct,
      onRead: this.#throttle,
      onUnreadable,
    })) {
      if (damage.type !== 'body' || !replaced?.has(damage.offset)) found.push(damage);
      if (found.length === DAMAGE_PER_SEGMENT_MAX) break;
    }
    return found;
  }

  /** Waits as long as reading `bytes` takes at the rate limit. Never resolves once the scrubber is closed. */
  readonly #throttle = (bytes: number): Promise<void> => {
    this.#checkOpen();
    this.#read_bytes += bytes;
    return new Promise((resolve) => {
      this.#cancelTimer = this.#options.after(this.#durationMs(bytes), resolve);
    });
  };

  #durationMs(bytes: number): number {
    return (1000 * bytes) / this.#options.limits.bytes_per_s;
  }

  #checkOpen(): void {
    if (this.#closed) throw new PhxError('CLOSED', 'the scrubber is closed');
  }
}
