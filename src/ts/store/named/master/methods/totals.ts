/** The GetTotals method: the counts of all partitions that a replica leads. */

import type { Init, PartitionTotals, TargetRequest, TotalsResponse } from '../../../../protocol/messages.js';
import type { PubView } from '../../../config/queue_view.js';
import { type QueueContext, targetOf } from '../../context.js';
import { CATALOG_GROUP } from '../../replicated/catalog/feature.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { smallest } from '../smallest.js';
import { cursorStats, groupStats } from './stats.js';
import type { Watches } from './watches.js';

/** Reads the counts of the Paxos groups that this replica leads, or a page of them. It scans no messages. */
export function ledTotals(
  context: QueueContext,
  watches: Watches,
  { is_paged, after_queue_uid }: TargetRequest,
): Init<TotalsResponse> {
  const { log, view } = context.options;
  const { pubs, store_id } = view();
  const led = new Map<number, Init<PartitionTotals>[]>();
  for (let paxos_group = 0; paxos_group < log.groups; paxos_group += 1) {
    if (context.leads(paxos_group)) led.set(paxos_group, []);
  }
  const { accounts } = context.memory;
  accounts.update();
  const rest = led.size === 0 ? [] : [...accounts.queues.keys()].filter((queue_uid) => queue_uid > after_queue_uid);
  let [count, last_queue_uid] = [0, 0];
  for (const queue_uid of is_paged ? smallest(rest, context.limits.totals_per_page_max) : rest) {
    for (const partition of accounts.queues.get(queue_uid)?.partitions.keys() ?? []) {
      const paxos_group = context.paxosGroupOf(partition);
      const { name, pub_id } = partition.queue;
      const pub = pubs.find((each) => each.pub_id === pub_id);
      const queue = pub === undefined ? name : nameOf(context, pub);
      led.get(paxos_group)?.push(leaseTotals(context, watches, partition, queue, context.now(paxos_group).wall_ms));
      count += 1 + (led.has(paxos_group) ? partition.groups.size : 0);
    }
    if (!is_paged || count < context.limits.totals_per_page_max) continue;
    last_queue_uid = queue_uid;
    break;
  }
  for (const pub of after_queue_uid === 0 ? pubs : []) {
    for (const [index, address] of pub.partitions.filter((each) => each.store_id === store_id).entries()) {
      led.get(context.paxosGroupOf(address))?.push(cursorTotals(context, pub, address.queue_id, index === 0));
    }
  }
  return {
    paxos_groups: log.groups,
    last_queue_uid,
    led: Array.from(led, ([paxos_group, partitions]) => ({ paxos_group, partitions })),
  };
}

function leaseTotals(
  context: QueueContext,
  watches: Watches,
  partition: Partition,
  queue: string,
  wall_ms: number,
): Init<PartitionTotals> {
  const { queue_uid, pub_id } = partition.queue;
  const groups = Array.from(partition.groups.values(), (group) => {
    const { group_id, name, paused } = group.entry;
    const workers = context.workers.count({ queue_uid, queue_id: partition.queue_id, group_id });
    const stats = { workers, ...groupStats(partition, group, wall_ms) };
    const deliverable = stats.ready > 0 && watches.available(targetOf(partition, group_id)) > 0;
    return { name, paused, deliverable, stats };
  });
  const has_moved = Boolean(context.state(context.paxosGroupOf(partition)).placements.find(targetOf(partition))?.epoch);
  return {
    queue,
    queue_uid,
    queue_id: partition.queue_id,
    has_moved,
    pub_id,
    sent: pub_id === 0 ? partition.sent : 0,
    groups,
  };
}

function cursorTotals(
  context: QueueContext,
  pub: PubView,
  queue_id: number,
  with_dead: boolean,
): Init<PartitionTotals> {
  const { sent = 0, groups = [] } = cursorStats(context, queue_id, pub.consumer_group_ids, with_dead ? pub.pub_id : 0);
  const totals = groups.map(({ group_id, ready = 0, dead }) => {
    return {
      name: `group-${group_id}`,
      deliverable: ready > 0,
      stats: { group_id, ready, dead, acknowledged: sent - ready },
    };
  });
  return { queue: nameOf(context, pub), queue_id, pub_id: pub.pub_id, sent, groups: totals };
}

/** A named queue keeps its name if the files give it to a pub as well. */
function nameOf(context: QueueContext, { name, pub_id }: PubView): string {
  const { catalog } = context.options.machine.features(CATALOG_GROUP);
  return name === '' || catalog.get(name) !== undefined ? `pub-${pub_id}` : name;
}
