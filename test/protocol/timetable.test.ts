/** Compares the times of schedules with a scan of every minute, which shares no code with them. */
import test, { type ExecutionContext } from 'ava';
import { firstRun } from '../../src/ts/protocol/queues/schedules.js';
import { timetableOf } from '../../src/ts/protocol/queues/timetable.js';
import { fullTest } from '../support/tiers.js';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;

/** What a clock on the wall shows. Sunday is weekday 0. */
interface Reading {
  readonly minute: number;
  readonly hour: number;
  readonly day: number;
  readonly month: number;
  readonly weekday: number;
}

type Matches = (reading: Reading) => boolean;

/** Each expression with its meaning. */
const TIMES_OF_DAY: Readonly<Record<string, Matches>> = {
  '0 0 * * *': ({ hour, minute }) => hour === 0 && minute === 0,
  '30 2 * * *': ({ hour, minute }) => hour === 2 && minute === 30,
  '45 1 * * *': ({ hour, minute }) => hour === 1 && minute === 45,
  '30 23 * * *': ({ hour, minute }) => hour === 23 && minute === 30,
  '0 2,14 * * *': ({ hour, minute }) => (hour === 2 || hour === 14) && minute === 0,
  '15 0-3 * * *': ({ hour, minute }) => hour <= 3 && minute === 15,
  '0 */2 * * *': ({ hour, minute }) => hour % 2 === 0 && minute === 0,
  '*/20 0,2,23 * * *': ({ hour, minute }) => [0, 2, 23].includes(hour) && minute % 20 === 0,
  '10 0,2 * * SUN': ({ hour, minute, weekday }) => (hour === 0 || hour === 2) && minute === 10 && weekday === 0,
  '0 1 31 * MON': ({ hour, minute, day, weekday }) => hour === 1 && minute === 0 && (day === 31 || weekday === 1),
};
const EVERY_HOUR: Readonly<Record<string, Matches>> = {
  '30 * * * *': ({ minute }) => minute === 30,
  '0,45 * * * 6': ({ minute, weekday }) => (minute === 0 || minute === 45) && weekday === 6,
  '10 * 17,25 2,10 *': ({ minute, day, month }) => minute === 10 && [17, 25].includes(day) && [2, 10].includes(month),
};

/** The days on which the clocks change: by an hour at night, at midnight, by half an hour and by two hours. */
const ZONES = {
  'Europe/Berlin': ['2026-03-29', '2026-10-25'],
  'America/Sao_Paulo': ['2018-02-18', '2018-11-04'],
  'Australia/Lord_Howe': ['2026-04-05', '2026-10-04'],
  'Antarctica/Troll': ['2026-03-29', '2026-10-25'],
} as const;

function readingOf(local_ms: number): Reading {
  const date = new Date(local_ms);
  const [day, month, weekday] = [date.getUTCDate(), date.getUTCMonth() + 1, date.getUTCDay()];
  return { minute: date.getUTCMinutes(), hour: date.getUTCHours(), day, month, weekday };
}

/** The runs of each expression after `start_ms` and through `end_ms`, and the changes of the clocks. */
function scan(timezone: string, start_ms: number, end_ms: number): { runs: Map<string, number[]>; changes: number[] } {
  const format = new Intl.DateTimeFormat('sv-SE', { timeZone: timezone, dateStyle: 'short', timeStyle: 'short' });
  const readClock = (at_ms: number): number => Date.parse(`${format.format(at_ms).replace(' ', 'T')}Z`);
  const [times_of_day, every_hour] = [Object.entries(TIMES_OF_DAY), Object.entries(EVERY_HOUR)];
  const runs = new Map([...times_of_day, ...every_hour].map(([cron]): [string, number[]] => [cron, []]));
  const changes: number[] = [];
  let [seen_ms, local_ms] = [readClock(start_ms), readClock(start_ms)];
  for (let at_ms = start_ms + MINUTE_MS; at_ms <= end_ms; at_ms += MINUTE_MS) {
    const before_ms = local_ms;
    local_ms = readClock(at_ms);
    if (local_ms !== before_ms + MINUTE_MS) changes.push(at_ms);
    // The times of day that this minute reaches for the first time: none in a repeated hour, and many after a gap.
    const reached: Reading[] = [];
    for (; seen_ms < local_ms; seen_ms += MINUTE_MS) reached.push(readingOf(seen_ms + MINUTE_MS));
    const reading = reached.at(-1) ?? readingOf(local_ms);
    for (const [cron, matches] of times_of_day) if (reached.some(matches)) runs.get(cron)?.push(at_ms);
    for (const [cron, matches] of every_hour) if (matches(reading)) runs.get(cron)?.push(at_ms);
  }
  return { runs, changes };
}

function runsOf(cron: string, timezone: string, after_ms: number, through_ms: number): number[] {
  const timetable = timetableOf({ cron, timezone, every_ms: 0 }, 0);
  const runs: number[] = [];
  for (let at_ms = timetable.next(after_ms); at_ms <= through_ms; at_ms = timetable.next(at_ms)) runs.push(at_ms);
  return runs;
}

function iso(times: readonly number[]): string[] {
  return times.map((at_ms) => new Date(at_ms).toISOString());
}

/** Compares all expressions with the scan, and returns the number of changes of the clocks. */
function compare(t: ExecutionContext, timezone: string, start_ms: number, end_ms: number): number {
  const { runs, changes } = scan(timezone, start_ms, end_ms);
  // A schedule may be declared or resumed at any time, also inside a repeated hour.
  const moments = changes.flatMap((at_ms) => Array.from({ length: 31 }, (_, step) => at_ms + (step - 15) * 599_999));
  for (const [cron, expected] of runs) {
    t.is(iso(runsOf(cron, timezone, start_ms, end_ms)).join('\n'), iso(expected).join('\n'), cron);
    const timetable = timetableOf({ cron, timezone, every_ms: 0 }, 0);
    t.is(timetable.count(start_ms, end_ms).count, expected.length, cron);
    const wrong = moments.filter((at_ms) => {
      const next_ms = expected.find((run_ms) => run_ms > at_ms);
      return next_ms !== undefined && timetable.next(at_ms) !== next_ms;
    });
    t.deepEqual(iso(wrong), [], cron);
  }
  return changes.length;
}

for (const [timezone, days] of Object.entries(ZONES)) {
  test(`the runs around each change of the clocks in ${timezone} agree with a scan of every minute`, (t) => {
    for (const day_ms of days.map(Date.parse)) t.is(compare(t, timezone, day_ms - DAY_MS, day_ms + DAY_MS), 1);
  });

  fullTest(`a year of runs in ${timezone} agrees with a scan of every minute`, (t) => {
    const year = new Date(days[0]).getUTCFullYear();
    t.is(compare(t, timezone, Date.UTC(year, 0), Date.UTC(year + 1, 0)), 2);
  });
}

test('02:00 of a list of hours runs after the gap in spring, and once in autumn', (t) => {
  const day = (date: string) =>
    iso(runsOf('0 2,14 * * *', 'Europe/Berlin', Date.parse(date) - 1, Date.parse(`${date}T20:00Z`)));
  t.deepEqual(day('2026-03-29'), ['2026-03-29T01:00:00.000Z', '2026-03-29T12:00:00.000Z']);
  t.deepEqual(day('2026-10-25'), ['2026-10-25T00:00:00.000Z', '2026-10-25T13:00:00.000Z']);
});

test('a time in a gap that ends at midnight runs on the next day', (t) => {
  const runs = runsOf('30 23 * * SAT', 'America/Nuuk', Date.parse('2024-03-29'), Date.parse('2024-04-01'));
  t.deepEqual(iso(runs), ['2024-03-31T01:00:00.000Z']);
});

test('counting stops at any number of runs, also across a change of the clocks', (t) => {
  for (const cron of ['*/25 */7 * * * *', '10,40 */9 0-4 * * *']) {
    for (const date of ['2026-03-28T21:00:03Z', '2026-10-24T21:00:03Z']) {
      const [after_ms, through_ms] = [Date.parse(date), Date.parse(date) + 9 * HOUR_MS];
      const runs = runsOf(cron, 'Europe/Berlin', after_ms, through_ms);
      const timetable = timetableOf({ cron, timezone: 'Europe/Berlin', every_ms: 0 }, 0);
      const reached = runs.map((_, max) => timetable.next(timetable.count(after_ms, through_ms, max).through_ms));
      t.deepEqual(reached, runs);
      t.is(timetable.count(after_ms, through_ms).count, runs.length);
    }
  }
});

test('a year of runs in every second is counted without visiting each', (t) => {
  const timetable = timetableOf({ cron: '* * * * * *', timezone: 'Europe/Berlin', every_ms: 0 }, 0);
  t.is(timetable.count(Date.UTC(2026, 0), Date.UTC(2027, 0)).count, 365 * 86_400);
});

test('an interval keeps the phase of its runs', (t) => {
  const timetable = timetableOf({ cron: '', timezone: '', every_ms: 1_500 }, 10_000);
  t.deepEqual([9_999, 10_000, 11_499, 20_000].map(timetable.next), [10_000, 11_500, 11_500, 20_500]);
  t.is(timetable.count(10_000, 20_500).count, 7);
  t.is(timetable.next(timetable.count(10_000, 20_500, 2).through_ms), 14_500);
});

test('an invalid expression, one that never matches and an unknown zone are refused with their cause', (t) => {
  const refusals = [
    ['0 0 30 2 *', 'UTC', 'cron', /never matches/],
    ['0 0 31 4,6 *', 'Europe/Berlin', 'cron', /never matches/],
    ['0 * 30 2 *', 'Europe/Berlin', 'cron', /never matches/],
    ['61 * * * *', 'UTC', 'cron', /minute: 61/],
    ['0 3 * *', 'UTC', 'cron', /five fields, or six/],
    ['0 0 3 * * * 2030', 'UTC', 'cron', /five fields, or six/],
    ['2030-01-01T00:00:00', 'UTC', 'cron', /five fields, or six/],
    ['0 0 1 1 * 12:00', 'UTC', 'cron', /is invalid/],
    ['@reboot', 'UTC', 'cron', /is invalid/],
    ['0 3 * * *', 'Mars/Olympus', 'timezone', /"Mars\/Olympus" is unknown/],
    ['0 3 * * *', '+01:00', 'timezone', /is unknown/],
  ] as const;
  for (const [cron, timezone, field, message] of refusals) {
    const error = t.throws(() => firstRun({ cron, timezone, every_ms: 0 }, Date.UTC(2026, 0)), { message });
    t.like(error, { reason: 'invalid_argument', field });
  }
  const first = (cron: string) => firstRun({ cron, timezone: 'UTC', every_ms: 0 }, Date.UTC(2026, 0));
  t.deepEqual(['0 0 29 2 *', '@monthly', '0 0 L 2 *'].map(first), [
    Date.UTC(2028, 1, 29),
    Date.UTC(2026, 1, 1),
    Date.UTC(2026, 1, 28),
  ]);
});

test('a step of 1 in the day or the weekday restricts nothing, so the other field decides', (t) => {
  const runsInJanuary = (cron: string): number =>
    timetableOf({ cron, timezone: 'UTC', every_ms: 0 }, 0).count(Date.UTC(2027, 0) - 1, Date.UTC(2027, 1) - 1).count;
  const runs = {
    '0 0 */1 * MON': 4,
    '0 0 0 1 * */1': 1,
    '0 0 */2 * MON': 18,
    '0 0 */2 * +MON': 2,
    '0 0 1-7 * +*/7': 1,
  };
  for (const [cron, count] of Object.entries(runs)) t.is(runsInJanuary(cron), count, cron);
});
