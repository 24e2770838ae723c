/**
 * The ends of leases: ack, nack, release, extension and expiry. The in-flight messages of a key are always the first of
 * its list and come from one receive. When one of them fails, the later ones are withdrawn, which keeps the key in
 * order. The later messages of a key are called the successors of an earlier one.
 */
import { HOLD_MS_MAX } from '../../common/queue_api/api_limits.js';
import type { Settlement } from '../../protocol/messages.js';
import { ResultNote, SettleAction } from '../../protocol/queues/methods.js';
import type { CommandContext } from './command.js';
import { mix } from './digests.js';
import type { LeaseGroup } from './lease_group.js';
import type { Retries } from './sparse_state.js';
import { hasFeature } from './stored_levels.js';
import { type Delivery, DeliveryState } from './tables/delivery.js';
import { ABORTED, EXPIRED, LOST, NACK_OF_ABORTED } from './tables/lease_numbers.js';
import { type Details, NO_DETAILS, NOT_KEPT } from './tables/outcomes.js';

/** The longest wait before a retry is this multiple of the shortest. */
const JITTER_FACTOR = 1.5;

/**
 * Applies an action to some leases. Returns for each whether the action took effect, now or in an earlier command.
 * `admitAck` is called just before an ack takes effect, and can refuse it. The late ack of an aborted message has no
 * delivery.
 */
export function settleLeases(
  group: LeaseGroup,
  settlement: Settlement,
  seed: number,
  now: CommandContext,
  admitAck?: (index: number, delivery: Delivery | undefined) => boolean,
): boolean[] {
  const { action, ids, leases, duration_ms, dead, deadlines, unless_repeated, hold } = settlement;
  const reason = settlement.reason.length === 0 ? null : now.locate(settlement.reason);
  const is_unstarted = action === SettleAction.RELEASE && settlement.unstarted;
  const may_have_runs = action === SettleAction.ACK && admitAck === undefined && settlement.notes.length === 0;
  let run_end = 0;
  return ids.map((id, index) => {
    if (may_have_runs && index >= run_end)
      run_end = index + group.acknowledgeRun(ids, leases, index, resultOf(settlement, index, now));
    if (index < run_end) return true;
    const lease = leases[index] ?? 0;
    const delivery = group.unsettled.get(id);
    if (action === SettleAction.ACK && awaitsLateAck(group, lease)) {
      if (admitAck?.(index, undefined) === false) return false;
      group.control?.acknowledgeLate(id, lease, resultOf(settlement, index, now));
      return true;
    }
    if (is_unstarted && delivery !== undefined && refundExpiry(group, delivery, lease)) return true;
    if (delivery?.lease !== lease || lease === 0) return group.leases.endingOf(lease) === action;
    if (action === SettleAction.ACK) {
      if (group.workflows?.undos.mustUndo(group.workflows.journals.get(group, id))) {
        if (delivery.state === DeliveryState.IN_FLIGHT && group.workflows.undos.takeRunAfterAck(group, id))
          interrupt(group, delivery, LOST, () => group.unsettled.wake(delivery, now.wall_ms));
        return false;
      }
      if (!isAcknowledgeable(delivery) || admitAck?.(index, delivery) === false) return false;
      // A late ack shows that a withdrawn attempt has run after all. Only level 3 keeps the number.
      const was_withdrawn = delivery.state === DeliveryState.WAITING && delivery.expiries === 0;
      if (was_withdrawn && now.budget !== null) delivery.attempts += 1;
      group.settle(delivery, 'acknowledged', resultOf(settlement, index, now));
      return true;
    }
    if (action === SettleAction.EXTEND && settlement.revives) group.revive(delivery, now);
    if (delivery.state !== DeliveryState.IN_FLIGHT) return false;
    if (action === SettleAction.EXTEND) {
      const lease_ms = duration_ms < 0 ? group.settings.lease_ms : duration_ms;
      const due_ms = now.clock_ms + lease_ms;
      // A request that does not name the current deadline may be a late duplicate, which must not shorten the lease.
      if (due_ms > delivery.due_ms || deadlines[index] === delivery.due_ms) {
        group.unsettled.setState(delivery, DeliveryState.IN_FLIGHT, due_ms);
      }
      return true;
    }
    if (unless_repeated && delivery.batch?.is_repeated === true) return false;
    const aborted = group.control?.abortedFrom(delivery);
    const is_nack_of_aborted = action === SettleAction.NACK && aborted?.[0] === id;
    group.endLease(
      delivery,
      is_nack_of_aborted && hasFeature(now.level, 'nacks_of_aborted') ? NACK_OF_ABORTED : action,
    );
    // A hung handler has refused nothing, and no undo may run beside it.
    const is_hung = action === SettleAction.NACK && dead && settlement.timed_out;
    // Its batch may have the successors too. Unless the key stays blocked, their worker must say how their leases end.
    const keeps_successors = is_hung && (is_nack_of_aborted || !group.blocksKey(delivery.ref, settlement.refused));
    if (!keeps_successors) withdrawSuccessors(group, delivery);
    if (action === SettleAction.RELEASE) {
      // The worker usually releases the later messages too, and that should succeed.
      revokeSuccessors(group, delivery, action);
      if (settlement.keeps_first_attempt && delivery.attempts === 1)
        group.unsettled.setState(delivery, DeliveryState.WAITING);
      else withdraw(group, delivery);
      if (duration_ms > 0 && now.budget !== null && !group.workflows?.undos.takeExtraRun(group, id)) {
        group.unsettled.setState(delivery, DeliveryState.BACKOFF, now.clock_ms + duration_ms);
        delivery.is_postponed = true;
        if (hold !== '') group.startHold(hold, delivery, now.clock_ms + Math.min(duration_ms, HOLD_MS_MAX));
      }
      endAborted(group, aborted);
      return true;
    }
    if (!keeps_successors) revokeSuccessors(group, delivery);
    endAborted(group, aborted);
    if (aborted?.[0] === id) return true;
    delivery.overruns = settlement.timed_out ? delivery.overruns + 1 : 0;
    group.failed(delivery, now.wall_ms, { location: reason, note: settlement.notes[index] ?? ResultNote.NONE });
    if (!is_hung && group.workflows?.undos.takeExtraRun(group, id)) {
      // The worker would otherwise take a last attempt for a dead letter.
      group.leases.end(lease, NACK_OF_ABORTED);
      deliverForUndos(group, delivery);
    } else if (dead || isExhausted(group, delivery)) {
      if (dead && !is_hung) group.workflows?.child_lifecycle.rejected(group, id, lease);
      group.deadLetter(delivery, now.wall_ms, reason, settlement.refused);
    } else {
      const wait_ms = duration_ms < 0 ? backoffMs(group.retriesOf(id), delivery.attempts, mix(seed ^ id)) : duration_ms;
      if (wait_ms === 0) group.unsettled.setState(delivery, DeliveryState.WAITING);
      else group.unsettled.setState(delivery, DeliveryState.BACKOFF, now.clock_ms + wait_ms);
    }
    return true;
  });
}

/** Ends a workflow's lease as a release does. `setState` suspends the message or makes it ready. */
export function interrupt(group: LeaseGroup, delivery: Delivery, ending: number, setState: () => void): void {
  const aborted = group.control?.abortedFrom(delivery);
  group.endLease(delivery, ending);
  withdrawSuccessors(group, delivery);
  revokeSuccessors(group, delivery, SettleAction.RELEASE);
  delivery.attempts -= 1;
  delivery.overruns = 0;
  setState();
  endAborted(group, aborted);
}

/** Ends the leases, backoffs and waits that are due. A message whose lease has expired is ready again at once. */
export function endDueTimers(group: LeaseGroup, now: CommandContext): void {
  const { unsettled } = group;
  if (unsettled.count === 0) return;
  for (const steps = now.steps(); group.next_due_ms <= now.clock_ms && steps.take(); ) {
    const leased = unsettled.in_flight.first;
    if (leased === undefined || leased.due_ms > now.clock_ms) {
      const retried = unsettled.backoff.first;
      // A wait that began below feature level 5 is in this heap, and must outlast a restore hold like any other.
      if (retried?.is_suspended && now.restore_hold) unsettled.suspendUntil(retried, now.wall_ms);
      else if (retried !== undefined) group.endBackoff(retried);
      continue;
    }
    const { id } = leased;
    const aborted = group.control?.abortedFrom(leased);
    withdrawSuccessors(group, leased);
    endAborted(group, aborted);
    if (aborted?.[0] === id) continue;
    // The worker has extended the lease of an earlier message of the key, so this one still waits for its turn.
    if (hasFeature(now.level, 'free_wait_for_key') && leased.previous !== null) {
      withdraw(group, leased);
      continue;
    }
    leased.expiries += 1;
    group.failed(leased, now.wall_ms, NO_DETAILS);
    if (isExhausted(group, leased) && group.workflows?.undos.takeExtraRun(group, id)) deliverForUndos(group, leased);
    else if (isExhausted(group, leased)) group.deadLetter(leased, now.wall_ms, null);
    else {
      unsettled.setState(leased, DeliveryState.WAITING);
      if (hasFeature(now.level, 'refunded_expiries')) leased.is_expiry_counted = true;
    }
  }
  while (!now.restore_hold && group.next_wake_ms <= now.wall_ms && now.steps().take()) {
    const waiting = unsettled.suspended.first;
    if (waiting !== undefined) unsettled.wake(waiting, now.wall_ms);
  }
}

/** Whether an ack of a lease applies although its message has left the group, because it was aborted. */
export function awaitsLateAck({ control, leases }: LeaseGroup, lease: number): boolean {
  return control !== null && leases.endingOf(lease) === ABORTED;
}

/** Ends the leases that the later messages of a key still have after they were withdrawn. */
export function revokeSuccessors(group: LeaseGroup, delivery: Delivery, ending?: number): void {
  for (let next = delivery.next; next !== null && next.lease !== 0; next = next.next) group.endLease(next, ending);
}

/**
 * The wait before a retry, after `attempts` failures. It doubles with each failure, and has jitter within the limits of
 * the settings. `random` is a 32-bit integer.
 */
export function backoffMs({ backoff_min_ms, backoff_max_ms }: Retries, attempts: number, random: number): number {
  const doubled_ms = backoff_min_ms * 2 ** Math.min(attempts - 1, 52);
  const longest_ms = Math.min(backoff_max_ms, doubled_ms * JITTER_FACTOR);
  const shortest_ms = Math.min(longest_ms, Math.max(backoff_min_ms, longest_ms / JITTER_FACTOR));
  return Math.round(shortest_ms + ((longest_ms - shortest_ms) * (random >>> 0)) / 2 ** 32);
}

function resultOf({ notes, results, not_kept }: Settlement, index: number, now: CommandContext): Details {
  if (notes.length === 0) return not_kept ? NOT_KEPT : NO_DETAILS;
  const [note = ResultNote.NONE, result] = [notes[index], results[index]];
  if (note === ResultNote.NONE) return NO_DETAILS;
  return { note, location: note === ResultNote.STORED && result !== undefined ? now.locate(result) : null };
}

/** After its lease has expired, a message must not overtake an earlier one of its key that waits for a retry. */
export function isAcknowledgeable({ previous }: Delivery): boolean {
  return previous === null || previous.state === DeliveryState.IN_FLIGHT;
}

/** Gives back the attempt that the expiry of a lease has cost, and records a release. Returns false if it cannot. */
function refundExpiry(group: LeaseGroup, delivery: Delivery, lease: number): boolean {
  if (delivery.lease === lease) {
    if (!delivery.is_expiry_counted || delivery.attempts === 0) return false;
    delivery.is_expiry_counted = false;
    group.endLease(delivery, SettleAction.RELEASE);
    revokeSuccessors(group, delivery, SettleAction.RELEASE);
    delivery.expiries = Math.max(0, delivery.expiries - 1);
    withdraw(group, delivery);
    return true;
  }
  // A redrive or a workflow's step may have reset the attempts since, and that of the current lease must stay.
  const current = Number(delivery.state === DeliveryState.IN_FLIGHT || delivery.is_expiry_counted);
  // A handler that has been told of its last attempt may act on that, so its failure must stay final.
  const is_final = delivery.lease !== 0 && (isExhausted(group, delivery) || group.isNextOverrunLast(delivery.id));
  if (group.leases.endingOf(lease) !== EXPIRED || delivery.attempts <= current || is_final) return false;
  group.leases.end(lease, SettleAction.RELEASE);
  delivery.attempts -= 1;
  if (delivery.expiries > Number(delivery.is_expiry_counted)) delivery.expiries -= 1;
  return true;
}

/** Makes an aborted workflow ready with all of its attempts. As a dead letter, it would never begin its undos. */
function deliverForUndos({ unsettled }: LeaseGroup, delivery: Delivery): void {
  delivery.attempts = 0;
  delivery.overruns = 0;
  unsettled.setState(delivery, DeliveryState.WAITING);
}

function isExhausted(group: LeaseGroup, { id, attempts, overruns }: Delivery): boolean {
  return group.isLastAttempt(id, attempts) || group.isLastOverrun(id, overruns);
}

/** An aborted message that is no longer in flight gets neither a retry nor a dead letter. */
function endAborted({ control }: LeaseGroup, ids: readonly number[] | undefined): void {
  if (ids !== undefined) for (const id of ids) control?.endIfAborted(id);
}

/** The successors keep their lease numbers, so that a late ack can still succeed. `revokeSuccessors` ends that. */
function withdrawSuccessors(group: LeaseGroup, delivery: Delivery): void {
  for (let next = delivery.next; next?.state === DeliveryState.IN_FLIGHT; next = next.next) withdraw(group, next);
}

/** Takes a message back from its worker without counting the attempt. */
function withdraw(group: LeaseGroup, delivery: Delivery): void {
  delivery.attempts -= 1;
  // A workflow's steps reset its attempts, although it has run before.
  if (delivery.attempts === 0 && !group.workflows?.journals.get(group, delivery.id)?.entries)
    delivery.first_received_ms = 0;
  group.unsettled.setState(delivery, DeliveryState.WAITING);
}
