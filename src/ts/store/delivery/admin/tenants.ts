/** The RPC methods by which an operator sees the tenants of a group, and purges one tenant or key. */

import type {
  ChangeRecord,
  ListTenantsRequest,
  ListTenantsResponse,
  PurgeMatchingRequest,
  PurgeMatchingResponse,
  QueueTarget,
  TenantCounts,
} from '../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX, checkKey, PRIORITY_MAX } from '../../../protocol/queues/limits.js';
import { pickFromRecords } from '../../../protocol/queues/many_headers.js';
import { compareTenants } from '../../../protocol/queues/methods.js';
import { checkMayEndAll } from '../../../protocol/queues/settings.js';
import { purgeIdOf } from '../../features/replays/master/replay.js';
import { admitForGroup, notesOf } from '../../host/changes/change_admission.js';
import type { QueueContext } from '../../host/context.js';
import type { RecordReader } from '../../host/record_reader.js';
import { Heap } from '../../queue/collections/heap.js';
import { laneOf, scopedKeyHash, tenantHash } from '../../queue/lanes/lane.js';
import type { LaneGroup } from '../../queue/lanes/lane_group.js';
import type { Tenant } from '../../queue/lanes/tenant.js';
import type { Partition } from '../../queue/partition.js';
import type { MessageRef } from '../../queue/tables/message_ref.js';
import { heldUntilMs } from './stats.js';

/** Handles a ListTenants request. The state has only the hashes of tenants, so each name comes from a message. */
export async function listTenants(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  { after, limit, only_held }: ListTenantsRequest,
): Promise<ListTenantsResponse> {
  checkInteger('limit', limit, 1, BATCH_MESSAGES_MAX);
  const group = context.partition(target).laneGroup(target.group_id);
  const now = context.now(context.paxosGroupOf(target));
  const found = largestTenants(group, { after, limit: limit + 1, only_held });
  const page = found.slice(0, limit).map(({ hash, ready, in_flight, backoff }) => ({
    hash,
    ready,
    in_flight,
    delayed: backoff,
    held_until_ms: heldUntilMs(group, hash, now),
  }));
  const tenants: TenantCounts[] = [];
  for (let start = 0; start < page.length; start += context.limits.tenant_reads_max) {
    const partition = context.partition(target);
    const named = page.slice(start, start + context.limits.tenant_reads_max).flatMap((counts) => {
      const ref = anyMessageOf(partition, counts.hash);
      return ref === undefined ? [] : [{ counts, ref }];
    });
    const refs = named.map(({ ref }) => ref);
    const names = await pickFromRecords(await reader.read(target.queue_id, refs), ({ tenant }) => tenant);
    for (const [at, { counts }] of named.entries()) tenants.push({ name: names[at] ?? '', ...counts });
  }
  return { tenants, has_more: found.length > limit };
}

/** Handles one step of a PurgeMatching request. The first step fixes the range, and a repeated step gets its first reply. */
export async function purgeMatching(
  context: QueueContext,
  target: QueueTarget,
  { tenant, key, from, before, all, force, change }: PurgeMatchingRequest,
): Promise<PurgeMatchingResponse> {
  checkKey('tenant', tenant);
  checkKey('key', key);
  checkArgument(tenant !== '' || key !== '' || (all && before !== 0), 'the request needs a tenant or a key');
  checkInteger('before', before, 0);
  // The search for delayed messages that have moved continues beyond `before`.
  checkInteger('from', from, 0, before === 0 ? 0 : Number.MAX_SAFE_INTEGER);
  const partition = context.partition(target);
  if (before === 0) return { count: 0, left_out: 0, from: 1, before: await fixRange(context, target, change) };
  const { earlier, record } = admitForGroup(context, target, change, `purge matching from ${from}`);
  if (earlier !== undefined)
    return { count: notesOf(earlier).count ?? earlier.count, left_out: earlier.left_out, from: earlier.before, before };
  if (all) checkMayEndAll(partition.queue, 'purge it');
  const { nonce } = partition.queue;
  const command = { tenant_hash: tenantHash(tenant, nonce), key_hash: scopedKeyHash(key, tenant, nonce), from, before };
  const { count, left_out, next } = await context.apply(target, 'purge_matching', {
    change: record,
    all,
    is_forced: force,
    purge_id: purgeIdOf(context, target, change),
    ...command,
  });
  return { count, left_out, from: next, before };
}

/** A command that selects no dead letter changes nothing but the records. */
function storeRecord(context: QueueContext, target: QueueTarget, change: ChangeRecord): Promise<unknown> {
  return context.apply(target, 'dead_letters', { change });
}

/** Resolves to the position at which a purge ends. A repeated purge gets that of its first attempt. */
async function fixRange(
  context: QueueContext,
  target: QueueTarget,
  change: PurgeMatchingRequest['change'],
): Promise<number> {
  const { earlier, record } = admitForGroup(context, target, change, 'purge matching');
  if (earlier !== undefined) return earlier.before;
  const before = context.partition(target).end_position;
  if (record === undefined) return before;
  await storeRecord(context, target, { ...record, before });
  // A concurrent attempt may have stored its own record first.
  return admitForGroup(context, target, change, 'purge matching').earlier?.before ?? before;
}

/** The `limit` largest tenants after `after`. It uses a heap, because sorting 100,000 would hold up the other queues. */
function largestTenants(
  { scheduler }: LaneGroup,
  { after, limit, only_held }: Pick<ListTenantsRequest, 'after' | 'limit' | 'only_held'>,
): Readonly<Tenant>[] {
  const worst_first = new Heap<Readonly<Tenant>>({
    isBefore: (one, other) => compareTenants(one, other) > 0,
    moved: () => undefined,
  });
  for (const tenant of scheduler.tenants()) {
    if (tenant.hash === 0 || tenant.is_idle || (after !== undefined && compareTenants(tenant, after) <= 0)) continue;
    if (only_held && !scheduler.holds.has(tenant.hash)) continue;
    worst_first.add(tenant);
    if (worst_first.size > limit) worst_first.removeAt(0);
  }
  const tenants: Readonly<Tenant>[] = [];
  for (; worst_first.first !== undefined; worst_first.removeAt(0)) tenants.push(worst_first.first);
  return tenants.reverse();
}

function anyMessageOf({ shared, messages }: Partition, hash: number): MessageRef | undefined {
  for (let priority = 0; priority <= PRIORITY_MAX; priority += 1) {
    const position = shared?.lanes.newest(laneOf(hash, priority));
    if (position !== undefined) return messages.get(position);
  }
  return undefined;
}
