import { ignoreFailure } from '../../../errors.js';
import { SettleAction } from '../../../protocol/queues/methods.js';
import type { CommandTarget, QueueContext } from '../../host/context.js';
import type { LeaseGrant } from '../../queue/grant.js';
import { DeliveryState } from '../../queue/tables/delivery.js';

/** A shorter lease needs no confirmation, because it could expire before a live worker's confirmation arrives. */
const CONFIRMED_LEASE_MS_MIN = 500;

type GroupTarget = Required<CommandTarget>;

/** The unconfirmed leases of one Paxos group. */
class Leases {
  /** By "partition group", and then by lease number: the id of the message. */
  readonly groups = new Map<string, { readonly target: GroupTarget; readonly ids: Map<number, number> }>();
  count = 0;
  /** By the Paxos group's clock: none of the leases expires before this time. */
  next_due_ms = Number.POSITIVE_INFINITY;
}

/**
 * The leases that went to a worker which had been waiting, and which may have vanished meanwhile. If the worker does
 * not confirm such a lease, the master releases it at the moment when it would expire, so it counts no attempt. The
 * release cannot be earlier, because the handler may be running although its confirmation was lost.
 */
export class UnconfirmedLeases {
  readonly #context: QueueContext;
  /** By Paxos group. */
  readonly #leases = new Map<number, Leases>();

  constructor(context: QueueContext) {
    this.#context = context;
  }

  /** Remembers new leases, and returns whether their worker must confirm them. */
  add(target: GroupTarget, grants: readonly LeaseGrant[], lease_ms: number): boolean {
    const paxos_group = this.#context.paxosGroupOf(target);
    const leases = this.#leases.get(paxos_group) ?? new Leases();
    const is_full = leases.count >= this.#context.limits.unconfirmed_leases_max;
    if (grants.length === 0 || lease_ms < CONFIRMED_LEASE_MS_MIN || is_full) return false;
    const group = leases.groups.get(keyOf(target)) ?? { target, ids: new Map() };
    const unsettled = this.#context.find(target)?.groups.get(target.group_id)?.unsettled;
    this.#leases.set(paxos_group, leases);
    leases.groups.set(keyOf(target), group);
    leases.count -= group.ids.size;
    for (const { id, lease } of grants) {
      group.ids.set(lease, id);
      leases.next_due_ms = Math.min(leases.next_due_ms, unsettled?.get(id)?.due_ms ?? 0);
    }
    leases.count += group.ids.size;
    return true;
  }

  /** Forgets leases that a worker has confirmed, settled or extended, and returns their number. */
  confirm(target: GroupTarget, numbers: readonly number[]): number {
    const leases = this.#leases.get(this.#context.paxosGroupOf(target));
    const ids = leases?.count === 0 ? undefined : leases?.groups.get(keyOf(target))?.ids;
    if (leases === undefined || ids === undefined) return 0;
    const before = leases.count;
    for (const lease of numbers) if (ids.delete(lease)) leases.count -= 1;
    return before - leases.count;
  }

  /** Forgets the leases of a Paxos group whose master has changed, because the new master gets the confirmations. */
  forget(paxos_group: number): void {
    this.#leases.delete(paxos_group);
  }

  /** Proposes the release of the leases that are due. Call it before proposing a command that would expire them. */
  releaseDue(paxos_group: number, clock_ms: number): void {
    const leases = this.#leases.get(paxos_group);
    if (leases === undefined || leases.next_due_ms > clock_ms) return;
    leases.next_due_ms = Number.POSITIVE_INFINITY;
    for (const [key, { target, ids }] of leases.groups) {
      const unsettled = this.#context.find(target)?.groups.get(target.group_id)?.unsettled;
      const settlement = {
        action: SettleAction.RELEASE,
        ids: [] as number[],
        leases: [] as number[],
        unless_repeated: true,
      };
      for (const [lease, id] of ids) {
        const delivery = unsettled?.get(id);
        const is_running = delivery?.lease === lease && delivery.state === DeliveryState.IN_FLIGHT;
        if (is_running && delivery.due_ms > clock_ms) {
          leases.next_due_ms = Math.min(leases.next_due_ms, delivery.due_ms);
          continue;
        }
        ids.delete(lease);
        leases.count -= 1;
        if (!is_running) continue;
        settlement.ids.push(id);
        settlement.leases.push(lease);
      }
      if (ids.size === 0) leases.groups.delete(key);
      if (settlement.ids.length === 0) continue;
      // If the release fails, the leases expire.
      this.#context.apply(target, 'settle', { settlement }).catch(ignoreFailure).catch(this.#context.options.onFatal);
    }
  }
}

function keyOf({ queue_id, group_id }: GroupTarget): string {
  return `${queue_id} ${group_id}`;
}
