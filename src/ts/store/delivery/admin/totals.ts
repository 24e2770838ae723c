/** The GetTotals method: the counts of all partitions that a replica leads. */

import type { Init, PartitionTotals, TargetRequest, TotalsResponse } from '../../../protocol/messages.js';
import { CATALOG_GROUP } from '../../cluster/catalog/state/feature.js';
import { waitingSendsOf } from '../../features/forwarding/state/waiting_sends.js';
import type { PubView } from '../../host/config/queue_view.js';
import { type QueueContext, targetOf } from '../../host/context.js';
import type { Times } from '../../queue/command.js';
import type { Partition } from '../../queue/partition.js';
import type { Availability } from '../subscriptions/availability.js';
import { cursorStats, grouplessStats, groupStats, holdStats } from './stats.js';

/** Answers GetTotals. Every gateway asks every few seconds, so it only names the idle partitions that the caller knows. */
export class Totals {
  readonly #context: QueueContext;
  readonly #availability: Availability;
  /** The number of replies so far. */
  #revision = 0;
  /** The partitions whose counts only a command can change, each with the first reply that had those counts. */
  readonly #idle_since = new WeakMap<Partition, number>();

  constructor(context: QueueContext, availability: Availability) {
    this.#context = context;
    this.#availability = availability;
  }

  /** Notes that a command has changed a partition. */
  changed(partition: Partition): void {
    this.#idle_since.delete(partition);
  }

  /** Reads the counts of the Paxos groups that this replica leads, or a page of them. It scans no messages. */
  read({ is_paged, after_queue_uid, known_revision }: TargetRequest): Init<TotalsResponse> {
    const context = this.#context;
    const { process_id, limits, options } = context;
    const { pubs, store_id } = options.view();
    const known = known_revision?.process_id === process_id ? known_revision.number : 0;
    this.#revision += 1;
    const led = new Map<number, { partitions: Init<PartitionTotals>[]; unchanged: number[] }>();
    const rest: Partition[] = [];
    for (let paxos_group = 0; paxos_group < options.log.groups; paxos_group += 1) {
      if (!context.leads(paxos_group)) continue;
      led.set(paxos_group, { partitions: [], unchanged: [] });
      for (const each of context.state(paxos_group).values())
        if (each.queue.queue_uid > after_queue_uid) rest.push(each);
    }
    rest.sort((one, other) => one.queue.queue_uid - other.queue.queue_uid);
    let count = 0;
    let last_queue_uid = 0;
    for (const partition of rest) {
      const { queue_uid } = partition.queue;
      if (last_queue_uid !== 0 && queue_uid !== last_queue_uid) break;
      const reply = led.get(context.paxosGroupOf(partition));
      if ((this.#idle_since.get(partition) ?? Number.POSITIVE_INFINITY) <= known) {
        reply?.unchanged.push(partition.queue_id);
        continue;
      }
      reply?.partitions.push(this.#report(partition, pubs));
      count += 1 + partition.groups.size;
      if (is_paged && count >= limits.totals_per_page_max) last_queue_uid = queue_uid;
    }
    for (const pub of after_queue_uid === 0 ? pubs : []) {
      for (const [index, address] of pub.partitions.filter((each) => each.store_id === store_id).entries()) {
        led
          .get(context.paxosGroupOf(address))
          ?.partitions.push(cursorTotals(context, pub, address.queue_id, index === 0));
      }
    }
    return {
      paxos_groups: options.log.groups,
      last_queue_uid,
      led: Array.from(led, ([paxos_group, reply]) => ({
        paxos_group,
        wall_ms: context.now(paxos_group).wall_ms,
        ...reply,
      })),
      revision: { process_id, number: this.#revision },
    };
  }

  #report(partition: Partition, pubs: readonly PubView[]): Init<PartitionTotals> {
    const context = this.#context;
    const { name, pub_id } = partition.queue;
    const pub = pubs.find((each) => each.pub_id === pub_id);
    const now = context.now(context.paxosGroupOf(partition));
    const totals = leaseTotals(context, this.#availability, partition, pub ? nameOf(context, pub) : name, now);
    // Without a command, the files can rename a pub, a wait for memory can end, and one for a rate can begin or end.
    const has_rate = [...partition.groups.values()].some(({ settings }) => settings.rate_per_s > 0);
    const is_idle =
      pub_id === 0 &&
      totals.groups?.every(({ deliverable, stats }) => (deliverable && !has_rate) || stats?.deliverable === 0);
    if (is_idle && !this.#idle_since.has(partition)) this.#idle_since.set(partition, this.#revision);
    return totals;
  }
}

function leaseTotals(
  context: QueueContext,
  availability: Availability,
  partition: Partition,
  queue: string,
  now: Times,
): Init<PartitionTotals> {
  const { wall_ms } = now;
  const { queue_uid, pub_id } = partition.queue;
  const groups = partition.lane_groups.map((group) => {
    const { group_id, name, paused } = group.entry;
    const workers = context.workers.count({ queue_uid, queue_id: partition.queue_id, group_id });
    const stats = { workers, ...groupStats(partition, group, wall_ms), ...holdStats(group, now) };
    const deliverable = stats.ready > 0 && availability.available(targetOf(partition, group_id)) > 0;
    return { name, paused, deliverable, stats };
  });
  const has_moved = Boolean(context.state(context.paxosGroupOf(partition)).placements.find(targetOf(partition))?.epoch);
  const waiting_sends = waitingSendsOf(partition);
  return {
    queue,
    queue_uid,
    queue_id: partition.queue_id,
    has_moved,
    wall_ms,
    pub_id,
    sent: pub_id === 0 ? partition.sent : 0,
    groups,
    groupless: pub_id === 0 && partition.groups.size === 0 ? grouplessStats(partition, wall_ms) : undefined,
    oldest_waiting_send_ms: waiting_sends.count === 0 ? 0 : waiting_sends.oldest_ms,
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
