/** The settings of queues and groups: their flags, their fields in the HTTP API, and how they are printed. */

import { type Command, InvalidArgumentError, Option } from 'commander';
import { formatDuration } from '../../common/duration.js';
import { formatBytes } from '../table.js';
import type { Cell } from './output.js';
import { integerParser, parseBytes, parseDurationOption } from './values.js';

/** Commander cannot hold null as an option's value, so a setting that is turned off holds this word. */
const NONE = 'none';

/** A flag that sets one field. */
export interface Setting {
  readonly field: string;
  readonly flags: string;
  /** The server's default for a new queue, as a user would type it. Only the help uses it. */
  readonly default: string;
  readonly description: string;
  readonly parse: (text: string) => unknown;
  readonly format?: (value: number) => string;
}

const DURATION = { parse: parseDurationOption, format: formatDuration };

/** The settings that a group may override. */
export const GROUP_SETTINGS: readonly Setting[] = [
  {
    field: 'lease_ms',
    flags: '--lease <duration>',
    default: '30s',
    description: 'How long a worker may hold a message.',
    ...DURATION,
  },
  {
    field: 'max_attempts',
    flags: '--max-attempts <count>',
    default: '5',
    description: 'The failed deliveries after which a message becomes a dead letter; 0 means unlimited.',
    parse: integerParser(0),
  },
  {
    field: 'backoff_min_ms',
    flags: '--backoff-min <duration>',
    default: '1s',
    description: 'The first wait for a retry.',
    ...DURATION,
  },
  {
    field: 'backoff_max_ms',
    flags: '--backoff-max <duration>',
    default: '5m',
    description: 'The longest wait for a retry.',
    ...DURATION,
  },
  {
    field: 'rate_per_s',
    flags: '--rate <number>',
    default: NONE,
    description: 'The most deliveries per second to a group, or `none`.',
    parse: orNone(parseRate),
  },
  {
    field: 'tenant_concurrency',
    flags: '--tenant-concurrency <count>',
    default: NONE,
    description: 'The most messages of one tenant that a group has in flight, or `none`.',
    parse: orNone(integerParser(0)),
  },
  {
    field: 'tenant_rate_per_s',
    flags: '--tenant-rate <number>',
    default: NONE,
    description: "The most deliveries per second of one tenant's messages to a group, or `none`.",
    parse: orNone(parseRate),
  },
];

/** The settings of a queue that can change after its creation, except its tags. */
export const QUEUE_SETTINGS: readonly Setting[] = [
  ...GROUP_SETTINGS,
  {
    field: 'delay_ms',
    flags: '--delay <duration>',
    default: '0s',
    description: 'The delay of a message that sets none.',
    ...DURATION,
  },
  {
    field: 'dedup_window_ms',
    flags: '--dedup-window <duration>',
    default: '5m',
    description: 'How long the queue remembers a deduplication id.',
    ...DURATION,
  },
  {
    field: 'history_ms',
    flags: '--history <duration>',
    default: '1d',
    description: 'How long acknowledged messages stay for a replay.',
    ...DURATION,
  },
  {
    field: 'retention_ms',
    flags: '--retention <duration>',
    default: NONE,
    description: 'The age at which unconsumed messages expire, or `none`.',
    parse: orNone(parseDurationOption),
    format: formatDuration,
  },
  {
    field: 'max_bytes',
    flags: '--max-bytes <size>',
    default: NONE,
    description: 'The size at which the queue refuses sends, such as 500MiB, or `none`.',
    parse: orNone(parseBytes),
    format: formatBytes,
  },
  {
    field: 'dead_letter_queue',
    flags: '--dead-letter-queue <queue>',
    default: NONE,
    description: 'Move dead letters to this queue, or `none` to keep them in their group.',
    parse: String,
  },
  {
    field: 'keep_results',
    flags: '--keep-results <true|false>',
    default: 'false',
    description: "Store a handler's return value as the result of its message.",
    parse: parseBoolean,
  },
];

/** Adds the flags of the settings to a command. */
export function addSettings(command: Command, settings: readonly Setting[]): Command {
  for (const { flags, description, parse } of settings) command.option(flags, description, parse);
  return command;
}

/** Adds the defaults to the descriptions. Commander's own defaults would be sent, and conflict with an existing queue. */
export function withDefaults(settings: readonly Setting[]): Setting[] {
  return settings.map((setting) => ({
    ...setting,
    description: `${setting.description} (default: ${setting.default})`,
  }));
}

/** Returns the request fields for the flags that were given. */
export function givenSettings(command: Command, settings: readonly Setting[]): Record<string, unknown> {
  const entries = settings.flatMap(({ field, flags }) => {
    const value: unknown = command.getOptionValue(new Option(flags).attributeName());
    return value === undefined ? [] : [[field, value === NONE ? null : value]];
  });
  return Object.fromEntries(entries);
}

/** Returns the settings in a reply under the names of their flags. */
export function settingFields(
  reply: Readonly<Record<string, unknown>>,
  settings: readonly Setting[],
): [string, Cell][] {
  return settings.map(({ field, flags, format = String }) => {
    const value = reply[field] ?? NONE;
    return [new Option(flags).name(), typeof value === 'number' ? format(value) : String(value)];
  });
}

function orNone(parse: (text: string) => number): (text: string) => number | string {
  return (text) => (text === NONE ? NONE : parse(text));
}

function parseBoolean(text: string): boolean {
  if (text !== 'true' && text !== 'false') throw new InvalidArgumentError('Write true or false.');
  return text === 'true';
}

function parseRate(text: string): number {
  if (!/^\d+(?:\.\d+)?$/.test(text)) throw new InvalidArgumentError('Write a number such as 100 or 0.5, or none.');
  return Number(text);
}
