/**
 * Leadership transfer. The leader stops proposing, waits until nothing is in flight and the target has applied
 * everything, gives up its lease, releases the voters from their lease grants and asks the target to take over. That
 * takes a few round trips, instead of the rest of a lease plus an election ("Consensus: Bridging Theory and Practice",
 * section 3.10).
 */
import { assert } from '../../errors.js';
import { boundByLease, endGrant } from './acceptor.js';
import type { Ballot } from './ballot.js';
import { startPrepare } from './election.js';
import { bestSuccessor } from './leader.js';
import { giveUpLease, heartbeat } from './lease.js';
import { appliedAt, type PaxosState, type Transfer } from './state.js';
import type { TransferRefusal } from './types.js';

/** Starts a transfer to `to`, or to the best successor if `to` is null. */
export function onTransfer(state: PaxosState, to: number | null): void {
  const { role } = state;
  const { self, options } = state.config;
  if (role.type !== 'leader') {
    refuse(state, state.leader === null ? 'NO_MASTER' : 'NOT_MASTER');
    return;
  }
  const target = to ?? bestSuccessor(state, role);
  if (state.transfer !== null) refuse(state, 'TRANSFER_PENDING');
  else if (target === self) refuse(state, 'TRANSFER_SELF');
  else if (target === null || !state.isVoter(target)) refuse(state, 'TRANSFER_UNKNOWN');
  else if (appliedAt(role, target) + options.candidate_lag_max < state.applied_through) refuse(state, 'TRANSFER_LAGS');
  else {
    const until_ms = state.now_ms + state.transfer_timeout_ms;
    state.transfer = { to: target, until_ms, requested: true, probed: false };
  }
}

/** Runs after each step. Completes the transfer once the target has caught up, or abandons it. */
export function continueTransfer(state: PaxosState): void {
  const { transfer, role } = state;
  if (transfer === null) return;
  if (role.type === 'follower' || role.type === 'pre_candidate') {
    abandon(state, transfer, 'NOT_MASTER');
  } else if (role.type === 'leader' && role.in_flight.size === 0 && state.applied_through < state.chosen_through) {
    // Only the local disk is behind. If that counted, a busy leader with a slow disk could never finish a transfer. A
    // leader whose disk hangs steps down.
    transfer.until_ms = state.now_ms + state.transfer_timeout_ms;
  } else if (state.now_ms >= transfer.until_ms) {
    abandon(state, transfer, 'TRANSFER_TIMEOUT');
  } else if (role.type === 'leader' && state.applied_through === role.next_instance - 1) {
    if (appliedAt(role, transfer.to) >= state.applied_through) {
      assert(role.in_flight.size === 0, 'no instance may be in flight when a leadership transfer completes');
      state.leader = transfer.to;
      giveUpLease(state, role, transfer.to);
      state.emit({ type: 'transferred', to: transfer.to });
    } else if (!transfer.probed) {
      transfer.probed = true;
      heartbeat(state, role);
    }
  }
}

/** Starts phase 1 without a pre-vote, at the request of the leader of `ballot`, which has given up its lease. */
export function onTakeOver(state: PaxosState, ballot: Ballot): void {
  // Ignore a request from an older ballot: it does not release the current grant.
  if (ballot !== state.highest_seen || state.role.type !== 'follower') return;
  endGrant(state, ballot);
  if (!state.may_lead) return;
  if (!state.voting || !state.isVoter(state.config.self) || boundByLease(state, state.config.self)) return;
  state.leader = null;
  startPrepare(state);
}

function abandon(state: PaxosState, transfer: Transfer, reason: TransferRefusal): void {
  state.transfer = null;
  if (transfer.requested) refuse(state, reason);
}

function refuse(state: PaxosState, reason: TransferRefusal): void {
  state.emit({ type: 'transfer_refused', reason, master: state.leader });
}
