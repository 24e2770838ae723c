/** The stored form of the settings of queues and groups, and its checks. */

import { FILTER_BYTES_MAX, FILTER_KINDS_MAX, KEY_BYTES_MAX } from '../../common/queue_api/api_limits.js';
import {
  bySetting,
  type GroupSettingName,
  OVERRIDABLE_SETTINGS,
  PUSH_RETRIES,
  SETTINGS,
  type SettingName,
} from '../../common/queue_api/queue_settings.js';
import type { GroupEntry, Init, QueueEntry, QueueSettings, SettingsPatch } from '../messages.js';
import { checkArgument, QueueError } from './errors.js';
import { StrictOrder } from './strict_order.js';

/** The group that a queue gets unless its creator lists others. */
export const DEFAULT_GROUP = 'default';

/** The stored defaults, which replicas apply. new_defaults.ts has those of a new queue. */
export const DEFAULT_SETTINGS: Readonly<QueueSettings> = {
  ...bySetting<Pick<QueueSettings, SettingName>>(SETTINGS, (setting) => setting.default),
  max_expiries: 0,
  adopted_defaults: [],
  has_new_defaults: false,
};

/** The tag that holds a queue's SQS attributes. AWS reserves the prefix `aws:`, so no SQS client has such a tag. */
export const SQS_TAG = 'aws:sqs';
/** The longest delay of a message in SQS. */
export const DELAY_S_MAX = 900;

/** Whether SQS treats the queue with this name as a FIFO queue. */
export function isFifo(name: string): boolean {
  return name.endsWith('.fifo');
}

/** The settings that a group may override. */
export type GroupSettings = Pick<QueueSettings, GroupSettingName>;

const NAME = /^[A-Za-z0-9_-][A-Za-z0-9._-]{0,79}$/;
const FIELDS = SETTINGS.map(({ name }) => name);
const GROUP_FIELDS = OVERRIDABLE_SETTINGS.map(({ name }) => name);
const TAGS_MAX = 50;
const TAGS_BYTES_MAX = 8 * 1024;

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
  const unlisted = Object.keys(settings).filter((field) => !Object.hasOwn(DEFAULT_SETTINGS, field));
  checkFields(unlisted, FIELDS);
  for (const { name, kind, range } of SETTINGS) {
    const value = settings[name];
    if (value === undefined) continue;
    if (kind === 'queue' && value !== '') checkName('queue', String(value), name);
    if (kind === 'order') {
      const is_known = Object.values(StrictOrder).some((each) => each === value);
      checkArgument(is_known, `${name} must be true, false or null`, name);
    }
    if (range === undefined) continue;
    const [min, max] = range;
    const rule = `${name} must be ${kind === 'rate' ? '0 (unlimited) or' : 'an integer'} from ${min} to ${max}`;
    const is_in_range = typeof value === 'number' && value >= min && value <= max;
    const is_valid = kind === 'rate' ? is_in_range || value === 0 : is_in_range && Number.isInteger(value);
    checkArgument(is_valid, `${rule}, but is ${value}`, name);
  }
  const { tags = [] } = settings;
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
  const rule = 'a group can override strict_order only with true or false: for the default, let it follow its queue';
  checkArgument(overrides.strict_order !== StrictOrder.UNLESS_REFUSED, rule, 'strict_order');
}

/** Returns the kinds of a group's filter as they are stored: sorted, and each once. Throws `invalid_argument`. */
export function toStoredKinds(kinds: readonly string[]): string[] {
  const unique = [...new Set(kinds)].sort();
  const sizes = unique.map((kind) => Buffer.byteLength(kind));
  checkArgument(
    sizes.every((size) => size >= 1 && size <= KEY_BYTES_MAX) && unique.every((kind) => kind.isWellFormed()),
    `each of the kinds must have 1 to ${KEY_BYTES_MAX} bytes of UTF-8`,
    'kinds',
  );
  checkArgument(
    unique.length <= FILTER_KINDS_MAX && sizes.reduce((sum, size) => sum + size, 0) <= FILTER_BYTES_MAX,
    `a group may have at most ${FILTER_KINDS_MAX} kinds with ${FILTER_BYTES_MAX} bytes in all`,
    'kinds',
  );
  return unique;
}

/** Checks the `add_kinds` of a change that may also have `kinds`, and returns their stored form. Throws QueueError. */
export function toAddedKinds(added: readonly string[] | undefined, kinds: unknown): string[] {
  if (added === undefined) return [];
  checkArgument(added.length > 0, 'add_kinds must not be empty', 'add_kinds');
  checkArgument(kinds === undefined, 'add_kinds must not be set with kinds', 'add_kinds');
  return toStoredKinds(added);
}

/** Throws `invalid_argument` if the `concurrency` of a queue or of a group would leave a partition without a share. */
export function checkConcurrency(queue: QueueEntry): void {
  for (const group of [undefined, ...queue.groups]) {
    const { concurrency, partitions } = settingsOf(queue, group);
    if (concurrency === 0) continue;
    checkArgument(queue.pub_id === 0, 'concurrency does not apply to a pub', 'concurrency');
    const rule = `concurrency must be 0 or at least ${partitions}, because each partition gets a share of it`;
    checkArgument(concurrency >= partitions, rule, 'concurrency');
  }
}

/** Throws `invalid_argument` if a queue or a group has `strict_order: true` and a setting that would break the order. */
export function checkStrictOrder(queue: QueueEntry): void {
  for (const group of [undefined, ...queue.groups]) {
    const settings = settingsOf(queue, group);
    const other = (['dead_letter_queue', 'retention_ms'] as const).find((name) => settings[name]);
    if (settings.strict_order !== StrictOrder.ALWAYS || other === undefined) continue;
    const subject = group === undefined ? 'strict_order' : `the strict_order of group "${group.name}"`;
    const rule = `${subject} excludes ${other}, which would let a later message pass: change one of them`;
    checkArgument(false, rule, 'strict_order');
  }
}

/** Throws `queue_protected` if a queue has the setting `protected`. `action` completes "so you cannot". */
export function checkUnprotected(
  { name, settings }: QueueEntry,
  action: string,
  remedy = 'turn "protected" off first',
): void {
  if (settings?.protected !== true) return;
  throw new QueueError('queue_protected', `queue "${name}" is protected, so you cannot ${action}: ${remedy}`);
}

/** Like `checkUnprotected`, for a purge or an abort that has no filter. */
export function checkMayEndAll(queue: QueueEntry, action: string): void {
  const remedy = 'add a filter, such as a tenant or a key. If you do mean all messages, turn "protected" off first';
  checkUnprotected(queue, `${action} without a filter`, remedy);
}

/** Converts a subset of the settings to its wire form. */
export function toPatch(settings: Partial<QueueSettings>): Init<SettingsPatch> {
  const fields = Object.entries(settings).flatMap(([field, value]) => (value === undefined ? [] : [field]));
  return { values: settings, fields };
}

/** Returns the settings that a patch lists. Throws `invalid_argument` if it lists an unknown one. */
export function fromPatch(patch: SettingsPatch | undefined): Partial<QueueSettings> {
  const { values = {}, fields = [] } = patch ?? {};
  checkFields(fields, FIELDS);
  return Object.fromEntries(Object.entries(values).filter(([field]) => fields.includes(field)));
}

/** The settings of a queue, with those that `group` overrides replaced. */
export function settingsOf(queue: QueueEntry, group?: GroupEntry): QueueSettings {
  const own: Partial<QueueSettings> = { ...(group?.push && PUSH_RETRIES), ...fromPatch(group?.overrides) };
  if (own.max_attempts !== undefined) own.max_expiries = 0;
  return { ...DEFAULT_SETTINGS, ...queue.settings, ...own };
}

/** A queue as it is from feature level 9 on, whatever was stored for it. */
export function withStableKeys(queue: QueueEntry): QueueEntry {
  return queue.settings?.stable_keys ? queue : { ...queue, settings: { ...settingsOf(queue), stable_keys: true } };
}

function checkFields(fields: readonly string[], allowed: readonly string[]): void {
  const unknown = fields.find((field) => !allowed.includes(field));
  checkArgument(unknown === undefined, `"${unknown?.slice(0, 80)}" is not one of the settings ${allowed.join(', ')}`);
}
