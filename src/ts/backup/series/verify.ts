/** Finds out how far the series of a destination can be restored, by reading them. */
import type { Progress } from '../reader.js';
import { type Candidate, selectSeries } from './choose.js';
import { listerOf, listSeries, type MarkObject, type Series } from './listing.js';
import { type Archive, DamagedObject, WrongIdentity } from './objects.js';
import { SeriesReader } from './reader.js';

/** The number of the last intact mark of each series that has been read. */
type Checked = Map<string, number>;

/** The result for one series. */
export interface Verdict {
  readonly series: string;
  readonly bytes: number;
  /** The times of its first and last intact marks, or null if it has none. */
  readonly intact: { readonly from_ms: number; readonly through_ms: number } | null;
  /** The first missing or damaged object. */
  readonly damage: DamagedObject | null;
}

/**
 * Yields a verdict for each series that has marks, or for the one that `only` names. Throws PhxError. It throws
 * WrongIdentity last, so that one series with another key does not keep the others from being checked.
 */
export async function* verifyAll(
  archive: Archive,
  only: string | undefined,
  onProgress?: (series: string, progress: Progress) => void,
): AsyncGenerator<Verdict> {
  let unreadable: WrongIdentity | undefined;
  const list = listerOf(archive.destination);
  const checked: Checked = new Map();
  for (const name of await selectSeries(archive.destination, only)) {
    const series = await list(name);
    const last = series.marks.at(-1);
    if (last === undefined) continue;
    try {
      const verdict = await verifyThrough(archive, series, last, checked, (progress) =>
        onProgress?.(name.id, progress),
      );
      if (verdict.damage === null || !(await isBeingPruned(archive, series))) yield verdict;
    } catch (error) {
      if (!(error instanceof WrongIdentity)) throw error;
      unreadable ??= error;
    }
  }
  if (unreadable !== undefined) throw unreadable;
}

/** A time that a restore can return to. */
export interface EarlierTime {
  readonly series: string;
  readonly at_ms: number;
  /** The series has not been checked, because the archive lacks its identity. */
  readonly needs_identity: boolean;
}

/** Resolves to the newest of the candidates, or of the marks before them, that a restore can read. */
export async function newestIntact(
  archive: Archive,
  candidates: readonly Candidate[],
  onProgress?: (progress: Progress) => void,
): Promise<EarlierTime | null> {
  let newest: EarlierTime | null = null;
  for (const { name, mark } of candidates) {
    if (newest !== null && newest.at_ms >= mark.times.began_ms) break;
    const series = await listSeries(archive.destination, name);
    const found = await verifyThrough(archive, series, mark, new Map(), onProgress).then(
      ({ intact }) => ({ at_ms: intact?.through_ms ?? 0, needs_identity: false }),
      (error: unknown) => {
        if (!(error instanceof WrongIdentity)) throw error;
        return { at_ms: restorableThrough(series, mark).at(-1)?.times.began_ms ?? 0, needs_identity: true };
      },
    );
    if (found.at_ms > (newest?.at_ms ?? 0)) newest = { series: name.id, ...found };
  }
  return newest;
}

function restorableThrough({ restorable_marks }: Series, through: MarkObject): MarkObject[] {
  return restorable_marks.filter(({ number }) => number <= through.number);
}

async function verifyThrough(
  archive: Archive,
  series: Series,
  through: MarkObject,
  checked: Checked,
  onProgress: ((progress: Progress) => void) | undefined,
): Promise<Verdict> {
  const marks = restorableThrough(series, through);
  const [first] = marks;
  const last = marks.at(-1);
  const listed = { series: series.name.id, bytes: series.bytes, damage: series.missing?.error ?? null };
  if (first === undefined || last === undefined) return { ...listed, intact: null };
  const reader = new SeriesReader(archive, series, last, onProgress);
  const { origin } = series;
  const has_intact_origin = origin !== null && origin.number <= (checked.get(origin.series.name.id) ?? 0);
  const damage = await (has_intact_origin ? reader.verifyAfter(origin.number) : reader.verify()).then(
    () => listed.damage,
    (error: unknown) => {
      if (error instanceof DamagedObject) return error;
      throw error;
    },
  );
  checked.set(series.name.id, reader.checked?.number ?? 0);
  const intact = reader.checked && { from_ms: first.times.began_ms, through_ms: reader.checked.times.began_ms };
  return { ...listed, intact, damage };
}

/** Pruning deletes the newest objects first. */
async function isBeingPruned({ destination }: Archive, { name, log }: Series): Promise<boolean> {
  const again = await listSeries(destination, name);
  return (again.log.at(-1)?.number ?? 0) < (log.at(-1)?.number ?? 0);
}
