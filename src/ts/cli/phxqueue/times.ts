/** Reads the times that `date`, Git, PostgreSQL and programming languages print. `Date.parse` guesses too much. */

const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
/** RFC 3339 has no later year than 9999. */
const END_MS = Date.UTC(10_000, 0);

const WEEKDAY = '(?:[a-z]{3},? )?';
const CLOCK = String.raw`(?<hour>\d\d)(?::?(?<minute>\d\d)(?::?(?<second>\d\d)(?:[.,](?<fraction>\d+))?)?)?`;
/** Other names of zones are ambiguous. Go prints one after the offset. */
const ZONE = String.raw`(?:z|utc|gmt|(?:utc|gmt)?(?<sign>[+-])(?<zone_hours>\d\d)(?::?(?<zone_minutes>\d\d))?(?: [a-z]{3,5})?)`;
const FORMS = [
  // RFC 3339 and ISO 8601: 2030-01-31 10:00:00+01:00, 20300131T090000Z
  String.raw`(?<year>\d{4})-?(?<month>\d\d)-?(?<day>\d\d)[t ]${CLOCK} ?${ZONE}`,
  // `date -R` and HTTP: Thu, 31 Jan 2030 10:00:00 +0100
  String.raw`${WEEKDAY}(?<day>\d\d?) (?<month>[a-z]{3}) (?<year>\d{4}) ${CLOCK} ${ZONE}`,
  // `date -u`: Thu Jan 31 09:00:00 UTC 2030
  String.raw`${WEEKDAY}(?<month>[a-z]{3}) (?<day>\d\d?) ${CLOCK} ${ZONE} (?<year>\d{4})`,
  // Git: Thu Jan 31 10:00:00 2030 +0100
  String.raw`${WEEKDAY}(?<month>[a-z]{3}) (?<day>\d\d?) ${CLOCK} (?<year>\d{4}) ${ZONE}`,
].map((form) => new RegExp(`^${form}$`));

/** Returns milliseconds since 1970, or null unless the text is a time with its zone, or `@` and Unix seconds. */
export function parseInstant(typed: string): number | null {
  const text = typed.trim().toLowerCase().replace(/\s+/g, ' ');
  const fields = FORMS.map((form) => form.exec(text)?.groups).find(Boolean);
  const unix_ms = /^@\d+(?:\.\d+)?$/.test(text) ? Math.round(1_000 * Number(text.slice(1))) : Number.NaN;
  const at_ms = fields === undefined ? unix_ms : timeOf(fields);
  return at_ms < END_MS ? at_ms : null;
}

/** Returns NaN for a time that does not exist. */
function timeOf(fields: Readonly<Record<string, string | undefined>>): number {
  const { year, month = '', day = '', hour, minute = '00', second = '00', fraction = '' } = fields;
  const { sign = '+', zone_hours = '00', zone_minutes = '00' } = fields;
  const month_number = String(MONTHS.includes(month) ? MONTHS.indexOf(month) + 1 : month).padStart(2, '0');
  const date = `${year}-${month_number}-${day.padStart(2, '0')}`;
  // `Date.parse` would turn February 30 into a day of March.
  if (new Date(`${date}T00:00:00Z`).getUTCDate() !== Number(day)) return Number.NaN;
  const clock = `${hour}:${minute}:${second}.${fraction.padEnd(3, '0').slice(0, 3)}`;
  return Date.parse(`${date}T${clock}${sign}${zone_hours}:${zone_minutes}`);
}
