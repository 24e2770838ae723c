/**
 * Converts between instants and the local time of an IANA time zone. A local time is a number like an instant: the
 * milliseconds since the zone's clocks showed 1970-01-01 00:00. A zone is assumed to change at most once in two days.
 */
import { assert } from '../../errors.js';
import { checkArgument } from './errors.js';

/** The length of a day without a change of the offset. */
export const DAY_MS = 86_400_000;
const OFFSET = /GMT(?:([+-])(\d\d):(\d\d)(?::(\d\d))?)?$/;

/** A time zone, by the data of this process's Node.js. */
export class TimeZone {
  /** Null for UTC, which needs no data. */
  readonly #format: Intl.DateTimeFormat | null = null;

  /** Throws `invalid_argument` if the zone is unknown. */
  constructor(name: string) {
    if (name === 'UTC') return;
    try {
      // Only some versions of Node.js accept an offset such as "+01:00" as a zone.
      if (/^[a-z]/i.test(name)) {
        this.#format = new Intl.DateTimeFormat('en-US', { timeZone: name, timeZoneName: 'longOffset', day: 'numeric' });
      }
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
    }
    const problem = `the time zone ${JSON.stringify(name)} is unknown: use an IANA name, such as "Europe/Berlin"`;
    checkArgument(this.#format !== null, problem, 'timezone');
  }

  /** How far the local time is ahead of UTC at an instant. */
  offsetAt(at_ms: number): number {
    if (this.#format === null) return 0;
    const match = OFFSET.exec(this.#format.format(at_ms));
    assert(match !== null, 'Intl formats an offset as GMT+hh:mm');
    const [, sign, hours = 0, minutes = 0, seconds = 0] = match;
    return (sign === '-' ? -1_000 : 1_000) * (Number(hours) * 3_600 + Number(minutes) * 60 + Number(seconds));
  }

  /** The instant after `after_ms`, and at most `through_ms`, at which a new offset begins; null if there is none. */
  changeBetween(after_ms: number, through_ms: number): number | null {
    const before = this.offsetAt(after_ms);
    if (this.offsetAt(through_ms) === before) return null;
    let [low, high] = [after_ms, through_ms];
    while (high - low > 1) {
      const middle = Math.floor((low + high) / 2);
      if (this.offsetAt(middle) === before) low = middle;
      else high = middle;
    }
    return high;
  }

  /** The latest local time that the clocks have shown by an instant. It is constant while they repeat an hour. */
  latestLocalTime(at_ms: number): number {
    const local_ms = at_ms + this.offsetAt(at_ms);
    const change_ms = this.changeBetween(at_ms - DAY_MS, at_ms);
    return change_ms === null ? local_ms : Math.max(local_ms, change_ms - 1 + this.offsetAt(change_ms - 1));
  }

  /** The first instant at which the clocks show a local time, or the end of the gap if they skip it. */
  firstInstantOf(local_ms: number): number {
    const early_ms = local_ms - this.offsetAt(local_ms - DAY_MS);
    const change_ms = this.changeBetween(local_ms - DAY_MS, local_ms + DAY_MS);
    if (change_ms === null || early_ms < change_ms) return early_ms;
    return Math.max(change_ms, local_ms - this.offsetAt(change_ms));
  }
}
