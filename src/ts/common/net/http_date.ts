/** The oldest form of a date in HTTP, such as "Sun Nov  6 08:49:37 1994". It is in GMT without saying so. */
const ASCTIME = /^[a-z]{3} [a-z]{3} +\d\d? \d\d:\d\d:\d\d \d{4}$/i;

/** Converts any of the three forms of a date in RFC 9110, 5.6.7 to milliseconds since 1970. Other text gives NaN. */
export function parseHttpDate(text: string): number {
  if (ASCTIME.test(text)) return Date.parse(`${text} GMT`);
  // `Date.parse` would take a text without a zone, even "-5", for a local time, and "-3600" for a year.
  return /:\d\d(?:\.\d+)? ?(?:GMT|UTC|Z|(?:GMT)?[+-]\d\d:?\d\d)$/.test(text) ? Date.parse(text) : Number.NaN;
}
