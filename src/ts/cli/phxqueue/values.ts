/** Parses the values of options, and formats them the same way. Commander turns a parser's error into a usage error. */

import { type Command, InvalidArgumentError } from 'commander';
import { asChoice } from '../../common/options/option_values.js';
import { KEY_BYTES_MAX } from '../../common/queue_api/api_limits.js';
import { parseSize } from '../../common/text/size.js';
import { parseDuration, TIME_UNITS } from '../../common/time/duration.js';
import { parseInstant } from './times.js';

export { integerParser } from '../../common/options/integer_parsers.js';

/** Parses `500ms`, `30s`, `1.5h`, `1h30m` or `7d` into milliseconds. Only 0 needs no unit. */
export function parseDurationOption(text: string): number {
  const duration_ms = parseDuration(text);
  if (duration_ms === null) throw new InvalidArgumentError('Write a duration such as 500ms, 30s, 10m, 2h or 7d.');
  return duration_ms;
}

/** Parses `4096`, `64KiB`, `10GB`, `2Gi` or `2G` into bytes. */
export function parseBytes(text: string): number {
  const bytes = parseSize(text);
  if (bytes === null) throw new InvalidArgumentError('Write a size such as 4096, 64KiB, 500MB or 10GiB.');
  return bytes;
}

/** Parses a time, and returns it in RFC 3339. It requires the time zone, because the server may be in another one. */
export function parseTime(text: string): string {
  const at_ms = parseInstant(text);
  if (at_ms !== null) return new Date(at_ms).toISOString();
  throw new InvalidArgumentError(
    'Write a time with its zone, such as 2030-01-31T09:00:00Z or "2030-01-31 10:00+01:00".',
  );
}

/** Checks the text of a search, which has the limit of a key. An empty one usually comes from an unset variable. */
export function parseSearchText(text: string): string {
  if (text !== '' && Buffer.byteLength(text) <= KEY_BYTES_MAX) return text;
  throw new InvalidArgumentError(`Write a text of 1 to ${KEY_BYTES_MAX} bytes.`);
}

/** Makes the flags of a command and its subcommands take their choices in any letter case. */
export function ignoreCaseOfChoices(command: Command): void {
  for (const option of command.options) {
    const { argChoices: choices, parseArg: parse } = option;
    if (choices === undefined || parse === undefined) continue;
    option.argParser((text, earlier) => parse(String(asChoice(text, choices)), earlier));
  }
  command.commands.forEach(ignoreCaseOfChoices);
}

/** Collects the values of an option that may be repeated. */
export function collect(text: string, earlier: readonly string[] = []): string[] {
  return [...earlier, text];
}

/** Collects the `NAME=VALUE` pairs of an option that may be repeated. */
export function collectPairs(text: string, earlier: Readonly<Record<string, string>> = {}): Record<string, string> {
  const split = text.indexOf('=');
  if (split < 1) throw new InvalidArgumentError('Write NAME=VALUE.');
  const [name, value] = [text.slice(0, split), text.slice(split + 1)];
  if (Object.hasOwn(earlier, name) && earlier[name] !== value)
    throw new InvalidArgumentError(`"${name}" is given twice with different values. Leave out one of them.`);
  return { ...earlier, [name]: value };
}

/** Formats a measured time roughly, in the largest unit that it reaches: "1.5m", "26d". */
export function formatAge(age_ms: number): string {
  const [unit, unit_ms] = TIME_UNITS.find(([, each]) => age_ms >= each) ?? ['ms', 1];
  const value = age_ms / unit_ms;
  return `${Number(value.toFixed(value < 10 ? 1 : 0))}${unit}`;
}
