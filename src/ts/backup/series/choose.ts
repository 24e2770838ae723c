/** Chooses the mark that a restore returns to. */
import { PhxError } from '../../errors.js';
import type { Destination } from '../destination/destination.js';
import type { Progress } from '../reader.js';
import { gapsBetween } from './gaps.js';
import {
  listerOf,
  listSeriesNames,
  MARK_COVERS_MS,
  type MarkObject,
  type Series,
  type Span,
  spansOf,
} from './listing.js';
import { FROM_FILES, formatTime, type SeriesName } from './names.js';

/** A restore normally goes back this far before the wanted time, so it may also do so at the start of a gap. */
const MARK_FRESH_MS = 1_000;
/** A restore or a recovery gives a cluster an id of 20 digits that begins with the time. One that has started empty has 16. */
const RESTORED_CLUSTER = /^([0-9a-f]{12})[0-9a-f]{8}$/;

type ClusterSpan = Span & Pick<SeriesName, 'cluster'>;

/** Which state a user asks for. */
export interface Wanted {
  /** @default the newest */
  readonly at_ms?: number | undefined;
  /** The id of the one series to consider. */
  readonly series?: string | undefined;
}

/** The last mark of a series before the wanted time. It does not keep the series' listing, which can be large. */
export interface Candidate {
  readonly name: SeriesName;
  readonly mark: MarkObject;
}

/** Resolves to the series that `--series` selects, the oldest first. Rejects with PhxError CONFIG if there is none. */
export async function selectSeries(destination: Destination, series: string | undefined): Promise<SeriesName[]> {
  const names = await listSeriesNames(destination);
  if (names.length === 0) throw new PhxError('CONFIG', `${destination.name} holds no continuous backup`);
  const selected = names.filter(({ id }) => series === undefined || id === series);
  if (selected.length === 0) refuse(`${destination.name} has no series ${series}`);
  return selected;
}

/**
 * Resolves to the last mark of each series before the wanted time, the newest first. A mark also counts for exactly its
 * own time, so that a time which a command has printed selects the same mark again. Rejects with PhxError CONFIG if
 * no mark stands for the time.
 */
export async function candidatesFor(
  destination: Destination,
  { at_ms = Number.POSITIVE_INFINITY, series }: Wanted,
  onProgress?: (progress: Progress) => void,
): Promise<[Candidate, ...Candidate[]]> {
  const candidates: Candidate[] = [];
  const spans: ClusterSpan[] = [];
  let first_ms = Number.POSITIVE_INFINITY;
  let listed_bytes = 0;
  const names = await selectSeries(destination, series);
  const list = listerOf(destination);
  for (const [index, name] of names.entries()) {
    const cluster = candidates[0]?.name.cluster;
    if (name.began_ms > at_ms && spans.some((span) => span.cluster === cluster && span.through_ms >= at_ms)) break;
    const { marks, restorable_marks, bytes } = await list(name);
    listed_bytes += bytes;
    onProgress?.({ bytes: listed_bytes, fraction: (index + 1) / names.length });
    const mark = at_ms === Number.POSITIVE_INFINITY ? marks.at(-1) : closestBefore(marks, at_ms);
    if (mark !== undefined) candidates.push({ name, mark });
    candidates.sort((one, other) => other.mark.times.began_ms - one.mark.times.began_ms);
    for (const span of spansOf(marks)) spans.push({ cluster: name.cluster, ...span });
    first_ms = Math.min(first_ms, restorable_marks[0]?.times.began_ms ?? first_ms);
  }
  const [newest, ...others] = candidates;
  if (newest !== undefined) {
    if (at_ms !== Number.POSITIVE_INFINITY) checkCovered([newest, ...others], spans, at_ms);
    return [newest, ...others];
  }
  if (first_ms === Number.POSITIVE_INFINITY) refuse(`${destination.name} has no complete base with a mark yet`);
  refuse(`the backup has nothing before ${formatTime(at_ms)}: its first time is ${formatTime(first_ms)}`);
}

function checkCovered(
  candidates: readonly [Candidate, ...Candidate[]],
  spans: readonly ClusterSpan[],
  at_ms: number,
): void {
  const [{ name, mark }] = candidates;
  const { began_ms } = mark.times;
  const of_cluster = candidates.filter((each) => each.name.cluster === name.cluster);
  if (of_cluster.some((each) => at_ms - each.mark.times.ended_ms <= MARK_FRESH_MS)) return;
  const gap = gapsBetween(spans.filter(({ cluster }) => cluster === name.cluster)).find(
    ({ after_ms, before_ms }) => after_ms < at_ms && before_ms > began_ms,
  );
  if (gap === undefined && at_ms - began_ms <= MARK_COVERS_MS) return;
  const next_ms = gap?.before_ms ?? Math.min(...spans.flatMap(({ from_ms }) => (from_ms > at_ms ? from_ms : [])));
  const [at, last] = [formatTime(at_ms), formatTime(gap?.after_ms ?? began_ms)];
  if (next_ms === Number.POSITIVE_INFINITY)
    refuse(`no span of the backup has ${at}: the last time before it is ${last}`);
  refuse(
    `${at} lies in a gap of the backup: choose the mark before it with --at ${last}, or the one after it with --at ${formatTime(next_ms)}`,
  );
}

/**
 * Rejects with PhxError CONFIG if the user may mean another cluster than that of the first candidate. It ignores a
 * cluster that is empty at its mark.
 */
export async function checkChoice(
  [chosen, ...others]: readonly [Candidate, ...Candidate[]],
  { at_ms }: Wanted,
  isEmpty: (candidate: Candidate) => Promise<boolean>,
): Promise<void> {
  const of_cluster = [chosen, ...others].filter(({ name }) => name.cluster === chosen.name.cluster);
  const first_ms = Math.min(...of_cluster.map(({ name }) => name.began_ms));
  const seen = new Set([chosen.name.cluster]);
  for (const other of others) {
    if (seen.has(other.name.cluster)) continue;
    seen.add(other.name.cluster);
    const doubt =
      at_ms === undefined ? doubtAsSuccessor(chosen, first_ms, other) : doubtAtMark(chosen, first_ms, other);
    if (doubt !== null && !(await isEmpty(other))) refuse(doubt);
  }
}

/** Returns null if the chosen cluster, whose first series began at `first_ms`, continues an earlier one. */
function doubtAsSuccessor({ name }: Candidate, first_ms: number, earlier: Candidate): string | null {
  // Nodes that have all lost their data form a new, empty cluster, and the follower backs that one up too.
  const [, restored] = RESTORED_CLUSTER.exec(name.cluster) ?? [];
  const until_ms = earlier.mark.times.began_ms;
  // Pruning deletes the first series of a cluster, but the time of its restore stays in its id.
  if (restored !== undefined && until_ms < Math.min(first_ms, Number.parseInt(restored, 16))) return null;
  const if_new = name.cluster.startsWith(FROM_FILES) ? 'is not known to continue it' : 'was not restored from a backup';
  const doubt = restored === undefined ? if_new : 'ran beside it and may be a trial copy';
  return (
    `the destination has the backups of several clusters: choose the one that ran until ${formatTime(until_ms)} ` +
    `with --series ${earlier.name.id}, or the later one, which ${doubt}, with --series ${name.id}`
  );
}

/** Returns null unless another cluster's mark also stands for the time of the chosen one. */
function doubtAtMark({ name, mark }: Candidate, first_ms: number, other: Candidate): string | null {
  const { began_ms } = mark.times;
  if (other.mark.times.began_ms <= Math.max(began_ms - MARK_COVERS_MS, first_ms)) return null;
  const choices = `--series ${name.id} or --series ${other.name.id}`;
  return `two clusters wrote to this destination at ${formatTime(began_ms)}: choose one with ${choices}`;
}

/** Throws DamagedObject if a restore needs a missing object, or if that object may have the wanted mark. */
export function checkComplete({ missing, marks }: Series, mark: MarkObject, { at_ms }: Wanted): void {
  if (missing === null) return;
  const next = marks.find(({ number }) => number > mark.number);
  const may_be_wanted =
    at_ms !== mark.times.began_ms && missing.log_number <= (next?.number ?? Number.POSITIVE_INFINITY);
  if (missing.log_number <= mark.number || may_be_wanted) throw missing.error;
}

/** It goes by the times and not by the order, which differ after the clock has stepped back. */
function closestBefore(marks: readonly MarkObject[], at_ms: number): MarkObject | undefined {
  const earlier = marks.filter(({ times }) => times.ended_ms <= at_ms || times.began_ms === at_ms);
  return earlier.sort((one, other) => one.times.began_ms - other.times.began_ms).at(-1);
}

function refuse(problem: string): never {
  throw new PhxError('CONFIG', `${problem}. See "phxqueue backup list".`);
}
