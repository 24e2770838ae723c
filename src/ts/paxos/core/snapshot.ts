/**
 * Skips instances that the peers have trimmed from their logs. The snapshot itself is transferred outside the core.
 * Once it is complete and durable, the core resumes at the next instance.
 */
import { assert } from '../../errors.js';
import { advanceChosen } from './learner.js';
import { type PaxosState, proposedUpTo, stepDown } from './state.js';
import type { Snapshot } from './types.js';

/** Marks all instances up to `snapshot.through` as chosen and applied. */
export function onSnapshotInstalled(state: PaxosState, snapshot: Snapshot): void {
  // `chain` is the running checksum of all values up to `through`.
  const { through, chain, configurations, retained_from } = snapshot;
  if (through <= state.applied_through) return;
  // A higher ballot may have chosen values in the snapshot. If this leader went on to announce a commit index that
  // covers those instances, its followers would apply the values that it proposed, so it must step down.
  if (proposedUpTo(state, through)) stepDown(state);
  for (const instance of [...state.entries.keys()]) {
    if (instance <= through) state.dropEntry(instance);
  }
  for (const [instance, { proposals, expired }] of [...state.pending]) {
    if (instance > through) continue;
    state.pending.delete(instance);
    // The core cannot tell whether the snapshot includes these proposals, so their outcome is unknown.
    for (const proposal of proposals) if (!expired.has(proposal.id)) state.refuse(proposal, 'PROPOSE_TIMEOUT');
  }
  if (state.chosen_through < through) {
    state.chosen_through = through;
    state.members.reset(configurations);
  }
  state.applied_through = through;
  state.members.forget(through);
  state.chain.reset({ instance: through, chain });
  state.retained_from = Math.max(state.retained_from, retained_from);
  assert(
    [...state.entries.keys()].every((instance) => instance > through),
    'a snapshot must replace all entries that it covers',
  );
  state.gap_since_ms = null;
  state.fetch_sent_at_ms = null;
  advanceChosen(state);
}
