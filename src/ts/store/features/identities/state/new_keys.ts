/** Applies the option `new_keys` of replays and redrives, and frees a renewal together with its message. */

import type { PositionSet } from '../../../queue/collections/position_set.js';
import type { LeaseGroup, MessageSource } from '../../../queue/lease_group.js';
import { noteEarlierKeys } from '../../workflows/state/replays.js';
import { Renewals } from './renewals.js';

/** The number that the last use of `new_keys` has given a message in a group, or 0 if it has its first keys. */
export function renewalOf(group: LeaseGroup, id: number): number {
  return group.renewals?.of(id) ?? 0;
}

/** Returns the renewals of a group, and creates them if necessary. */
export function useRenewals(group: LeaseGroup): Renewals {
  group.renewals ??= new Renewals();
  return group.renewals;
}

/** Notes which messages a replay will renew. `renewal` is 0 for a replay that keeps the keys. */
export function planRenewal(group: LeaseGroup, replayed: PositionSet, renewal: number): void {
  if (renewal !== 0) {
    useRenewals(group).addPending(replayed, renewal);
    return;
  }
  // An earlier replay has marked these messages, but a purge or the filter has kept it from reaching them.
  const { renewals, filter } = group;
  renewals?.dropPending(filter === null ? replayed : replayed.without(filter.unexamined));
}

/** Renews a message that a redrive has just returned to its group. Its recorded steps stay. */
export function renewRedriven(group: LeaseGroup, id: number, renewal: number): void {
  // An abort has ended the message at once. The keys must remain those under which it may have had effects.
  if (group.control?.isAborted(id)) return;
  useRenewals(group).set(id, renewal);
  noteEarlierKeys(group, id);
}

/** Forgets the renewal of a message that is neither in the history nor a dead letter. One that has moved has its own copy. */
export function freeRenewal(source: MessageSource, group: LeaseGroup, id: number): void {
  if (renewalOf(group, id) !== 0 && source.copiesOf(id).length === 0 && group.dead.firstWithId(id) === undefined)
    group.renewals?.delete(id);
}
