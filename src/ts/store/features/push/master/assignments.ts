import type { ClaimPushesRequest, GatewayEndpoint, PushReport } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { groupKey, PUSH_ASSIGNMENT_MS } from '../../../../protocol/queues/push.js';

/** Maximum number of gateways that the master tracks. */
const GATEWAYS_MAX = 1_024;

interface Assignee {
  readonly endpoint: GatewayEndpoint;
  readonly until_ms: number;
  /** By group key. A group that the gateway has only just been given has no report. */
  readonly groups: Map<string, PushReport | undefined>;
}

/**
 * Decides which gateway serves each group that pushes. A gateway keeps a group as long as it renews the assignment. The
 * table is in the memory of the catalog's master, and a new master rebuilds it from the gateways' reports. Order and
 * delivery do not depend on it, because they rest on leases.
 */
export class PushAssignments {
  /** By gateway id. */
  readonly #assignees = new Map<string, Assignee>();
  /** The groups that began to push under this master, and that no gateway has served yet. */
  readonly #new_groups = new Set<string>();
  /** Until then, a gateway may have an assignment that an earlier master has granted. */
  #complete_ms = 0;
  #last_call_ms = Number.NEGATIVE_INFINITY;

  /** Lets a group that has just begun to push be assigned at once. */
  noteNewGroup(key: string, now_ms: number): void {
    this.#advance(now_ms);
    this.#new_groups.add(key);
  }

  /** Renews a gateway's assignments, and returns the groups in `keys` that it serves, with its reports on them. */
  renew(
    { gateway, reports, ports, is_leaving }: ClaimPushesRequest,
    address: string,
    keys: Iterable<string>,
    now_ms: number,
  ): ReadonlyMap<string, PushReport | undefined> {
    this.#advance(now_ms);
    const granted = this.#assignees.get(gateway)?.groups;
    this.#assignees.delete(gateway);
    const groups: Assignee['groups'] = new Map();
    if (is_leaving) return groups;
    if (this.#assignees.size >= GATEWAYS_MAX) throw new QueueError('overloaded', 'too many gateways claim groups');
    const others = [...this.#assignees.values()];
    const taken = new Set(others.flatMap((other) => [...other.groups.keys()]));
    const reported = new Map(reports.map((report) => [groupKey(report.queue_uid, report.group_id), report]));
    const free: string[] = [];
    for (const key of keys) {
      if (taken.has(key)) continue;
      if (reported.has(key) || granted?.has(key)) groups.set(key, reported.get(key));
      else if (now_ms >= this.#complete_ms || this.#new_groups.has(key)) free.push(key);
    }
    // A gateway takes free groups only up to an equal part, which leaves the rest for the others.
    const groups_max = Math.ceil((taken.size + groups.size + free.length) / (others.length + 1));
    for (const key of free.slice(0, Math.max(0, groups_max - groups.size))) {
      groups.set(key, undefined);
      this.#new_groups.delete(key);
    }
    this.#assignees.set(gateway, { endpoint: { address, ports }, until_ms: now_ms + PUSH_ASSIGNMENT_MS, groups });
    return groups;
  }

  /** The last report on a group, if a gateway serves it. */
  reportOn(key: string, now_ms: number): PushReport | undefined {
    const assignee = [...this.#assignees.values()].find(({ groups, until_ms }) => until_ms > now_ms && groups.has(key));
    return assignee?.groups.get(key);
  }

  /** The current reports that say that a receiver is down, by group key. */
  downReports(now_ms: number): Map<string, PushReport> {
    const down = new Map<string, PushReport>();
    for (const { groups, until_ms } of this.#assignees.values()) {
      for (const [key, report] of groups) if (until_ms > now_ms && report?.is_down) down.set(key, report);
    }
    return down;
  }

  /** Where the gateways listen that were running at the last `renew`. */
  endpoints(): GatewayEndpoint[] {
    return Array.from(this.#assignees.values(), ({ endpoint }) => endpoint);
  }

  #advance(now_ms: number): void {
    // Every gateway calls more often than this, so after such a gap another replica may have been the master.
    if (now_ms - this.#last_call_ms >= PUSH_ASSIGNMENT_MS) this.#complete_ms = now_ms + PUSH_ASSIGNMENT_MS;
    this.#last_call_ms = now_ms;
    if (now_ms >= this.#complete_ms) this.#new_groups.clear();
    for (const [gateway, { until_ms }] of this.#assignees) if (until_ms <= now_ms) this.#assignees.delete(gateway);
  }
}
