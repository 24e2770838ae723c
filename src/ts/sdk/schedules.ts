/** The options and results of the calls that manage schedules, and their JSON forms. */
import type { NamesOf } from '../common/option_check.js';
import type { BodyFormat } from './body.js';
import { argumentError, strictOptions } from './errors.js';
import { type MessageOptions, toOutgoing } from './sending/outgoing.js';
import { type MessageJson, type Outcome, toCamelCase } from './wire.js';

/** A schedule, as `Queue.schedule` declares it. It needs either `cron` or `everyMs`. */
export interface ScheduleOptions<Body = unknown> extends Pick<MessageOptions, 'headers' | 'priority' | 'tenant'> {
  /** Five fields, or six with seconds first, such as `0 3 * * *`. */
  readonly cron?: string | undefined;
  /**
   * The IANA time zone of `cron`, such as `Europe/Berlin`.
   * @default 'UTC'
   */
  readonly timezone?: string | undefined;
  /** The interval between runs, of at least 1,000. The first run is one interval after the schedule was created. */
  readonly everyMs?: number | undefined;
  /** The body of each run's message. With the headers, it may have 64 KiB. */
  readonly body: Body;
  /**
   * The key of each run's message.
   * @default the schedule's name, so that its runs are handled one at a time
   */
  readonly key?: string | undefined;
  /**
   * After an outage, send the `latest` run, `all` up to the latest 1,000, or `none`.
   * @default 'latest'
   */
  readonly missed?: 'latest' | 'all' | 'none' | undefined;
  /**
   * While a group has not settled the last run, `queue` the next one or `skip` it.
   * @default 'queue'
   */
  readonly overlap?: 'queue' | 'skip' | undefined;
}

/** A schedule and its progress. `cron` and `timezone` are set, or else `everyMs`. */
export interface ScheduleInfo {
  readonly name: string;
  readonly cron?: string;
  readonly timezone?: string;
  readonly everyMs?: number;
  readonly missed: 'latest' | 'all' | 'none';
  readonly overlap: 'queue' | 'skip';
  readonly paused: boolean;
  /** The next five runs. It is empty while the schedule is paused. */
  readonly nextRuns: readonly Date[];
  /** The time for which the last message was scheduled, or null before the first. */
  readonly lastRun: Date | null;
  /** The outcome of the last message, once it has one and while the history keeps it. */
  readonly lastOutcome?: Outcome;
  /** The number of runs that gave no message, because of an outage, an overlap or a full queue. */
  readonly missedRuns: number;
  /** Why `cron` or `timezone` may not mean what was intended. */
  readonly warning?: string;
  /** The message of each run, with its body still encoded. It is absent if the API key may only monitor the queue. */
  readonly message?: {
    readonly body?: string;
    readonly bodyBase64?: string;
    readonly key?: string;
    readonly headers?: Readonly<Record<string, string>>;
    readonly priority?: number;
    readonly tenant?: string;
  };
}

/** A schedule in a reply of the HTTP API. */
export interface ScheduleJson
  extends Pick<ScheduleInfo, 'name' | 'cron' | 'timezone' | 'missed' | 'overlap' | 'paused' | 'warning'> {
  readonly every_ms?: number;
  readonly next_runs: readonly string[];
  readonly last_run: string | null;
  readonly last_outcome?: Outcome;
  readonly missed_runs: number;
  readonly message?: Partial<MessageJson>;
}

const SCHEDULE_NAMES: NamesOf<ScheduleOptions> = {
  ...{ cron: true, timezone: true, everyMs: true, missed: true, overlap: true },
  ...{ body: true, key: true, headers: true, priority: true, tenant: true },
};

/** Converts the options of a schedule to the body of its request. Rejects with `invalid_argument` or `invalid_body`. */
export async function scheduleRequest<Input, Body>(
  options: ScheduleOptions<Input>,
  format: BodyFormat<Input, Body>,
): Promise<object> {
  strictOptions('schedule', SCHEDULE_NAMES, options);
  const { cron, timezone, everyMs: every_ms, missed, overlap, body, ...message } = options;
  if (body === undefined) throw argumentError('a schedule needs a body, such as null or {}');
  return { cron, timezone, every_ms, missed, overlap, message: toOutgoing(await format.encode(body), message).json };
}

/** Converts a schedule of a reply. */
export function toScheduleInfo(json: ScheduleJson): ScheduleInfo {
  const { next_runs, last_run, message } = json;
  return {
    ...toCamelCase<ScheduleInfo>(json),
    ...(message && { message: toCamelCase<object>(message) }),
    nextRuns: next_runs.map((time) => new Date(time)),
    lastRun: last_run === null ? null : new Date(last_run),
  };
}
