/** The defaults and the valid ranges of the settings of queues and groups. */
import { DELAY_MS_MAX } from '../limits.js';
import type { GroupEntry, Init, QueueEntry, QueueSettings, SettingsPatch } from '../messages.js';
import { checkArgument, checkInteger } from './errors.js';
import { LEASE_MS_MAX, PARTITIONS_MAX } from './limits.js';

/** The group that a queue gets unless its creator lists others. */
export const DEFAULT_GROUP = 'default';

/** The settings of a queue whose creator gave none. */
export const DEFAULT_SETTINGS: Readonly<QueueSettings> = {
  partitions: 1,
  lease_ms: 30_000,
  max_attempts: 5,
  backoff_min_ms: 1_000,
  backoff_max_ms: 300_000,
  rate_per_s: 0,
  dedup_window_ms: 300_000,
  history_ms: 24 * 3_600_000,
  max_bytes: 0,
  delay_ms: 0,
  retention_ms: 0,
  dead_letter_queue: '',
  tags: [],
  tenant_concurrency: 0,
  tenant_rate_per_s: 0,
  keep_results: false,
};

/**
 * The retries of a group that pushes, which replace the queue's. They last about three days, because the queue's would
 * make dead letters during every deployment of the receiver. Replicas apply them, so they must never change.
 */
const PUSH_RETRIES = { max_attempts: 100, backoff_min_ms: 1_000, backoff_max_ms: 3_600_000 };

/** The tag that holds a queue's SQS attributes. AWS reserves the prefix `aws:`, so no SQS client has such a tag. */
export const SQS_TAG = 'aws:sqs';

const TENANT_FIELDS = ['tenant_concurrency', 'tenant_rate_per_s'] as const;
const GROUP_FIELDS = [
  'lease_ms',
  'max_attempts',
  'backoff_min_ms',
  'backoff_max_ms',
  'rate_per_s',
  ...TENANT_FIELDS,
] as const;

/** The settings that need feature level 3, unless they have their default. */
export const JOBS_SETTINGS = [...TENANT_FIELDS, 'keep_results'] as const;

/** The settings that a group may override. */
export type GroupSettings = Pick<QueueSettings, (typeof GROUP_FIELDS)[number]>;

const NAME = /^[A-Za-z0-9_-][A-Za-z0-9._-]{0,79}$/;
const ATTEMPTS_MAX = 1_000_000;
const RATE_PER_S_MIN = 0.001;
const RATE_PER_S_MAX = 1_000_000_000;
const TENANT_CONCURRENCY_MAX = 1_000_000;
const TAGS_MAX = 50;
const TAGS_BYTES_MAX = 8 * 1024;

const RANGES = [
  ['lease_ms', 1, LEASE_MS_MAX],
  ['max_attempts', 0, ATTEMPTS_MAX],
  ['backoff_min_ms', 0, DELAY_MS_MAX],
  ['backoff_max_ms', 0, DELAY_MS_MAX],
  ['dedup_window_ms', 0, DELAY_MS_MAX],
  ['history_ms', 0, DELAY_MS_MAX],
  ['max_bytes', 0, Number.MAX_SAFE_INTEGER],
  ['delay_ms', 0, DELAY_MS_MAX],
  ['retention_ms', 0, DELAY_MS_MAX],
  ['tenant_concurrency', 0, TENANT_CONCURRENCY_MAX],
  ['partitions', 1, PARTITIONS_MAX],
] as const;

/** Whether a text is a valid name for a queue or a group. */
export function isValidName(name: string): boolean {
  return NAME.test(name);
}

/** Returns N for the reserved name `pub-N`, and null for any other name. */
export function pubIdOfName(name: string): number | null {
  return /^pub-\d+$/.test(name) ? Number(name.slice('pub-'.length)) : null;
}

/** Throws `invalid_argument` unless `name` is a valid name for a queue or a group. */
export function checkName(kind: 'queue' | 'group' | 'schedule', name: string, field?: string): void {
  const rule = 'must have 1 to 80 characters from A-Z, a-z, 0-9, ".", "_" and "-", and must not begin with a dot';
  checkArgument(isValidName(name), `the name of a ${kind} ${rule}`, field);
}

/** Throws `invalid_argument` if a name is not a setting, or if a value is outside the range of its setting. */
export function checkSettings(settings: Partial<QueueSettings>): void {
  checkFields(Object.keys(settings), Object.keys(DEFAULT_SETTINGS));
  for (const [field, min, max] of RANGES) {
    const value = settings[field];
    if (value !== undefined) checkInteger(field, value, min, max);
  }
  for (const field of ['rate_per_s', 'tenant_rate_per_s'] as const) {
    const { [field]: rate = 0 } = settings;
    checkArgument(
      rate === 0 || (rate >= RATE_PER_S_MIN && rate <= RATE_PER_S_MAX),
      `${field} must be 0 (unlimited) or from ${RATE_PER_S_MIN} to ${RATE_PER_S_MAX}, but is ${rate}`,
      field,
    );
  }
  const { dead_letter_queue = '', tags = [] } = settings;
  if (dead_letter_queue !== '') checkName('queue', dead_letter_queue, 'dead_letter_queue');
  const tag_bytes = tags.reduce((sum, { name, value }) => sum + Buffer.byteLength(name + value), 0);
  const names = new Set(tags.map(({ name }) => name));
  checkArgument(names.size === tags.length && !names.has(''), 'every tag needs a name of its own', 'tags');
  checkArgument(
    tags.length <= TAGS_MAX && tag_bytes <= TAGS_BYTES_MAX,
    `a queue may have at most ${TAGS_MAX} tags with ${TAGS_BYTES_MAX} bytes in all`,
    'tags',
  );
}

/** Like `checkSettings`, but accepts only the settings that a group may override. */
export function checkOverrides(overrides: Partial<QueueSettings>): void {
  checkFields(Object.keys(overrides), GROUP_FIELDS);
  checkSettings(overrides);
}

/**
 * Names a setting of a queue or of its groups that needs feature level 3, if there is one. An override counts with any
 * value, because a release without that level refuses its name.
 */
export function jobsSettingOf({ settings, groups }: QueueEntry): string | undefined {
  if (groups.some(({ push }) => push !== undefined)) return 'push delivery';
  const isOverridden = (field: string): boolean => groups.some(({ overrides }) => overrides?.fields.includes(field));
  return JOBS_SETTINGS.find((field) => Boolean(settings?.[field]) || isOverridden(field));
}

/** Converts a subset of the settings to its wire form. */
export function toPatch(settings: Partial<QueueSettings>): Init<SettingsPatch> {
  const fields = Object.entries(settings).flatMap(([field, value]) => (value === undefined ? [] : [field]));
  return { values: settings, fields };
}

/** Returns the settings that a patch lists. Throws `invalid_argument` if it lists an unknown one. */
export function fromPatch(patch: SettingsPatch | undefined): Partial<QueueSettings> {
  const { values = {}, fields = [] } = patch ?? {};
  checkFields(fields, Object.keys(DEFAULT_SETTINGS));
  return Object.fromEntries(Object.entries(values).filter(([field]) => fields.includes(field)));
}

/** The settings of a queue, with those that `group` overrides replaced. */
export function settingsOf(queue: QueueEntry, group?: GroupEntry): QueueSettings {
  return { ...DEFAULT_SETTINGS, ...queue.settings, ...(group?.push && PUSH_RETRIES), ...fromPatch(group?.overrides) };
}

function checkFields(fields: readonly string[], allowed: readonly string[]): void {
  const unknown = fields.find((field) => !allowed.includes(field));
  checkArgument(unknown === undefined, `"${unknown?.slice(0, 80)}" is not one of the settings ${allowed.join(', ')}`);
}
