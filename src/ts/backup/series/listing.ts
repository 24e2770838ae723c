/** Lists the series of a destination. It reads no object, and so needs no identity. */
import type { Destination, ListedObject } from '../destination/destination.js';
import {
  keyPrefixOf,
  type MarkTimes,
  parseNote,
  parseObject,
  parseSeriesId,
  type SeriesName,
  type SeriesObject,
} from './names.js';
import { DamagedObject } from './objects.js';

/** While nothing changes, a follower stores a mark this often. */
export const IDLE_MARK_MS = 60_000;
/** A mark stands for the cluster's state for this long, unless a later one follows. */
export const MARK_COVERS_MS = IDLE_MARK_MS + 5_000;
/** Two marks that are further apart have a gap between them, unless the follower has watched an idle cluster. */
export const MARK_STEP_MS_MAX = 5_000;

/** A `log` object that ends with a mark. */
export type MarkObject = SeriesObject & { readonly times: MarkTimes };

/** A time in which the marks follow each other without a gap. */
export interface Span {
  readonly from_ms: number;
  readonly through_ms: number;
}

/** An earlier series whose base, and whose `log` objects through a number, a series continues. */
export interface Origin {
  readonly series: Series;
  readonly number: number;
}

/** The objects of one series. */
export class Series {
  readonly name: SeriesName;
  /** Everything below the prefix, including unfinished files. */
  readonly listed: readonly ListedObject[];
  readonly origin: Origin | null;
  /** This and `log` include the objects of the origin. */
  readonly base: readonly SeriesObject[];
  readonly log: readonly SeriesObject[];
  /** Its own marks. A follower stores them only after the base, so a series without them is unfinished. */
  readonly marks: readonly MarkObject[];
  /** The first object that a later one shows to be missing. Null in an unfinished series. */
  readonly missing: { readonly error: DamagedObject; readonly log_number: number } | null;

  constructor(name: SeriesName, listed: readonly ListedObject[], origin: Origin | null = null) {
    const objects = listed.flatMap((object) => parseObject(name.id, object) ?? []);
    objects.sort((one, other) => one.number - other.number);
    this.name = name;
    this.listed = listed;
    this.origin = origin;
    const log = objects.filter(({ kind }) => kind === 'log');
    this.base = origin?.series.base ?? objects.filter(({ kind }) => kind === 'base');
    this.log = origin?.series.log.filter(({ number }) => number <= origin.number).concat(log) ?? log;
    this.marks = log.filter((object): object is MarkObject => object.times !== null);
    this.missing = this.marks.length === 0 ? null : this.#findMissing();
  }

  /** The series that this one needs, the nearest first. The last one has the base. */
  get origins(): Origin[] {
    return this.origin === null ? [] : [this.origin, ...this.origin.series.origins];
  }

  /** The names of this series and its origins. */
  get lineage(): SeriesName[] {
    return [this.name, ...this.origins.map(({ series }) => series.name)];
  }

  /** The marks that no missing object precedes. */
  get restorable_marks(): readonly MarkObject[] {
    const { missing } = this;
    return missing === null ? this.marks : this.marks.filter(({ number }) => number < missing.log_number);
  }

  /** The times that the series can restore. */
  get spans(): Span[] {
    return spansOf(this.restorable_marks);
  }

  /** The stored size of its own objects. */
  get bytes(): number {
    return bytesOf(this.listed);
  }

  #findMissing(): Series['missing'] {
    const is_closed = (this.base.at(-1)?.times ?? null) !== null;
    const in_base = firstGap(this.base) ?? (is_closed ? null : this.base.length + 1);
    const in_log = firstGap(this.log);
    const number = in_base ?? in_log;
    if (number === null) return null;
    const kind = in_base === null ? 'log' : 'base';
    const is_doubled = this[kind][number - 1]?.number === number - 1;
    const at = is_doubled ? number - 1 : number;
    const key = `${keyPrefixOf({ series: this.#ownerOf(kind === 'base' ? 0 : at), kind, number: at })}-*`;
    const error = new DamagedObject(key, is_doubled ? 'exists twice' : 'is missing');
    return { error, log_number: kind === 'base' ? 0 : at };
  }

  /** Returns the id of the series that stores a `log` object. The base counts as number 0. */
  #ownerOf(log_number: number): string {
    const { origin } = this;
    return origin !== null && log_number <= origin.number ? origin.series.#ownerOf(log_number) : this.name.id;
  }
}

/** Resolves to the names of a destination's series, the oldest first. */
export async function listSeriesNames(destination: Destination, signal?: AbortSignal): Promise<SeriesName[]> {
  return (await destination.prefixes(signal)).sort().flatMap((id) => parseSeriesId(id) ?? []);
}

/** Resolves to the objects of one series. */
export type SeriesLister = (name: SeriesName) => Promise<Series>;

/** Resolves to the objects of one series, as they are now. */
export function listSeries(destination: Destination, name: SeriesName, signal?: AbortSignal): Promise<Series> {
  return listerOf(destination, signal)(name);
}

/**
 * Returns a lister for reading a list of names once. Neighbours in that list share their origins, so it keeps the
 * listings of the last series' lineage. Keeping all would take too much memory.
 */
export function listerOf(destination: Destination, signal?: AbortSignal): SeriesLister {
  let known: Series[] = [];
  const list: SeriesLister = async (name) =>
    known.find((each) => each.name.id === name.id) ?? (await readListing(destination, name, list, signal));
  return async (name) => {
    const series = await list(name);
    if (!known.includes(series)) known = [series, ...series.origins.map((origin) => origin.series)];
    return series;
  };
}

async function readListing(
  destination: Destination,
  name: SeriesName,
  list: SeriesLister,
  signal: AbortSignal | undefined,
): Promise<Series> {
  const listed = await destination.list(name.id, signal);
  const first = new Series(name, listed, await listOrigin(name, listed, list));
  if (first.missing === null) return first;
  // A listing can miss an object that is written meanwhile, and show a later one. The second listing has both.
  const last_number = first.log.at(-1)?.number ?? 0;
  const again = await destination.list(name.id, signal);
  const isEarlier = (each: ListedObject): boolean => {
    const object = parseObject(name.id, each);
    return object?.kind !== 'log' || object.number <= last_number;
  };
  return new Series(name, again.filter(isEarlier), first.origin ?? (await listOrigin(name, again, list)));
}

async function listOrigin(
  { id }: SeriesName,
  listed: readonly ListedObject[],
  list: SeriesLister,
): Promise<Origin | null> {
  const note = listed.map((object) => parseNote(id, object)).find((each) => each?.kind === 'after');
  const name = note && parseSeriesId(note.text);
  // An origin is older, so no notes can form a cycle.
  if (!name || name.id >= id) return null;
  return { series: await list(name), number: note.number };
}

/** Returns the stored size of some objects. */
export function bytesOf(objects: readonly ListedObject[]): number {
  return objects.reduce((sum, { bytes }) => sum + bytes, 0);
}

/** Returns the spans of one series' marks. An object without a mark between two of them shows that the cluster was not idle. */
export function spansOf(marks: readonly MarkObject[]): Span[] {
  const spans: { from_ms: number; through_ms: number }[] = [];
  for (const [index, { number, times }] of marks.entries()) {
    const { began_ms } = times;
    const last = spans.at(-1);
    const step_ms_max = marks[index - 1]?.number === number - 1 ? MARK_COVERS_MS : MARK_STEP_MS_MAX;
    // The clock may have stepped back.
    if (last === undefined || began_ms < last.from_ms || began_ms - last.through_ms > step_ms_max)
      spans.push({ from_ms: began_ms, through_ms: began_ms });
    else last.through_ms = Math.max(last.through_ms, began_ms);
  }
  return spans;
}

/** Returns the first number that is out of place. */
function firstGap(objects: readonly SeriesObject[]): number | null {
  const index = objects.findIndex(({ number }, at) => number !== at + 1);
  return index === -1 ? null : index + 1;
}
