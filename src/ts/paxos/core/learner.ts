/** The learner: tracks which values are chosen, fetches missing ones, and applies them in order. */
import { assert } from '../../errors.js';
import type { Ballot } from './ballot.js';
import { type PaxosState, proposedUpTo, stepDown } from './state.js';
import type { AcceptedEntry, PendingProposal } from './types.js';
import { membershipOf, originOf } from './value.js';

/** Handles the commit index `through` that leader `from` announced under `ballot`. */
export function updateCommitIndex(state: PaxosState, from: number, ballot: Ballot, through: number): void {
  const old = state.commit_index;
  const newer = ballot > old.ballot || (ballot === old.ballot && through > old.through);
  // A new leader may announce a lower index than the old one did. Chosen values stay chosen, so ignore an index below
  // the local commit index.
  if (newer && through >= state.chosen_through) state.commit_index = { from, ballot, through };
  // Advance even if the index is unchanged: a value may arrive after the index that covers it, on another connection.
  advanceChosen(state);
}

/**
 * Advances the local commit index. For an instance that the announced commit index covers, a value accepted at the
 * announcing ballot or above is the chosen one: once a value is chosen, every higher ballot proposes the same value
 * ("The Part-Time Parliament", theorem 1).
 */
export function advanceChosen(state: PaxosState): void {
  for (;;) {
    const instance = state.chosen_through + 1;
    const entry = state.entries.get(instance);
    if (entry === undefined) break;
    const covered = instance <= state.commit_index.through && entry.ballot >= state.commit_index.ballot;
    if (!entry.chosen && !covered) break;
    entry.chosen = true;
    state.chosen_through = instance;
    state.gap_since_ms = null;
    // A chosen configuration counts for elections and leases immediately, even before it is durable locally.
    const membership = membershipOf(entry.value);
    if (membership !== null) state.members.learn(instance, membership);
  }
  applyChosen(state);
}

/**
 * Applies the values that are chosen and durable locally. Every applied value can therefore be read from the local log.
 */
export function applyChosen(state: PaxosState): void {
  if (state.defers_apply) return;
  while (state.applied_through < state.chosen_through) {
    const instance = state.applied_through + 1;
    const entry = state.entries.get(instance);
    assert(entry !== undefined, 'a chosen, unapplied instance must have an entry');
    if (!entry.durable) return;
    const { value } = entry;
    const pending = state.pending.get(instance);
    state.pending.delete(instance);
    const own = pending !== undefined && pending.origin === originOf(value);
    if (pending !== undefined && !own) {
      for (const proposal of pending.proposals) state.refuse(proposal, 'NOT_MASTER');
    }
    state.applied_through = instance;
    // Extend the running checksum of the applied values, by which replicas detect divergence.
    state.chain.add(instance, value);
    state.dropEntry(instance);
    // The leader may have learned from a peer that an instance it is re-proposing was already chosen.
    if (state.role.type === 'leader') state.role.in_flight.delete(instance);
    const change = membershipOf(value) !== null;
    const proposals = own && !change ? pending.proposals.map((proposal) => proposal.id) : null;
    state.emit({ type: 'apply', instance, value, proposals });
    if (change) reportMembership(state, instance, own ? (pending.proposals[0] ?? null) : null);
    state.members.forget(instance);
  }
}

/** Emits the outcome of an applied membership value. `proposal` is set if this replica proposed the value. */
function reportMembership(state: PaxosState, instance: number, proposal: PendingProposal | null): void {
  const configuration = state.members.chosenAt(instance);
  if (state.role.type === 'leader') state.role.changing = false;
  if (configuration !== null) state.emit({ type: 'members', configuration, proposal: proposal?.id ?? null });
  // Another change was chosen first, so this one has no effect.
  else if (proposal !== null) state.refuse(proposal, 'NOT_MASTER');
}

/**
 * Fetches missing chosen values once a gap has lasted for `fetch_delay_ms`, and retries after a timeout.
 *
 * The first fetch waits until all chosen values on this replica are applied: while disk and network are busy, the
 * missing values are probably in flight. A retry waits while too many fetched bytes are not durable, so that a peer
 * that sends faster than the local disk writes cannot exhaust the memory.
 */
export function fetchGap(state: PaxosState): void {
  const { options } = state.config;
  if (fetchSource(state) === null) {
    state.gap_since_ms = null;
    state.fetch_sent_at_ms = null;
    state.fetch_misses = 0;
    return;
  }
  const sent_at_ms = state.fetch_sent_at_ms;
  if (sent_at_ms === null ? state.applied_through < state.chosen_through : isDiskBacklogged(state)) return;
  state.gap_since_ms ??= state.now_ms;
  if (sent_at_ms !== null && state.now_ms - sent_at_ms < options.fetch_timeout_ms) return;
  // The fetch timed out. The peer may be unable to read values that other peers have, so try the next peer.
  if (sent_at_ms !== null) state.fetch_misses += 1;
  if (state.now_ms - state.gap_since_ms < options.fetch_delay_ms) return;
  sendFetch(state);
}

/**
 * The member to fetch from, or null if there is nothing to fetch. The member that announced the commit index is asked
 * first, then the others in turn.
 */
function fetchSource(state: PaxosState): number | null {
  const { from, through } = state.commit_index;
  if (state.chosen_through >= through || from === state.config.self) return null;
  if (state.fetch_misses === 0) return from;
  // `from` may be in no configuration that this replica knows, and all members that it knows may be gone.
  const sources = [from, ...state.members.others.filter((id) => id !== from)];
  return sources[state.fetch_misses % sources.length] ?? from;
}

function sendFetch(state: PaxosState): void {
  const source = fetchSource(state);
  if (source === null) return;
  state.fetch_sent_at_ms = state.now_ms;
  state.fetch_from = source;
  state.send(source, { type: 'fetch', from: state.chosen_through + 1, through: state.commit_index.through });
}

/** Serves a peer's fetch with applied values only, because those are both chosen and in the log. */
export function onFetch(state: PaxosState, to: number, from: number, through: number): void {
  if (from < state.retained_from) {
    state.emit({ type: 'serve_snapshot', to });
    return;
  }
  const last = Math.min(through, state.applied_through);
  if (from < 1 || from > last) {
    state.send(to, { type: 'learn', entries: [] });
    return;
  }
  state.emit({ type: 'serve_fetch', to, from, through: last });
}

/** Stores the chosen values from the reply to a fetch, and fetches more if they advanced the commit index. */
export function onLearn(state: PaxosState, from: number, entries: readonly AcceptedEntry[]): void {
  const before = state.chosen_through;
  for (const { instance, ballot, value } of entries) {
    if (instance <= state.chosen_through) continue;
    const existing = state.entries.get(instance);
    if (existing !== undefined && originOf(existing.value) === originOf(value)) {
      existing.chosen = true;
      continue;
    }
    assert(existing?.chosen !== true, 'only one value may be chosen for an instance');
    // A higher ballot chose a different value. If this leader announced a commit index that covers the instance, its
    // followers would apply the value that it proposed, so it must step down.
    if (existing !== undefined && proposedUpTo(state, instance)) stepDown(state);
    state.putEntry(instance, { ballot, value, durable: false, chosen: true });
    state.learned_bytes += value.length;
    state.write(
      { type: 'entry', instance, ballot, chosen_through: state.chosen_through, value },
      { type: 'learned', instance, bytes: value.length },
    );
  }
  advanceChosen(state);
  const advanced = state.chosen_through > before;
  // A late reply to an earlier fetch counts too, if it advanced the commit index.
  if (state.fetch_sent_at_ms === null || (from !== state.fetch_from && !advanced)) return;
  state.fetch_sent_at_ms = null;
  // After progress, continue as soon as the disk allows. Otherwise the peer cannot serve yet, and a later tick retries.
  state.fetch_more = advanced;
  if (advanced) {
    state.fetch_misses = 0;
  } else {
    state.gap_since_ms = state.now_ms;
    // A peer other than the one that announced the commit index may lack the values too, so try the next peer.
    if (state.fetch_misses > 0) state.fetch_misses += 1;
  }
  continueFetch(state);
}

/** Whether the fetched values that are not durable yet have reached their size limit. */
function isDiskBacklogged(state: PaxosState): boolean {
  return state.learned_bytes >= state.config.options.fetch_ahead_bytes_max;
}

function continueFetch(state: PaxosState): void {
  if (!state.fetch_more || isDiskBacklogged(state)) return;
  state.fetch_more = false;
  sendFetch(state);
}

/** Marks a fetched value as durable, then continues to apply and to fetch. */
export function onLearnedDurable(state: PaxosState, instance: number, bytes: number): void {
  state.learned_bytes -= bytes;
  const entry = state.entries.get(instance);
  if (entry !== undefined) entry.durable = true;
  applyChosen(state);
  continueFetch(state);
}
