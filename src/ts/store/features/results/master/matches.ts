/** Finds the messages that one step of an action by filter takes. */
import type { EndMatchingRequest } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import { BATCH_BYTES_MAX, checkKey } from '../../../../protocol/queues/limits.js';
import { kindOfRecord } from '../../../../protocol/queues/record_kind.js';
import { firstRefs } from '../../../delivery/forwarding/backlog.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import { kindHash } from '../../../queue/digests.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { anyTenantFilter, messageFilter } from './message_filter.js';
import type { TextFilter } from './search/text_filter.js';

/** Hashing a key within another tenant takes as long as this many comparisons for each of its characters. */
const TENANT_COST = 0.25;

/** The filters of a listing that an action has too. An empty one selects all. */
export type Filters = Pick<EndMatchingRequest, 'kind' | 'tenant' | 'key' | 'contains' | 'in_any_tenant' | 'dry_run'>;

/** What a step reads records with. */
export interface Readers {
  readonly reader: RecordReader;
  readonly texts: TextFilter;
}

/** Where a step searches, and how much it may find. */
export interface MatchSearch {
  /** Each list is in ascending order of position. They may overlap. */
  readonly lists: readonly Iterable<MessageRef>[];
  readonly before: number;
  readonly count_max: number;
  /** A further condition, which is asked only for the messages that may pass the filters. */
  readonly accepts?: (ref: MessageRef) => boolean;
  /** A costly condition makes each message count as this many comparisons. */
  readonly cost?: number;
}

/** Messages in ascending order of position, and the position up to which that result is complete. */
export type Matches = [refs: MessageRef[], next: number];

/** Throws QueueError unless each filter could be the field of a message. */
export function checkFilters(filters: Filters): void {
  for (const field of ['kind', 'tenant', 'key', 'contains'] as const) checkKey(field, filters[field]);
  const { in_any_tenant, dry_run, key, tenant } = filters;
  const may_span_tenants = dry_run && key !== '' && tenant === '';
  checkArgument(!in_any_tenant || may_span_tenants, 'in_any_tenant belongs to a dry run with a key and no tenant');
}

/**
 * Finds the first messages of some lists that pass the filters. Without `contains`, it compares hashes, and reads only the
 * records of the messages that were stored below feature level 7, because those lack the hash of their kind.
 */
export async function findMatches(
  context: QueueContext,
  { reader, texts }: Readers,
  partition: Partition,
  filters: Filters,
  search: MatchSearch,
): Promise<Matches> {
  const { kind, key, in_any_tenant } = filters;
  if (in_any_tenant && !searchesTenants(context, partition)) return [[], search.before];
  const kind_hash = kindHash(kind, partition.queue.nonce);
  const hasKey = in_any_tenant ? anyTenantFilter(key) : messageFilter(partition, filters);
  const needsRecord = (ref: MessageRef): boolean => kind !== '' && !ref.kind_hash && ref.id < partition.first_hashed_id;
  const mayMatch = (ref: MessageRef): boolean =>
    (kind === '' || ref.kind_hash === kind_hash || needsRecord(ref)) && hasKey(ref) && (search.accepts?.(ref) ?? true);
  const cost = (search.cost ?? 1) + (in_any_tenant ? key.length * TENANT_COST : 0);
  const compared_max = Math.ceil(context.limits.compared_messages_max / cost);
  const count_max = filters.contains === '' ? search.count_max : compared_max;
  const [candidates, end] = firstOfLists({ ...search, count_max }, mayMatch, compared_max);
  if (filters.contains !== '' && candidates.length > 0) {
    const [matches, examined] = await texts.select(partition.queue_id, candidates, filters, search.count_max);
    return [matches, candidates[examined]?.position ?? end];
  }
  const unknown = candidates.filter(needsRecord);
  if (unknown.length === 0) return [candidates, end];
  const read = firstRefs(unknown, unknown.length, BATCH_BYTES_MAX);
  const records = await reader.read(partition.queue_id, read);
  const others = new Set(records.flatMap((record, at) => (kindOfRecord(record) === kind ? [] : read[at])));
  const next = unknown[read.length]?.position ?? end;
  return [candidates.filter((ref) => ref.position < next && !others.has(ref)), next];
}

/** The lists of the messages from a position on that some groups have yet to finish, apart from the delayed ones. */
export function openLists(partition: Partition, groups: readonly LeaseGroup[], from: number): Iterable<MessageRef>[] {
  const { messages } = partition;
  // Without a group, the messages wait for the first one.
  if (groups.length === 0) return [messages.from(Math.max(from, partition.history_end))];
  function* unexamined({ filter }: LeaseGroup): Generator<MessageRef> {
    for (const position of filter?.unexamined.from(from) ?? []) {
      const ref = messages.get(position);
      if (ref !== undefined) yield ref;
    }
  }
  return groups.flatMap((group) => [
    ...group.backlogFrom(from),
    unsettledRefs(partition, group, from),
    unexamined(group),
  ]);
}

/** The unsettled messages of a group from a position on. Unlike the group's own references, these have their kinds. */
export function* unsettledRefs({ messages }: Partition, group: LeaseGroup, from: number): Generator<MessageRef> {
  for (const { position, ref } of group.unsettledFrom(from)) yield messages.get(position) ?? ref;
}

/** Whether a search in all tenants could find a message. Most partitions have no tenants, and need no search. */
function searchesTenants(context: QueueContext, partition: Partition): boolean {
  const dead = Array.from(partition.groups.values(), (group) => group.dead);
  const has_lanes = [partition.messages, partition.delayed.table, ...dead].some(({ lane_count }) => lane_count > 0);
  return has_lanes && context.hasFeature(context.paxosGroupOf(partition), 'keys_in_any_tenant');
}

function firstOfLists(
  { lists, before, count_max }: MatchSearch,
  matches: (ref: MessageRef) => boolean,
  compared_max: number,
): Matches {
  const found = new Map<number, MessageRef>();
  // The result is complete only up to the lowest position at which the search of a list has stopped.
  let end = before;
  for (const list of lists) {
    let compared_left = Math.ceil(compared_max / lists.length);
    let count_left = count_max;
    for (const ref of list) {
      if (compared_left === 0 || count_left === 0) end = Math.min(end, ref.position);
      if (ref.position >= end) break;
      compared_left -= 1;
      if (!found.has(ref.position) && !matches(ref)) continue;
      found.set(ref.position, ref);
      count_left -= 1;
    }
  }
  const sorted = [...found.values()]
    .filter(({ position }) => position < end)
    .sort((one, other) => one.position - other.position);
  return [sorted.slice(0, count_max), sorted[count_max]?.position ?? end];
}
