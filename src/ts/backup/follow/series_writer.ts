/** Writes one series: a base or a reference to an earlier series, and the values that follow. */
import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { pause } from '../../common/time/backoff.js';
import { assert, PhxError } from '../../errors.js';
import type { LogPosition, Mark } from '../mark.js';
import type { Progress } from '../reader.js';
import { bytesOf, listSeries, MARK_STEP_MS_MAX } from '../series/listing.js';
import { LogEnds } from '../series/log_ends.js';
import { LogObjectBuilder } from '../series/log_object.js';
import { keyOfNote, type Note, newSeriesId, type ObjectPlace, parseSeriesId } from '../series/names.js';
import { compress, packObject } from '../series/objects.js';
import type { Attempts } from './attempts.js';
import { uploadBase } from './base_upload.js';
import { newClusterIdOf, serveIdOf } from './cluster_id.js';
import type { FOLLOW_LIMITS, FollowOptions } from './context.js';
import { CONTINUING_LEVEL_MIN, type Continuation, notesOf, START_NUMBER } from './resume_point.js';
import { findClusterId } from './same_log.js';

/** Options of {@link SeriesWriter}. */
export interface WriterOptions extends FollowOptions {
  readonly limits: typeof FOLLOW_LIMITS;
  readonly attempts: Attempts;
  /** Without it, the writer takes a base. */
  readonly continues: Continuation | null;
  /** Returns the time of the newest mark that the follower has stored in any series. */
  readonly storedMs: () => number | undefined;
  /** Called for each mark that the cluster gives. */
  readonly onTaken: (mark: Mark) => void;
  /** Called for each mark that has become restorable. */
  readonly onStored: (mark: Mark) => void;
  readonly onBaseProgress: (progress: Progress) => void;
  /** Called when the series should get a successor. It continues until `finish`. */
  readonly onDue: (reason: string) => void;
}

/** Writes one series. No other writer ever adds an object to it. */
export class SeriesWriter {
  /** Empty until the cluster has answered. */
  id = '';
  /** The numbers of the objects that have been stored, including those of the origin. */
  readonly stored = { base: 0, log: 0 };
  /** The newest stored mark. The series is restorable once it has one. */
  last_mark: Mark | null = null;
  /** The ids of the series that this one needs. */
  readonly origins: readonly string[];
  readonly #options: WriterOptions;
  readonly #pin = randomUUID();
  /** When the base began, and its feature level. */
  #base = { began_ms: 0, level: 0 };
  readonly #stored_bytes = { base: 0, log: 0 };
  /** The size of the values since the base, before compression. */
  #value_bytes = 0;
  /** The newest resume point. The pin stays there, so that the nodes have the values for the next follower. */
  #resumable: { began_ms: number; positions: LogPosition[]; value_bytes: number } | null = null;
  #keeps_pin = false;
  readonly #ending = new AbortController();
  readonly #finishing = new AbortController();
  /** Cuts the wait for the next mark short. */
  readonly #base_stored = new AbortController();
  /** `run` waits for all of these, so that no object arrives after a failed base has been deleted. */
  readonly #tasks: Promise<void>[] = [];
  /** The values that no object has yet. */
  #unstored = new LogObjectBuilder();
  /** The `log` object that is being stored while the next values are read. Its failure ends the series. */
  #storing = Promise.resolve();
  /** Before this `performance.now()`, the size of the values starts no new base. */
  #rest_until_ms = 0;
  /** The time of the last mark whose values have been read, whether it was stored or not. */
  #read_through_ms = 0;
  /** The marks that the values have led to. */
  #checked_marks = 0;
  #has_ended = false;

  constructor(options: WriterOptions) {
    this.#options = options;
    this.origins = options.continues?.series.lineage.map(({ id }) => id) ?? [];
  }

  /**
   * Resolves after `finish`. Rejects after `abort`, or if the series cannot continue. The `predecessor` stores the marks
   * until this writer has its base.
   */
  async run(predecessor: SeriesWriter | undefined): Promise<void> {
    const { cluster, continues } = this.#options;
    try {
      // The pin begins here, and so before the base ends.
      const first = await this.#takeMark(continues ? new LogEnds(continues.point) : undefined);
      const known_id = await this.#clusterIdOf(first, predecessor);
      this.id = newSeriesId(first.began_ms, known_id ?? newClusterIdOf(first));
      if (known_id === null && first.level >= CONTINUING_LEVEL_MIN) await this.#agreeOnClusterId(first);
      void this.#track(continues ? this.#continue(continues) : this.#writeBase(first));
      for (const task of this.#tasks) await task;
      await this.#storing;
      this.#ending.signal.throwIfAborted();
    } finally {
      this.#has_ended = true;
      // A pin also ends by itself.
      if (!this.#keeps_pin || this.#resumable === null) await cluster.unpin(this.#pin).catch(() => undefined);
    }
  }

  /** Ends the series with one more mark. */
  finish(): void {
    this.#finishing.abort();
  }

  /** Like `finish`, but the nodes keep the later values for the next follower. */
  handOver(): void {
    this.#keeps_pin = true;
    this.finish();
  }

  /** Ends the series at once. The marks that it has stored stay restorable. */
  abort(reason: unknown): void {
    this.#ending.abort(reason);
  }

  /** Resolves to an error if the destination lacks an object that has been stored. Rejects with PhxError. */
  async findLoss(signal: AbortSignal): Promise<PhxError | null> {
    const name = parseSeriesId(this.id);
    assert(name !== null, 'the series has begun');
    const stored = { ...this.stored };
    const { missing, base, log } = await listSeries(this.#options.destination, name, signal);
    if (missing === null && base.length >= stored.base && log.length >= stored.log) return null;
    return cannotContinue(missing?.error.message ?? 'objects of the series have been deleted');
  }

  /**
   * Resolves to null if the id is unknown. A continued series needs no proof here, because it stores no mark unless the
   * log continues that of its origin.
   */
  async #clusterIdOf(first: Mark, predecessor: SeriesWriter | undefined): Promise<string | null> {
    const { continues, limits } = this.#options;
    const { signal } = this.#ending;
    if (continues !== null) return continues.series.name.cluster;
    if (predecessor === undefined || serveIdOf(first) !== null) return serveIdOf(first);
    // The predecessor's next mark may be older than `first`, but the one after it shows that both have the same log.
    const proof = predecessor.#checked_marks + 2;
    while (predecessor.#checked_marks < proof) {
      if (predecessor.#has_ended) return null;
      await pause(limits.mark_ms, signal);
      signal.throwIfAborted();
    }
    return parseSeriesId(predecessor.id)?.cluster ?? null;
  }

  /** Followers that start together each store where the log ends, and the later one takes the id of the earlier one. */
  async #agreeOnClusterId(first: Mark): Promise<void> {
    const { destination, recipients, attempts, limits } = this.#options;
    const { signal } = this.#ending;
    const point = { number: START_NUMBER, level: first.level, value_bytes: 0, groups: first.groups };
    const keys = notesOf(this.id, point, recipients).map(keyOfNote);
    // These notes do not count as work, so wrong settings still end the follower at its first base.
    for (const key of keys)
      await attempts.repeat('destination', signal, () => destination.put(key, Buffer.of(), signal));
    // The notes of an earlier follower may still be in flight.
    await pause(limits.mark_ms, signal);
    const cluster_id = await findClusterId(this.#options, this.id, first, signal);
    if (cluster_id === null) return;
    await attempts.repeat('destination', signal, () => destination.remove(keys, signal));
    this.id = newSeriesId(first.began_ms, cluster_id);
  }

  /** Makes `run` wait for a task, whose failure ends the series. */
  #track(task: Promise<void>): Promise<void> {
    this.#tasks.push(task.catch((error: unknown) => this.abort(error)));
    return task;
  }

  async #continue({ series, point }: Continuation): Promise<void> {
    if (this.id <= series.name.id) throw cannotContinue('the clock has stepped back');
    const log = series.log.slice(0, point.number);
    Object.assign(this.stored, { base: series.base.length, log: log.length });
    Object.assign(this.#stored_bytes, { base: bytesOf(series.base), log: bytesOf(log) });
    this.#base = { began_ms: (series.lineage.at(-1) ?? series.name).began_ms, level: point.level };
    this.#value_bytes = point.value_bytes;
    await this.#storeNote({ series: this.id, kind: 'after', number: point.number, text: series.name.id });
    await this.#confirmBase();
    await this.#writeLog(new LogEnds(point));
  }

  async #writeBase(first: Mark): Promise<void> {
    const { cluster, attempts, onBaseProgress } = this.#options;
    const { signal } = this.#ending;
    const began_ms = performance.now();
    this.#base = { began_ms: first.began_ms, level: first.level };
    await uploadBase({
      chunks: cluster.base(signal),
      store: (number, contents, times) => this.#track(this.#store({ kind: 'base', number, times }, compress(contents))),
      onManifest: (manifest) => void this.#track(this.#writeLog(new LogEnds(manifest))),
      onProgress: onBaseProgress,
    }).catch((error: unknown) => {
      if (!signal.aborted) attempts.failures.cluster += 1;
      throw error;
    });
    const ended_ms = performance.now();
    this.#rest_until_ms = ended_ms + this.#options.limits.base_rest_factor * (ended_ms - began_ms);
    await this.#confirmBase();
  }

  /** Another follower may have pruned the origin, or have taken the unfinished series for an abandoned one. */
  async #confirmBase(): Promise<void> {
    const { signal } = this.#ending;
    const loss = await this.#options.attempts.repeat('destination', signal, () => this.findLoss(signal));
    if (loss !== null) throw loss;
    this.#base_stored.abort();
  }

  /** It reads the values while the base is still being stored, so that the nodes need not keep them for that long. */
  async #writeLog(ends: LogEnds): Promise<void> {
    for (;;) {
      const next_ms = performance.now() + this.#options.limits.mark_ms;
      const is_last = this.#finishing.signal.aborted;
      const has_base = this.#base_stored.signal.aborted;
      const mark = await this.#takeMark(ends);
      if (!ends.hasStoresOf(mark)) throw cannotContinue('a store was added, removed or replaced');
      await this.#readThrough(ends, mark);
      if (has_base && (is_last || this.#isWorthStoring(mark))) {
        await this.#storeMark(mark);
        if (is_last || this.#needsResumePoint(mark)) await this.#storeResumePoint(mark, ends);
      }
      if (is_last) return;
      await pause(
        next_ms - performance.now(),
        this.#ending.signal,
        (has_base ? this.#finishing : this.#base_stored).signal,
      );
    }
  }

  async #takeMark(ends: LogEnds | undefined): Promise<Mark> {
    const { cluster, attempts, storedMs, onTaken } = this.#options;
    const { signal } = this.#ending;
    const positions = this.#resumable?.positions ?? ends?.positions;
    const request = { pin: this.#pin, positions, stored_ms: storedMs() };
    const mark = await attempts.repeat('cluster', signal, () => cluster.mark(request, signal));
    onTaken(mark);
    return mark;
  }

  async #readThrough(ends: LogEnds, mark: Mark): Promise<void> {
    const { cluster, attempts } = this.#options;
    const { signal } = this.#ending;
    for (let ranges = ends.rangesThrough(mark); ranges.length > 0; ranges = ends.rangesThrough(mark)) {
      if (this.#unstored.is_full) await this.#beginStoring(null);
      const replies = await attempts.repeat('cluster', signal, () => cluster.values(ranges, signal));
      const pages = ranges.slice(0, Math.max(1, replies.length)).map(({ id, group }, index) => {
        const values = replies[index];
        if (!values?.length) throw cannotContinue(`store ${id} no longer has the next values of Paxos group ${group}`);
        return { id, group, values };
      });
      for (const page of pages) {
        ends.append(page);
        this.#value_bytes += page.values.length;
      }
      await this.#unstored.add(pages);
    }
    ends.check(mark);
    this.#checked_marks += 1;
    await this.#recordGap(mark);
  }

  /** After an outage, the changes get an object without a mark. A listing would otherwise take that time for an idle one. */
  async #recordGap({ began_ms, groups }: Mark): Promise<void> {
    const is_late = began_ms - this.#read_through_ms > MARK_STEP_MS_MAX;
    this.#read_through_ms = began_ms;
    const last = this.last_mark;
    if (is_late && last !== null && !isDeepStrictEqual(last.groups, groups)) await this.#beginStoring(null);
  }

  #isWorthStoring({ began_ms, groups }: Mark): boolean {
    const last = this.last_mark;
    if (last === null || !isDeepStrictEqual(last.groups, groups)) return true;
    return Math.abs(began_ms - last.began_ms) >= this.#options.limits.idle_mark_ms;
  }

  async #storeMark(mark: Mark): Promise<void> {
    const { onStored, onDue } = this.#options;
    await this.#beginStoring(mark);
    await this.#storing;
    // The object may have failed, or the series may have been found damaged meanwhile.
    this.#ending.signal.throwIfAborted();
    this.last_mark = mark;
    onStored(mark);
    const reason = this.#reasonForBase(mark);
    if (reason !== null) onDue(reason);
  }

  #reasonForBase({ level, began_ms }: Mark): string | null {
    const { limits, keep_ms } = this.#options;
    if (level !== this.#base.level) return 'the feature level has changed';
    // Pruning deletes a base only with all that follows it.
    if (began_ms - this.#base.began_ms >= Math.min(limits.series_ms_max, keep_ms / 2)) return 'the last one is old';
    if (this.origins.length + 1 >= limits.lineage_due) return 'the follower has restarted often';
    const is_large = this.#value_bytes >= limits.value_bytes_min && this.#stored_bytes.log >= this.#stored_bytes.base;
    return is_large && performance.now() >= this.#rest_until_ms ? 'the values would slow a restore' : null;
  }

  #needsResumePoint({ began_ms }: Mark): boolean {
    const last = this.#resumable;
    if (last === null) return true;
    const { ms, bytes } = this.#options.limits.resume_point;
    const new_bytes = this.#value_bytes - last.value_bytes;
    return new_bytes >= bytes || (new_bytes > 0 && Math.abs(began_ms - last.began_ms) >= ms);
  }

  /** It follows its mark's object, so a point never leads to values that the destination lacks. */
  async #storeResumePoint({ began_ms, level, groups }: Mark, { positions }: LogEnds): Promise<void> {
    if (level < CONTINUING_LEVEL_MIN) return;
    const value_bytes = this.#value_bytes;
    const point = { number: this.stored.log, level: this.#base.level, value_bytes, groups };
    for (const note of notesOf(this.id, point, this.#options.recipients)) await this.#storeNote(note);
    this.#resumable = { began_ms, positions, value_bytes };
  }

  /** The objects are stored in their order, so that a crash leaves no gap. */
  async #beginStoring(mark: Mark | null): Promise<void> {
    await this.#storing;
    this.#ending.signal.throwIfAborted();
    const compressed = this.#unstored.finish(mark);
    this.#unstored = new LogObjectBuilder();
    const place = { kind: 'log', number: this.stored.log + 1, times: mark } as const;
    this.#storing = this.#store(place, compressed).catch((error: unknown) => this.abort(error));
  }

  async #store(place: Omit<ObjectPlace, 'series'>, compressed: Promise<Uint8Array>): Promise<void> {
    const { encrypter } = this.#options;
    const { key, stored } = await packObject({ series: this.id, ...place }, await compressed, encrypter);
    await this.#put(key, stored);
    this.stored[place.kind] = place.number;
    this.#stored_bytes[place.kind] += stored.length;
  }

  #storeNote(note: Note): Promise<void> {
    return this.#put(keyOfNote(note), Buffer.of());
  }

  async #put(key: string, bytes: Uint8Array): Promise<void> {
    const { destination, attempts } = this.#options;
    const { signal } = this.#ending;
    await attempts.repeat('destination', signal, () => destination.put(key, bytes, signal));
    attempts.has_worked = true;
  }
}

function cannotContinue(reason: string): PhxError {
  return new PhxError('RPC_RESULT', reason, { retryable: true });
}
