/**
 * The rules for changing the catalog. Each function returns the new entry, or the given one if nothing changes, and
 * throws QueueError if the change is not allowed. The caller assigns the id, version and times of a new entry.
 */
import { isDeepStrictEqual } from 'node:util';
import type { GroupEntry, QueueEntry, QueueSettings } from '../../../../protocol/messages.js';
import { unmetSettings } from '../../../../protocol/queues/declaration.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { GROUPS_MAX, PUB_PARTITIONS_MAX } from '../../../../protocol/queues/limits.js';
import { EntryState } from '../../../../protocol/queues/methods.js';
import {
  maxExpiriesOf,
  newQueueSettings,
  oldDefaultsOf,
  withNewDefaults,
} from '../../../../protocol/queues/new_defaults.js';
import {
  checkName,
  checkOverrides,
  checkSettings,
  checkUnprotected,
  DEFAULT_GROUP,
  DEFAULT_SETTINGS,
  fromPatch,
  pubIdOfName,
  SQS_TAG,
  settingsOf,
  toStoredKinds,
} from '../../../../protocol/queues/settings.js';
import type { Catalog } from '../state/state.js';
import { blankEntry, type Directory } from './directory.js';
import { placePartitions, type StoreWeight } from './placement.js';

/** Maximum number of entries in the catalog. */
export const QUEUES_MAX = 10_000;
/** Maximum number of partitions of all queues together. */
export const TOTAL_PARTITIONS_MAX = 20_000;

/** The arguments of a new queue. */
export interface NewQueue {
  readonly name: string;
  readonly settings: Partial<QueueSettings>;
  /** Null if the caller gave no groups. */
  readonly groups: readonly string[] | null;
}

/** Creates a queue. If it exists with the given settings and groups, returns its entry. */
export function createQueue(directory: Directory, stores: readonly StoreWeight[], queue: NewQueue): QueueEntry {
  const { name, groups } = queue;
  checkName('queue', name);
  checkSettings(queue.settings);
  const given = overrideStableKeys(directory, queue.settings, true);
  const existing = directory.find(name);
  if (existing !== undefined) {
    checkMatch(directory.describe(existing), { ...queue, settings: given });
    return existing;
  }
  checkArgument(pubIdOfName(name) === null, 'names of the form pub-N are reserved: choose another name', 'queue');
  const settings = directory.hasFeature('new_queue_defaults')
    ? newQueueSettings(given)
    : { ...DEFAULT_SETTINGS, ...given };
  checkDeadLetterQueue(directory, name, settings.dead_letter_queue);
  checkCapacity(directory.catalog, 1, settings.partitions);
  const partitions = placePartitions(directory.catalog, stores, settings.partitions);
  let entry: QueueEntry = { ...blankEntry(name), state: EntryState.CREATING, settings, partitions };
  for (const group of new Set(groups ?? [DEFAULT_GROUP]))
    entry = withNewGroup(entry, { ...NEW_GROUP, name: group }, 'groups');
  return entry;
}

/** Changes some settings of a named queue. */
export function updateQueue(directory: Directory, entry: QueueEntry, changes: Partial<QueueSettings>): QueueEntry {
  checkNamed(entry);
  const before = settingsOf(entry);
  const { tags = before.tags } = changes;
  // New tags replace the old ones, but deduplication depends on the SQS attributes.
  const kept = tags.some(({ name }) => name === SQS_TAG) ? [] : before.tags.filter(({ name }) => name === SQS_TAG);
  const settings = {
    ...before,
    ...overrideStableKeys(directory, changes, before.stable_keys),
    tags: [...tags, ...kept],
  };
  checkSettings(settings);
  // A reply that is passed back repeats both settings, and chooses no attempts.
  const repeats_retries = settings.max_attempts === before.max_attempts && changes.backoff_max_ms !== undefined;
  if (changes.max_attempts !== undefined && !repeats_retries && directory.hasFeature('new_queue_defaults'))
    settings.max_expiries = maxExpiriesOf(changes);
  settings.adopted_defaults = before.adopted_defaults.filter(
    (name) => Reflect.get(settings, name) === Reflect.get(before, name),
  );
  checkArgument(
    settings.partitions === before.partitions,
    'the number of partitions is fixed when a queue is created',
    'partitions',
  );
  checkArgument(
    settings.stable_keys || !before.stable_keys,
    'stable_keys cannot be turned off, because work that is sent again would get other keys',
    'stable_keys',
  );
  if (isDeepStrictEqual(settings, before)) return entry;
  checkDeadLetterQueue(directory, entry.name, settings.dead_letter_queue);
  return updated(entry, { settings });
}

/** Replaces the old defaults of a queue, or of a pub's lease groups, with those of a new queue. */
export function adoptDefaults(entry: QueueEntry): QueueEntry {
  return oldDefaultsOf(entry).length === 0 ? entry : updated(entry, { settings: withNewDefaults(entry) });
}

/** Starts the deletion of a named queue. */
export function deleteQueue({ catalog }: Directory, entry: QueueEntry): QueueEntry {
  checkNamed(entry);
  checkUnprotected(entry, 'delete it');
  const source = deadLetterSourceOf(catalog, entry);
  if (source !== undefined) {
    const problem = `queue "${entry.name}" is the dead_letter_queue of "${source.name}"`;
    throw new QueueError('queue_in_use', `${problem}: change that setting first`);
  }
  return { ...entry, state: EntryState.DELETING };
}

/** Makes the partitions of a queue refuse new work, or take it again. */
export function withSeal(entry: QueueEntry, is_sealed: boolean): QueueEntry {
  return updated(entry, { is_sealed });
}

/** Creates a group, or changes an existing one, which keeps the overrides that are neither in `group` nor `removed`. */
export function putGroup(
  directory: Directory,
  entry: QueueEntry,
  group: GroupEntry,
  removed: readonly string[] = [],
): QueueEntry {
  const { name, starts_at_latest } = group;
  checkLeaseGroupName(entry, name);
  const existing = entry.groups.find((each) => each.name === name);
  const present = fromPatch(existing?.overrides);
  const kept = Object.entries(present).filter(([setting]) => !removed.includes(setting));
  const merged = { ...Object.fromEntries(kept), ...fromPatch(group.overrides) };
  checkOverrides(merged);
  // The request's patch may hold further values, which nothing has checked.
  const overrides = { values: { ...DEFAULT_SETTINGS, ...merged }, fields: Object.keys(merged) };
  if (existing !== undefined)
    return isDeepStrictEqual(present, merged) ? entry : withGroup(entry, { ...existing, overrides });
  const queue = entry.queue_uid === 0 ? newEntryOfPub(directory, entry) : entry;
  return withNewGroup(queue, { ...NEW_GROUP, name, starts_at_latest, overrides });
}

/** A pub gets its entry with its first lease group. */
function newEntryOfPub(directory: Directory, pub: QueueEntry): QueueEntry {
  checkPubCapacity(directory.catalog, 1, pub.partitions.length, pub.partitions.length);
  return directory.hasFeature('new_queue_defaults') ? { ...pub, settings: newQueueSettings({}) } : pub;
}

/** Pauses a group. */
export function pauseGroup(entry: QueueEntry, group: GroupEntry): QueueEntry {
  return group.paused ? entry : withGroup(entry, { ...group, paused: true });
}

/** Resumes a group, and makes its partitions end their holds. The catalog cannot know whether they have any. */
export function resumeGroup(entry: QueueEntry, group: GroupEntry): QueueEntry {
  return withGroup(entry, { ...group, paused: false, resume_count: group.resume_count + 1 });
}

/** Replaces the filter of a group. Without any kinds, the group gets all messages. */
export function setKinds({ catalog }: Directory, entry: QueueEntry, { name, kinds: given }: GroupEntry): QueueEntry {
  const group = findGroup(entry, name, 0);
  const kinds = toStoredKinds(given);
  if (isDeepStrictEqual(kinds, group.kinds)) return entry;
  if (kinds.length > 0) {
    checkArgument(entry.pub_id === 0, 'the items of a pub have no kinds', 'kinds');
    const source = deadLetterSourceOf(catalog, entry);
    const problem = `queue "${entry.name}" is the dead_letter_queue of "${source?.name}"`;
    checkArgument(
      source === undefined,
      `${problem}, and a group with kinds would lose the other dead letters`,
      'kinds',
    );
  }
  return withGroup(entry, { ...group, kinds });
}

/** Adds to the filter of a group in `entry`. A group that got all messages in the entry `before` still does. */
export function addKinds(
  directory: Directory,
  before: QueueEntry,
  entry: QueueEntry,
  name: string,
  added: readonly string[],
): QueueEntry {
  if (before.groups.some((each) => each.name === name && each.kinds.length === 0)) return entry;
  const group = findGroup(entry, name, 0);
  return setKinds(directory, entry, { ...group, kinds: [...group.kinds, ...added] });
}

/** Deletes a group. A pub loses its entry with its last lease group, so that its items are no longer copied. */
export function deleteGroup(entry: QueueEntry, group: GroupEntry): QueueEntry {
  checkUnprotected(entry, `delete its group "${group.name}"`);
  const groups = entry.groups.filter((each) => each !== group);
  if (entry.pub_id !== 0 && groups.length === 0) return { ...entry, groups, state: EntryState.DELETING };
  return updated(entry, { groups });
}

/** Adds to the entry of a pub the queues that the files have gained. Lost queues stay, as they may hold messages. */
export function followFiles(directory: Directory, entry: QueueEntry): QueueEntry {
  const known = new Set(entry.partitions.map(({ store_id, queue_id }) => `${store_id}:${queue_id}`));
  const listed = directory.pubOf(entry)?.partitions ?? [];
  const added = listed.filter(({ store_id, queue_id }) => !known.has(`${store_id}:${queue_id}`));
  if (added.length === 0) return entry;
  checkPubCapacity(directory.catalog, 0, added.length, known.size + added.length);
  // The new queues may already hold items, which no group has seen.
  const groups = entry.groups.map((group) => ({ ...group, starts_at_latest: false }));
  return updated(entry, { groups, partitions: [...entry.partitions, ...added] });
}

/** Returns a lease group of a queue. If `group_id` is not 0, the group must have that id. */
export function findGroup(entry: QueueEntry, name: string, group_id: number): GroupEntry {
  checkLeaseGroupName(entry, name);
  const group = entry.groups.find((each) => each.name === name && (group_id === 0 || each.group_id === group_id));
  if (group === undefined) throw new QueueError('group_not_found', `queue "${entry.name}" has no group "${name}"`);
  return group;
}

const NEW_GROUP: GroupEntry = {
  group_id: 0,
  name: '',
  starts_at_latest: false,
  paused: false,
  overrides: undefined,
  uses_cursors: false,
  push: undefined,
  kinds: [],
  resume_count: 0,
};

function updated(entry: QueueEntry, changes: Partial<QueueEntry>): QueueEntry {
  return { ...entry, ...changes, state: entry.state === EntryState.CREATING ? entry.state : EntryState.UPDATING };
}

/** Replaces a group of a queue with a new version of it. */
export function withGroup(entry: QueueEntry, group: GroupEntry): QueueEntry {
  return updated(entry, { groups: entry.groups.map((each) => (each.group_id === group.group_id ? group : each)) });
}

function withNewGroup(entry: QueueEntry, group: GroupEntry, field?: string): QueueEntry {
  checkName('group', group.name);
  if (entry.groups.length === GROUPS_MAX) {
    throw new QueueError('too_many_groups', `a queue may have at most ${GROUPS_MAX} groups: delete one`, false, field);
  }
  const group_id = entry.last_group_id + 1;
  return updated(entry, { last_group_id: group_id, groups: [...entry.groups, { ...group, group_id }] });
}

/** Once every queue has stable keys, a given value has no effect, so that a declaration from before the raise still works. */
function overrideStableKeys(
  directory: Directory,
  given: Partial<QueueSettings>,
  stable_keys: boolean,
): Partial<QueueSettings> {
  return directory.hasFeature('stable_keys_everywhere') ? { ...given, stable_keys } : given;
}

function checkNamed({ pub_id, name }: QueueEntry): void {
  if (pub_id !== 0) throw new QueueError('defined_in_files', `"${name}" is a pub: change it in the topic's file`);
}

function checkLeaseGroupName({ pub_id }: QueueEntry, name: string): void {
  checkName('group', name);
  if (pub_id === 0 || !/^group-\d+$/.test(name)) return;
  throw new QueueError('defined_in_files', "on a pub, the names group-N belong to the groups in the topic's file");
}

function checkMatch(entry: QueueEntry, { settings, groups }: NewQueue): void {
  const [setting] = unmetSettings(entry, settings);
  const group = groups?.find((name) => !entry.groups.some((each) => each.name === name));
  if (setting === undefined && group === undefined) return;
  const difference = setting === undefined ? 'without one of the given groups' : `with a different ${setting}`;
  throw new QueueError(
    'queue_exists',
    `queue "${entry.name}" exists ${difference}: update it, or use another name`,
    false,
    setting ?? 'groups',
  );
}

function checkDeadLetterQueue(directory: Directory, source: string, name: string): void {
  if (name === '') return;
  checkArgument(name !== source, 'a queue cannot be its own dead_letter_queue', 'dead_letter_queue');
  const target = directory.show(name);
  checkArgument(
    target?.pub_id === 0,
    `the dead_letter_queue "${name}" must be an existing queue that was created through the API`,
    'dead_letter_queue',
  );
  checkArgument(
    target.groups.every(({ kinds }) => kinds.length === 0),
    `a group of the dead_letter_queue "${name}" has kinds, and would lose the other dead letters`,
    'dead_letter_queue',
  );
  // In a cycle, a message that always fails would never come to rest.
  checkArgument(
    !leadsTo(directory, name, source),
    `the dead letters of "${name}" already move to "${source}", which would be a cycle`,
    'dead_letter_queue',
  );
}

/** Whether the chain of dead-letter queues that starts at the queue `first` includes the queue `name`. */
export function leadsTo(directory: Directory, first: string, name: string): boolean {
  const passed = new Set<string>();
  for (let next = first; next !== '' && !passed.has(next); next = deadLetterQueueOf(directory, next)) passed.add(next);
  return passed.has(name);
}

/** A queue whose dead letters move to this one. */
function deadLetterSourceOf(catalog: Catalog, { name }: QueueEntry): QueueEntry | undefined {
  return catalog
    .entries()
    .find(({ state, settings }) => state !== EntryState.DELETING && settings?.dead_letter_queue === name);
}

function deadLetterQueueOf(directory: Directory, name: string): string {
  return directory.find(name)?.settings?.dead_letter_queue ?? '';
}

function checkCapacity(catalog: Catalog, queues: number, partitions: number): void {
  if (catalog.count + queues > QUEUES_MAX) {
    throw new QueueError('too_many_queues', `a cluster may have at most ${QUEUES_MAX} queues: delete some`);
  }
  if (catalog.partition_count + partitions > TOTAL_PARTITIONS_MAX) {
    const limit = `all queues together may have at most ${TOTAL_PARTITIONS_MAX} partitions`;
    throw new QueueError('too_many_partitions', `${limit}: delete some queues`);
  }
}

function checkPubCapacity(catalog: Catalog, queues: number, added: number, total: number): void {
  checkArgument(total > 0, 'no store serves this pub');
  checkCapacity(catalog, queues, added);
  if (total <= PUB_PARTITIONS_MAX) return;
  throw new QueueError('too_many_partitions', `a pub with lease groups may have at most ${PUB_PARTITIONS_MAX} queues`);
}
