/** Converts the groups of a partition to feature level 3. It runs inside the first command of that level. */
import type { LaneGroup } from '../lanes/lane_group.js';
import type { SharedBacklog } from '../lanes/shared_backlog.js';
import { type MessageRef, movedRef } from '../tables/message_ref.js';
import type { MessageTable } from '../tables/message_table.js';
import type { Level2Group } from './level_2_group.js';

/** A group, and the empty group that replaces it. */
export type GroupPair = readonly [old: Level2Group, next: LaneGroup];

/** Moves the state of each group to its replacement. Leases, attempts and the order of each key stay as they are. */
export function upgradeGroups(pairs: readonly GroupPair[], messages: MessageTable, shared: SharedBacklog): void {
  // Level 3 keeps redriven and unsettled messages in the shared table, which may have dropped the latter as history.
  const restore = (ref: MessageRef): void => {
    if (messages.has(ref.position)) return;
    messages.put(movedRef(ref, ref.position, ref.time_ms));
    shared.redriven.add(ref.position);
  };
  for (const [old] of pairs) {
    for (const ref of old.redriven.from(0)) restore(ref);
    for (const { ref } of old.unsettled.values()) restore(ref);
  }
  shared.first_copies.build();
  for (const [old, next] of pairs) {
    const { dead, reasons, leases, ledger } = old;
    Object.assign(next, { dead, reasons, leases, ledger });
    copyUnsettled(old, next, shared);
    shared.markNeeded(next.taken);
    const backlog = messages.positionsFrom(old.next_position).deleteAll(shared.redriven);
    for (const { position } of old.redriven.from(0)) backlog.add(position);
    next.replay.enterAll(backlog);
    const settled = messages.positionsFrom(0);
    next.outcomes.bulk.unknown.addAll(settled.deleteAll(backlog).deleteAll(next.taken).deleteAll(shared.redriven));
  }
}

/** The rows are numbered again, because their old numbers depend on when a replica restored its last snapshot. */
function copyUnsettled(old: Level2Group, { unsettled }: LaneGroup, shared: SharedBacklog): void {
  for (const {
    position,
    attempts,
    state,
    due_ms,
    expiries,
    lease,
    first_received_ms,
    batch,
  } of old.unsettled.values()) {
    const ref = shared.at(position);
    const delivery = unsettled.add(movedRef(ref, position, ref.time_ms, attempts), state, due_ms);
    delivery.expiries = expiries;
    delivery.lease = lease;
    delivery.first_received_ms = first_received_ms;
    if (batch !== null) unsettled.joinBatch(delivery, batch.request).is_repeated = batch.is_repeated;
  }
}
