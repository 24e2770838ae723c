/**
 * The rules on priorities and tenants. They concern messages that no client has seen, so they read a replica's state
 * after each command. They recompute what is eligible, and do not trust the scheduler's own lists.
 */

import { workflowsOf } from '../../../src/ts/store/features/workflows/state/slot.js';
import type { LeaseReply } from '../../../src/ts/store/queue/grant.js';
import { priorityOf, tenantOf } from '../../../src/ts/store/queue/lanes/lane.js';
import type { LaneGroup } from '../../../src/ts/store/queue/lanes/lane_group.js';
import { leasesToYield } from '../../../src/ts/store/queue/lanes/yielding.js';
import { TENANT_BURST_MS } from '../../../src/ts/store/queue/limits.js';
import type { Partition } from '../../../src/ts/store/queue/partition.js';
import { type Delivery, DeliveryState } from '../../../src/ts/store/queue/tables/delivery.js';
import type { MessageRef } from '../../../src/ts/store/queue/tables/message_ref.js';
import { type OpenMessage, openMessages } from '../../store/named/replicated/leases/lane_model.js';
import type { History } from './history.js';

/** What one replica has shown of a group. */
interface Watched {
  last_lease: number;
  /** For each tenant that waits with nothing in flight, the tenants that have been served since it began to. */
  passed_by: Map<number, Set<number>>;
}

/** A lease, by the clock of its Paxos group. */
interface Paced {
  readonly clock_ms: number;
  readonly rate_per_s: number;
}

/** Checks the leases that each command has granted. */
export class LaneRules {
  readonly #history: History;
  readonly #watched = new WeakMap<LaneGroup, Watched>();
  /** The reply of each group's last lease command. */
  readonly #replies = new WeakMap<LaneGroup, LeaseReply>();
  /** By partition, group and tenant, and then by lease number. All replicas add to it, so it spans failovers. */
  readonly #leases = new Map<string, Map<number, Paced>>();

  constructor(history: History) {
    this.#history = history;
  }

  /** Call this after each command of a partition. */
  applied(partition: Partition, clock_ms: number): void {
    for (const group of partition.shared?.groups ?? []) {
      const deliveries = [...group.unsettled.values()];
      const watched = this.#watched.get(group);
      const last_lease = Math.max(watched?.last_lease ?? 0, ...deliveries.map(({ lease }) => lease));
      this.#watched.set(group, { last_lease, passed_by: watched?.passed_by ?? new Map() });
      if (watched === undefined) {
        this.#watchReplies(group);
        continue;
      }
      const granted = deliveries.filter(({ lease }) => lease > watched.last_lease);
      if (granted.length === 0) continue;
      const name = `${partition.queue.name}/${group.entry.name}`;
      for (const { lease, lane } of granted) {
        const key = `${name} ${partition.queue.queue_uid} ${partition.queue_id} ${group.entry.group_id} ${tenantOf(lane)}`;
        const leases = this.#leases.get(key) ?? new Map<number, Paced>();
        const rate_per_s = tenantOf(lane) === 0 ? 0 : group.settings.tenant_rate_per_s;
        this.#leases.set(key, leases.set(lease, { clock_ms, rate_per_s }));
      }
      this.#checkSelection(name, group, granted, watched.passed_by, clock_ms);
    }
  }

  /** Checks that no run of a tenant's leases is faster than its rate and its burst allow. */
  finish(): void {
    for (const [key, leases] of this.#leases) {
      let earliest_ms = Number.NEGATIVE_INFINITY;
      let earlier_rate = 0;
      for (const [lease, { clock_ms, rate_per_s }] of [...leases].sort(([one], [other]) => one - other)) {
        if (rate_per_s !== earlier_rate || rate_per_s === 0) earliest_ms = Number.NEGATIVE_INFINITY;
        if (clock_ms < earliest_ms - TENANT_BURST_MS)
          this.#history.violate('tenant rate exceeded', `lease ${lease} of ${key}`);
        earliest_ms = Math.max(earliest_ms, clock_ms) + 1_000 / rate_per_s;
        earlier_rate = rate_per_s;
      }
    }
  }

  #watchReplies(group: LaneGroup): void {
    const fill = group.fill.bind(group);
    group.fill = (reply, now, has_space) => {
      this.#replies.set(group, reply);
      fill(reply, now, has_space);
    };
  }

  #checkSelection(
    name: string,
    group: LaneGroup,
    granted: readonly Delivery[],
    passed_by: Watched['passed_by'],
    clock_ms: number,
  ): void {
    const { world } = this.#history;
    const { tenant_concurrency } = group.settings;
    const open = openMessages(group);
    const inFlight = (tenant: number): number =>
      open.filter(({ ref, state }) => state === DeliveryState.IN_FLIGHT && tenantOf(ref.lane) === tenant).length;
    const limitOf = (tenant: number): number => (tenant !== 0 && tenant_concurrency) || Number.POSITIVE_INFINITY;
    const isThrottled = (lane: number): boolean => {
      const tenant = group.scheduler.tenantOf(lane);
      return tenant !== undefined && group.scheduler.allowedAt(tenant) > clock_ms;
    };
    const competes = ({ ref: { lane }, is_eligible }: OpenMessage): boolean => {
      if (is_eligible && isThrottled(lane)) world.sometimes('a tenant waits for its rate');
      else if (is_eligible && inFlight(tenantOf(lane)) >= limitOf(tenantOf(lane)))
        world.sometimes('a tenant waits at its concurrency');
      else return is_eligible;
      return false;
    };
    const competing = open
      .filter((each) => competes(each) && !group.scheduler.isYielding(each.ref.position))
      .map(({ ref }) => ref);
    // A message that has been postponed repeatedly goes out of turn. The simulator of filters has its rule.
    const isInTurn = ({ postponements }: Delivery): boolean => leasesToYield(postponements) === 0;
    // A worker that holds suspects must not get a last attempt, whatever its priority.
    const suitsWorker = (ref: MessageRef): boolean =>
      !this.#replies.get(group)?.skips(ref, group.unsettled.get(ref.id));
    const left = startsOnlyChildren(group, granted) ? [] : competing.filter(suitsWorker);
    for (const delivery of granted) {
      const { id, lane } = delivery;
      if (inFlight(tenantOf(lane)) > limitOf(tenantOf(lane)))
        this.#history.violate('tenant concurrency exceeded', `message ${id} of ${name}`);
      const higher = left.find((ref) => priorityOf(ref.lane) > priorityOf(lane));
      if (higher !== undefined && isInTurn(delivery))
        this.#history.violate('priority passed over', `message ${id} of ${name} went before ${higher.id}`);
      if (left.some((ref) => ref.position < id && priorityOf(ref.lane) < priorityOf(lane)))
        world.sometimes('a higher priority overtakes');
    }
    // With `per_key`, the later messages of a key share the turn of its first.
    this.#checkTurns(
      name,
      granted.filter((each) => each.previous === null && isInTurn(each)).map(({ ref }) => ref),
      left.filter(({ lane }) => inFlight(tenantOf(lane)) === 0),
      passed_by,
    );
  }

  /** While a tenant waits with nothing in flight, no other tenant gets a second turn at the same priority. */
  #checkTurns(
    name: string,
    granted: readonly MessageRef[],
    waiting: readonly MessageRef[],
    passed_by: Watched['passed_by'],
  ): void {
    const tenants = new Set(waiting.map(({ lane }) => tenantOf(lane)));
    for (const tenant of passed_by.keys()) if (!tenants.has(tenant)) passed_by.delete(tenant);
    for (const tenant of tenants) {
      const earlier = passed_by.get(tenant) ?? new Set<number>();
      const rivals = granted.filter(({ lane }) =>
        waiting.some((ref) => tenantOf(ref.lane) === tenant && priorityOf(ref.lane) === priorityOf(lane)),
      );
      const again = rivals.find(({ lane }) => earlier.has(tenantOf(lane)));
      if (again !== undefined)
        this.#history.violate('tenant starved', `message ${again.id} of ${name} took a second turn`);
      passed_by.set(tenant, new Set([...earlier, ...rivals.map(({ lane }) => tenantOf(lane))]));
    }
  }
}

/**
 * Whether all leases are first attempts of workflow children. A master that is short of memory grants these regardless
 * of priority and tenant, so that their parents can finish. This function does not check the master's memory.
 */
function startsOnlyChildren(group: LaneGroup, granted: readonly Delivery[]): boolean {
  const workflows = workflowsOf(group);
  if (!workflows?.spawned.targets.size) return false;
  return granted.every(({ id, attempts }) => attempts === 1 && workflows.children.unfinished.get(id) !== undefined);
}
