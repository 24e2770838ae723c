/** Deletes the series that are no longer needed. */
import type { Destination } from '../destination/destination.js';
import { listerOf, listSeriesNames, MARK_COVERS_MS, type Series, type SeriesLister, type Span } from './listing.js';
import { isOwnObject, type SeriesName } from './names.js';

/** A base takes less time than this, because a replica ends its session. An older series without marks is abandoned. */
const UNFINISHED_MS_MAX = 13 * 3_600_000;
/**
 * A listing does not tell a base in progress from one whose follower has crashed. This many of the newest unfinished
 * series stay, and the largest of the others. A follower that loses its base notices that before its first mark.
 */
const NEWEST_UNFINISHED = 2;

/** Prunes one destination again and again. Its methods reject with PhxError. */
export class Pruner {
  readonly #destination: Destination;
  readonly #keep_ms: number;
  /** What each series had at its last listing. It need not be listed again before its newest mark has expired. */
  readonly #known = new Map<string, { readonly newest_ms: number; readonly lineage: readonly SeriesName[] }>();

  constructor(destination: Destination, keep_ms: number) {
    this.#destination = destination;
    this.#keep_ms = keep_ms;
  }

  /**
   * Deletes the abandoned series, and each one that no time within `keep_ms` needs, if another one of its cluster can
   * restore a later time. It leaves alone the series in `own`, and those that a remaining one continues. It resolves to
   * the ids of those that it has deleted.
   */
  async prune(now_ms: number, own: readonly string[], signal?: AbortSignal): Promise<string[]> {
    // The newest come first, so that a follower that soon crashes again has dealt with its last base. That also puts
    // each series before its origin.
    const names = (await listSeriesNames(this.#destination, signal)).reverse();
    const expired_before_ms = now_ms - this.#keep_ms;
    const list = listerOf(this.#destination, signal);
    const spansOf = this.#spanReader(signal);
    const deleted: string[] = [];
    const unfinished: Series[] = [];
    const kept = new Set(own);
    const keep = (lineage: readonly SeriesName[]): void => {
      for (const { id } of lineage) kept.add(id);
    };
    for (const name of names) {
      const known = this.#known.get(name.id);
      if (known !== undefined && known.newest_ms >= expired_before_ms) keep(known.lineage);
      if (kept.has(name.id)) continue;
      const series = await list(name);
      const { lineage } = series;
      const newest_ms = series.marks.reduce((newest, { times }) => Math.max(newest, times.began_ms), 0);
      let unneeded: Series | undefined = series;
      if (series.marks.length > 0) {
        this.#known.set(name.id, { newest_ms, lineage });
        if (!(await isReplaced({ name, newest_ms }, expired_before_ms, names, spansOf))) unneeded = undefined;
      } else if (!series.listed.some((object) => isOwnObject(name.id, object))) {
        // The prefix of a deleted series stays if it has foreign objects.
        if (name.began_ms < now_ms - UNFINISHED_MS_MAX)
          this.#known.set(name.id, { newest_ms: Number.POSITIVE_INFINITY, lineage });
        continue;
      } else if (name.began_ms >= now_ms - UNFINISHED_MS_MAX) {
        unfinished.push(series);
        unneeded = takeSurplus(unfinished);
      }
      if (unneeded !== series) keep(lineage);
      if (unneeded === undefined) continue;
      await deleteSeries(this.#destination, unneeded, signal);
      this.#known.delete(unneeded.name.id);
      deleted.push(unneeded.name.id);
    }
    return deleted;
  }

  /** Returns a function that lists each series once. An earlier run's listing would hide later damage. */
  #spanReader(signal: AbortSignal | undefined): (name: SeriesName) => Promise<Span[]> {
    const known = new Map<string, Span[]>();
    const list = listerOf(this.#destination, signal);
    return async (name) => {
      const spans = known.get(name.id) ?? (await list(name)).spans;
      known.set(name.id, spans);
      return spans;
    };
  }
}

/**
 * Whether a series has expired, and another one of its cluster can restore a later time. The last mark also stands for
 * the time after it, so it is needed for longer unless that series has that time.
 */
async function isReplaced(
  { name, newest_ms }: { readonly name: SeriesName; readonly newest_ms: number },
  expired_before_ms: number,
  names: readonly SeriesName[],
  spansOf: (name: SeriesName) => Promise<Span[]>,
): Promise<boolean> {
  if (newest_ms >= expired_before_ms) return false;
  const is_needed = newest_ms + MARK_COVERS_MS >= expired_before_ms;
  for (const other of names) {
    // Another cluster may have started empty, so it replaces nothing.
    if (other === name || other.cluster !== name.cluster) continue;
    if (is_needed && other.began_ms > expired_before_ms) continue;
    const later = (await spansOf(other)).filter(({ through_ms }) => through_ms > newest_ms);
    if (later.some(({ from_ms }) => !is_needed || from_ms <= expired_before_ms)) return true;
  }
  return false;
}

/** Removes the series that is one too many from a list of unfinished ones, the newest first. */
function takeSurplus(unfinished: Series[]): Series | undefined {
  const [one, other] = unfinished.slice(NEWEST_UNFINISHED);
  if (one === undefined || other === undefined) return undefined;
  return unfinished.splice(NEWEST_UNFINISHED + Number(other.bytes <= one.bytes), 1)[0];
}

/** Resolves to the last restorable time up to `now_ms`, in the newest of these series that has one. */
export async function newestRestorable(
  list: SeriesLister,
  names: readonly SeriesName[],
  now_ms: number,
): Promise<number | undefined> {
  for (const name of names.toReversed()) {
    const { restorable_marks } = await list(name);
    const last = restorable_marks.findLast(({ times }) => times.began_ms <= now_ms);
    if (last !== undefined) return last.times.began_ms;
  }
  return undefined;
}

/** Deletes the newest objects first, so that an interruption leaves a shorter series and no damaged one. */
export function deleteSeries(destination: Destination, { name, listed }: Series, signal?: AbortSignal): Promise<void> {
  const keys = listed.flatMap((object) => (isOwnObject(name.id, object) ? object.key : [])).sort();
  return destination.remove(keys.reverse(), signal);
}
