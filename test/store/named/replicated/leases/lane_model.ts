/** Recomputes what a group's scheduler should know by reading the whole backlog, and compares the two. */
import { deepStrictEqual as equal, ok } from 'node:assert';
import type { LeaseGrant } from '../../../../../src/ts/store/queue/grant.js';
import { priorityOf, tenantOf } from '../../../../../src/ts/store/queue/lanes/lane.js';
import type { LaneGroup } from '../../../../../src/ts/store/queue/lanes/lane_group.js';
import { DeliveryState } from '../../../../../src/ts/store/queue/tables/delivery.js';
import type { MessageRef } from '../../../../../src/ts/store/queue/tables/message_ref.js';

/** A message that a group has not settled. It is eligible if it waits and is the first of its key. */
export interface OpenMessage {
  readonly ref: MessageRef;
  readonly state: DeliveryState;
  readonly is_eligible: boolean;
}

/** The open messages of a group, with the unsettled ones first, because they go before the backlog of their keys. */
export function openMessages(group: LaneGroup): OpenMessage[] {
  const all = [
    ...Array.from(group.unsettled.values(), ({ ref, state, is_slot_freed }) => ({
      ref,
      // A message whose ack was refused keeps its lease, but its tenant counts it as delayed.
      state: is_slot_freed ? DeliveryState.BACKOFF : state,
    })),
    ...Array.from(group.refsIn(group.in_backlog, 0), (ref) => ({ ref, state: DeliveryState.WAITING })),
  ];
  const keys = new Set(blockingDeadLetters(group).map(({ key_hash }) => key_hash));
  return all.map(({ ref, state }, at) => {
    // With `strict_order`, a redrive returns a message to its old place among the unsettled messages of its key.
    const is_first =
      at < group.unsettled.count
        ? !group.unsettled.get(ref.id)?.previous
        : ref.key_hash === 0 || !keys.has(ref.key_hash);
    keys.add(ref.key_hash);
    return { ref, state, is_eligible: is_first && state === DeliveryState.WAITING };
  });
}

function blockingDeadLetters(group: LaneGroup): MessageRef[] {
  return [...group.dead.from(0)].filter((dead) => group.placeholderOf(dead) !== undefined);
}

/** Checks which messages are eligible, the counts of each tenant, and the head of each lane. */
export function checkLanes(group: LaneGroup): void {
  equal(group.blocked_keys, blockingDeadLetters(group).length, 'each blocked key has a dead letter');
  if (group.is_behind) return;
  const open = openMessages(group);
  const yields = ({ position }: MessageRef): boolean => group.scheduler.isYielding(position);
  const yielding = open.filter(({ ref }) => yields(ref));
  equal(group.scheduler.yielding_count, yielding.length, 'only open messages yield');
  for (const { ref } of yielding)
    ok((group.unsettled.get(ref.id)?.postponements ?? 0) > 1, `${ref.id} has a reason to yield`);
  for (const { ref, is_eligible } of open) {
    equal(group.scheduler.isEligible(ref.lane, ref.position), is_eligible, `position ${ref.position} is eligible`);
    ok(group.scheduler.tenantOf(ref.lane) !== undefined, 'an open message has a tenant');
  }
  for (const tenant of group.scheduler.tenants()) {
    const own = open.filter(({ ref }) => tenantOf(ref.lane) === tenant.hash);
    const count = (state: DeliveryState) => own.filter((each) => each.state === state).length;
    const { WAITING, IN_FLIGHT, BACKOFF } = DeliveryState;
    equal([tenant.ready, tenant.in_flight, tenant.backoff], [count(WAITING), count(IN_FLIGHT), count(BACKOFF)]);
    for (let priority = 0; priority <= 9; priority += 1) {
      const eligible = own.filter(
        ({ ref, is_eligible }) => is_eligible && !yields(ref) && priorityOf(ref.lane) === priority,
      );
      equal(
        tenant.find(priority)?.head ?? Number.POSITIVE_INFINITY,
        Math.min(...eligible.map(({ ref }) => ref.position)),
      );
    }
  }
}

/** Checks after a lease that it has passed over no message that it could have taken, or that has a higher priority. */
export function checkSelection(group: LaneGroup, grants: readonly LeaseGrant[], max: number): void {
  const { scheduler, settings, unsettled, entry } = group;
  if (entry.paused || group.is_behind || settings.tenant_rate_per_s > 0) return;
  const left = openMessages(group).filter(({ ref, is_eligible }) => {
    const tenant = scheduler.tenantOf(ref.lane);
    return is_eligible && tenant !== undefined && !scheduler.isSaturated(tenant);
  });
  const has_isolated =
    grants.some(({ isolate }) => isolate) || left.some(({ ref }) => (unsettled.get(ref.id)?.expiries ?? 0) > 1);
  if (grants.length < max && (grants.length === 0 || !has_isolated)) equal(left, [], 'a short reply leaves nothing');
  // A message that has been postponed repeatedly goes out of turn.
  const in_turn = grants.filter(({ id }) => (unsettled.get(id)?.postponements ?? 0) < 2);
  const lowest = Math.min(...in_turn.map(({ id }) => priorityOf(unsettled.get(id)?.lane ?? 0)));
  for (const { ref } of left.filter(({ ref }) => !scheduler.isYielding(ref.position)))
    ok(priorityOf(ref.lane) <= lowest, `message ${ref.id} has a higher priority`);
}
