import { lowerBound } from '../../common/binary_search.js';
import type { LeaseGrant } from '../queue/grant.js';
import type { LeaseGroup } from '../queue/lease_group.js';

/** Maximum number of messages whose reports a replica keeps. It forgets those that were reported longest ago. */
const PROGRESS_TEXTS_MAX = 20_000;
/** Old ranges are pruned once their number exceeds twice the messages in flight plus this, so pruning is rare. */
const SPARE_RANGES = 64;

/** The leases that one request has obtained. Their numbers are consecutive. */
interface Range {
  readonly first: number;
  readonly last: number;
  readonly worker: string;
}

/** What the holder of a lease has reported. */
interface Progress {
  readonly group: WeakRef<LeaseGroup>;
  readonly keys: { readonly lease: string; readonly id: string };
  readonly id: number;
  readonly lease: number;
  readonly text: string;
  /** The name of the step that it runs. */
  readonly step: string;
  /** Set once the message has been found among the dead letters. That search is too slow for every sweep. */
  is_dead: boolean;
}

/**
 * The worker that holds each lease, and the last report on each unfinished message. Only the master's memory has this,
 * so a failover loses it.
 */
export class Holders {
  /** Rises with each report of a progress or a step. */
  report_count = 0;
  /** In ascending order. */
  readonly #ranges = new WeakMap<LeaseGroup, Range[]>();
  /** By the `#keyOf` of the lease, oldest report first. A message has at most one. */
  readonly #progress = new Map<string, Progress>();
  /** The same reports, by the `#keyOf` of the message's id. */
  readonly #by_id = new Map<string, Progress>();
  readonly #numbers = new WeakMap<LeaseGroup, number>();
  #last_number = 0;

  /** Records the worker that has obtained the leases of one command. */
  granted(group: LeaseGroup, grants: readonly Pick<LeaseGrant, 'lease'>[], worker: string): void {
    const [first, last] = [grants[0]?.lease, grants.at(-1)?.lease];
    if (worker === '' || first === undefined || last === undefined) return;
    let ranges = this.#ranges.get(group) ?? [];
    if (ranges.length > 2 * group.unsettled.in_flight.size + SPARE_RANGES) ranges = rangesInUse(group, ranges);
    const at = indexOf(ranges, first);
    // A repeated request returns leases that are known already.
    if ((ranges[at]?.first ?? Number.POSITIVE_INFINITY) > last) ranges.splice(at, 0, { first, last, worker });
    this.#ranges.set(group, ranges);
  }

  /** Records the progress that the holder of a lease has reported. */
  reported(group: LeaseGroup, id: number, lease: number, text: string): void {
    this.#put(group, id, lease, { text });
  }

  /** Records the step that the holder of a lease runs. */
  runs(group: LeaseGroup, id: number, lease: number, step: string): void {
    this.#put(group, id, lease, { step });
  }

  /** The holder of a lease, its progress and the last step that it has reported. Each is empty if it is not known. */
  of(group: LeaseGroup, lease: number): { worker: string; progress: string; running_step: string } {
    const ranges = this.#ranges.get(group) ?? [];
    const range = ranges[indexOf(ranges, lease)];
    const worker = range !== undefined && range.first <= lease ? range.worker : '';
    const { text = '', step = '' } = this.#progress.get(this.#keyOf(group, lease)) ?? {};
    return { worker, progress: text, running_step: step };
  }

  /** The last progress that any holder of a message has reported. It is empty if it is not known. */
  progressOf(group: LeaseGroup, id: number): string {
    return this.#by_id.get(this.#keyOf(group, id))?.text ?? '';
  }

  /** Forgets the reports on finished messages, and those without a progress once their leases have ended. */
  sweep(): void {
    for (const report of this.#progress.values()) {
      const group = report.group.deref();
      const delivery = group?.unsettled.get(report.id);
      if (delivery?.lease === report.lease) continue;
      report.is_dead = delivery === undefined && (report.is_dead || (group?.dead.withId(report.id).length ?? 0) > 0);
      if (group === undefined || report.text === '' || (delivery === undefined && !report.is_dead))
        this.#forget(report);
    }
  }

  /** Hides the reports of a group from later calls. Another master may get newer ones before this one leads again. */
  forgetGroup(group: LeaseGroup): void {
    this.#numbers.delete(group);
  }

  #put(group: LeaseGroup, id: number, lease: number, news: Partial<Pick<Progress, 'text' | 'step'>>): void {
    this.report_count += 1;
    const keys = { lease: this.#keyOf(group, lease), id: this.#keyOf(group, id) };
    const earlier = this.#by_id.get(keys.id);
    if (earlier !== undefined) this.#forget(earlier);
    const [text, step] = [earlier?.text ?? '', earlier?.lease === lease ? earlier.step : ''];
    const report = { group: new WeakRef(group), keys, id, lease, text, step, is_dead: false, ...news };
    this.#progress.set(keys.lease, report);
    this.#by_id.set(keys.id, report);
    const [oldest] = this.#progress.size > PROGRESS_TEXTS_MAX ? this.#progress.values() : [];
    if (oldest !== undefined) this.#forget(oldest);
  }

  #forget({ keys }: Progress): void {
    this.#progress.delete(keys.lease);
    this.#by_id.delete(keys.id);
  }

  #keyOf(group: LeaseGroup, number: number): string {
    if (!this.#numbers.has(group)) this.#numbers.set(group, ++this.#last_number);
    return `${this.#numbers.get(group)}/${number}`;
  }
}

/** The index of the first range that reaches a lease number. */
function indexOf(ranges: readonly Range[], lease: number): number {
  return lowerBound(0, ranges.length, (at) => (ranges[at]?.last ?? 0) < lease);
}

function rangesInUse({ unsettled }: LeaseGroup, ranges: readonly Range[]): Range[] {
  const used = new Set<number>();
  for (const { lease } of unsettled.in_flight.values()) used.add(indexOf(ranges, lease));
  return ranges.filter((_, index) => used.has(index));
}
