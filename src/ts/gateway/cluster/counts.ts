/** Turns the masters' replies to GetTotals into the counts and the traffic of each queue. */
import { LONG_TASKS } from '../../common/throttling/turn_budget.js';
import type { GroupStats, GroupTotals, PartitionTotals } from '../../protocol/messages.js';

/** A group is unattended once messages have waited this long without a worker taking or holding any. */
export const UNATTENDED_MS = 15_000;

const SUMMED = ['ready', 'in_flight', 'delayed', 'dead', 'blocked_keys'] as const;

/** The messages in each state and the blocked keys, summed over groups. */
export type StateCounts = Record<(typeof SUMMED)[number] | 'oldest_ready_age_ms', number>;

/** The messages that were sent and acknowledged in some period, and the attempts that failed. */
export interface Traffic {
  sent: number;
  acknowledged: number;
  failed: number;
}

/** The current counts of a queue. */
export interface QueueCounts extends StateCounts {
  readonly paused_groups: string[];
  readonly held_groups: string[];
  held_tenants: number;
  readonly groups_with_held_tenants: { name: string; held_tenants: number }[];
  readonly unattended_groups: string[];
  needs_group: boolean;
  oldest_waiting_send_age_ms: number;
}

/** A group, summed over its partitions. `progress` grows whenever a worker takes or acknowledges a message. */
interface GroupCounts extends StateCounts {
  paused: boolean;
  is_held: boolean;
  held_tenants: number;
  deliverable: boolean;
  progress: number;
  /** The master of one of its partitions has not reported since the previous summary. */
  is_outdated: boolean;
}

/** A count of a partition that only grows. */
interface Counter {
  readonly id: string;
  readonly field: keyof Traffic;
  readonly value: number;
}

interface Report {
  readonly store_id: number;
  readonly partitions: readonly PartitionTotals[];
}

/** The counts that all empty queues share. */
const EMPTY = emptyQueue();

/**
 * Keeps the latest report of each Paxos group. Traffic is the growth of each partition's own counters, so a missing
 * master or a deleted queue does not distort it. Pubs can share partitions, which count once in the totals. The
 * methods that return a promise let the event loop run, and must not overlap.
 */
export class Counts {
  /** By store id and Paxos group. */
  readonly #reports = new Map<string, Report>();
  /** The keys of the reports that have arrived since the previous summary. */
  readonly #fresh = new Set<string>();
  #traffic = { total: noTraffic(), queues: new Map<string, Traffic>() };
  /** By queue and group name: the groups whose messages wait for a worker. */
  #waiting = new Map<string, { readonly progress: number; readonly since_ms: number }>();

  /** Replaces the report of a Paxos group. It skips the objects that the previous report had too. */
  async update(store_id: number, paxos_group: number, partitions: readonly PartitionTotals[]): Promise<void> {
    const key = `${store_id} ${paxos_group}`;
    const earlier = this.#reports.get(key)?.partitions;
    const replaced = new Set(earlier);
    const changed = partitions.filter((each) => !replaced.delete(each));
    if (earlier !== undefined) await this.#addTraffic(replaced, changed);
    this.#reports.set(key, { store_id, partitions });
    this.#fresh.add(key);
  }

  /** Forgets the stores that are no longer configured. */
  keepStores(store_ids: readonly number[]): void {
    for (const [key, { store_id }] of this.#reports) if (!store_ids.includes(store_id)) this.#reports.delete(key);
  }

  /** Returns the traffic since the previous call. Idle queues are missing. */
  takeTraffic(): { readonly total: Traffic; readonly queues: ReadonlyMap<string, Traffic> } {
    const traffic = this.#traffic;
    this.#traffic = { total: noTraffic(), queues: new Map() };
    return traffic;
  }

  /** Adds up the reports. Call it once after each round of updates. */
  async summarize(now_ms: number): Promise<{ total: StateCounts; queues: Map<string, QueueCounts> }> {
    const { queues, used } = this.#listQueues();
    const { total, by_queue } = await this.#sumGroups(used);
    this.#fresh.clear();
    const waited = this.#waiting;
    this.#waiting = new Map();
    for (const [queue, groups] of by_queue) {
      if (!LONG_TASKS.hasTimeLeft()) await LONG_TASKS.laterTurn();
      const counts = emptyQueue();
      queues.set(queue, counts);
      for (const [name, group] of groups) {
        const { paused, deliverable, in_flight, progress, is_outdated } = group;
        addCounts(counts, group);
        if (paused) counts.paused_groups.push(name);
        if (group.is_held) counts.held_groups.push(name);
        counts.held_tenants += group.held_tenants;
        if (group.held_tenants > 0) counts.groups_with_held_tenants.push({ name, held_tenants: group.held_tenants });
        const key = `${queue} ${name}`;
        // Outdated counts hide what the workers do, so the wait starts again.
        if (is_outdated) this.#waiting.set(key, { progress, since_ms: now_ms });
        if (is_outdated || !deliverable || in_flight > 0) continue;
        const earlier = waited.get(key);
        const first_ms = progress === 0 ? now_ms - group.oldest_ready_age_ms : now_ms;
        const since_ms = earlier?.progress === progress ? earlier.since_ms : first_ms;
        this.#waiting.set(key, { progress, since_ms });
        if (now_ms - since_ms >= UNATTENDED_MS) counts.unattended_groups.push(name);
      }
    }
    this.#addOwnCounts(total, queues);
    return { total, queues };
  }

  /** Adds what belongs to no group: the messages of a queue without groups, and the waiting sends. */
  #addOwnCounts(total: StateCounts, queues: Map<string, QueueCounts>): void {
    for (const { partitions } of this.#reports.values()) {
      for (const { queue, groupless, oldest_waiting_send_ms: oldest_ms, wall_ms } of partitions) {
        const needs_group = groupless !== undefined && groupless.ready + groupless.delayed > 0;
        if (!needs_group && oldest_ms === 0) continue;
        const counts = { ...(queues.get(queue) ?? EMPTY) };
        queues.set(queue, counts);
        if (needs_group) for (const sum of [counts, total]) addCounts(sum, groupless);
        counts.needs_group ||= needs_group;
        const age_ms = oldest_ms === 0 ? 0 : wall_ms - oldest_ms;
        counts.oldest_waiting_send_age_ms = Math.max(counts.oldest_waiting_send_age_ms, age_ms);
      }
    }
  }

  async #addTraffic(replaced: Iterable<PartitionTotals>, changed: readonly PartitionTotals[]): Promise<void> {
    const before = new Map<string, number>();
    for (const partition of replaced) {
      if (!LONG_TASKS.hasTimeLeft()) await LONG_TASKS.laterTurn();
      for (const { id, value } of countersOf(partition)) before.set(id, value);
    }
    const counted = new Set<string>();
    for (const partition of changed) {
      if (!LONG_TASKS.hasTimeLeft()) await LONG_TASKS.laterTurn();
      const { total, queues } = this.#traffic;
      const counters = countersOf(partition);
      // The counts that a partition brings from another store are no new traffic.
      if (partition.has_moved && !counters.some(({ id }) => before.has(id))) continue;
      for (const { id, field, value } of counters) {
        const growth = value - (before.get(id) ?? 0);
        if (growth <= 0) continue;
        entryOf(queues, partition.queue, noTraffic)[field] += growth;
        if (!counted.has(id)) total[field] += growth;
        counted.add(id);
      }
    }
  }

  /** Lists all queues as empty, and returns the names of those that may not be. */
  #listQueues(): { queues: Map<string, QueueCounts>; used: Set<string> } {
    const [queues, used] = [new Map<string, QueueCounts>(), new Set<string>()];
    for (const [key, { partitions }] of this.#reports) {
      const is_fresh = this.#fresh.has(key);
      for (const { queue, groups } of partitions) {
        queues.set(queue, EMPTY);
        if (!is_fresh || !groups.every(isEmpty)) used.add(queue);
      }
    }
    return { queues, used };
  }

  async #sumGroups(
    used: ReadonlySet<string>,
  ): Promise<{ total: StateCounts; by_queue: Map<string, Map<string, GroupCounts>> }> {
    const total = noCounts();
    const by_queue = new Map<string, Map<string, GroupCounts>>();
    for (const [key, { partitions }] of this.#reports) {
      const counted = new Set<string>();
      for (const { queue, queue_uid, queue_id, groups } of partitions) {
        if (!used.has(queue)) continue;
        if (!LONG_TASKS.hasTimeLeft()) await LONG_TASKS.laterTurn();
        const sums = entryOf(by_queue, queue, () => new Map<string, GroupCounts>());
        for (const { name, paused, deliverable, stats } of groups) {
          if (stats === undefined) continue;
          const sum = entryOf(sums, name, () => ({
            paused,
            is_held: false,
            held_tenants: 0,
            deliverable,
            progress: 0,
            is_outdated: false,
            ...noCounts(),
          }));
          addCounts(sum, stats);
          sum.is_held ||= stats.held_until_ms > 0;
          sum.held_tenants += stats.held_tenants;
          sum.deliverable ||= deliverable;
          sum.is_outdated ||= !this.#fresh.has(key);
          sum.progress += stats.received + stats.acknowledged;
          const id = `${queue_uid} ${queue_id} ${stats.group_id}`;
          // Pubs that share a partition share its backlog, but each has its own dead letters.
          if (counted.has(id)) total.dead += stats.dead;
          else addCounts(total, stats);
          counted.add(id);
        }
      }
    }
    return { total, by_queue };
  }
}

/** Counts that are all 0. */
export function noCounts(): StateCounts {
  return { ready: 0, in_flight: 0, delayed: 0, dead: 0, blocked_keys: 0, oldest_ready_age_ms: 0 };
}

/** The counts of a queue that has no messages, and whose groups are neither paused nor on hold. */
export function emptyQueue(): QueueCounts {
  return {
    paused_groups: [],
    held_groups: [],
    held_tenants: 0,
    groups_with_held_tenants: [],
    unattended_groups: [],
    needs_group: false,
    oldest_waiting_send_age_ms: 0,
    ...noCounts(),
  };
}

/** Adds `part` to `sum`. */
export function addCounts(sum: StateCounts, part: Pick<GroupStats, keyof StateCounts>): void {
  for (const field of SUMMED) sum[field] += part[field];
  sum.oldest_ready_age_ms = Math.max(sum.oldest_ready_age_ms, part.oldest_ready_age_ms);
}

function isEmpty({ paused, stats }: GroupTotals): boolean {
  return !paused && !stats?.held_until_ms && !stats?.held_tenants && SUMMED.every((field) => !stats?.[field]);
}

function countersOf({ queue_uid, queue_id, sent, groups }: PartitionTotals): Counter[] {
  const id = `${queue_uid} ${queue_id}`;
  const counters: Counter[] = [{ id, field: 'sent', value: sent }];
  for (const { stats } of groups) {
    counters.push({ id: `${id} ${stats?.group_id}`, field: 'acknowledged', value: stats?.acknowledged ?? 0 });
    counters.push({ id: `${id} ${stats?.group_id} failed`, field: 'failed', value: stats?.failed ?? 0 });
  }
  return counters;
}

function noTraffic(): Traffic {
  return { sent: 0, acknowledged: 0, failed: 0 };
}

function entryOf<Value>(map: Map<string, Value>, key: string, create: () => Value): Value {
  const value = map.get(key) ?? create();
  map.set(key, value);
  return value;
}
