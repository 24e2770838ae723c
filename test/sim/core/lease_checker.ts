/**
 * Checks two conditions that keep two masters from serving at once while the lease length changes. A grant is a
 * replica's promise, sent in reply to a heartbeat, not to vote for another leader until the lease ends. First, a
 * replica that restarts must wait until its grant has expired. Second, a master's lease must not outlast the grants of
 * a majority. A violation produces two masters only if a crash or a partition follows at the right moment, so the
 * conditions are checked directly.
 */
import type { CoreOptions, Effect } from '../../../src/ts/paxos/core/types.js';
import type { Replica } from './replica.js';

/** Allowance for floating-point errors. */
const ROUNDING_MS = 1e-3;

type Clock = (replica: Replica) => number;

/** Describes a grant that a restart of the replica could cut short, or returns null. */
export function uncoveredGrant(replica: Replica, clock: Clock, options: CoreOptions): string | null {
  const left_ms = replica.group?.grantLeft(clock(replica)) ?? 0;
  const wait_ms = replica.disk.assured_grant_ms + options.lease_margin_ms;
  if (left_ms <= wait_ms + ROUNDING_MS) return null;
  return `a grant of replica ${replica.id} lasts ${left_ms} ms, but a restart would wait only ${wait_ms} ms`;
}

/** Describes a lease that outlasts the grants of a majority in true time, or returns null. */
export function unbackedLease(master: Replica, replicas: readonly Replica[], clock: Clock): string | null {
  const lease_ms = (master.group?.leaseLeft(clock(master)) ?? 0) / master.rate;
  const isBound = (id: number): boolean => {
    const replica = replicas.find((each) => each.id === id);
    // Neither of these can vote for a rival during the lease: a replica that is down waits for its grant to expire
    // after it restarts, and a replica that lost its disk never votes again.
    if (replica === undefined || replica.group === null || replica.wiped) return true;
    return replica.group.grantLeft(clock(replica)) / replica.rate >= lease_ms;
  };
  if (master.group?.isQuorum(isBound) !== false) return null;
  return `the lease of replica ${master.id} lasts ${lease_ms} ms, longer than the grants of a majority`;
}

/** Names the rare path of the adaptive lease that produced `effect`, if any. Call it before the effect is performed. */
export function leasePath(replica: Replica, effect: Effect, options: CoreOptions): string | null {
  if (effect.type === 'append') {
    const before_ms = replica.disk.assured_grant_ms;
    const lowers = effect.writes.some((write) => write.type === 'longest_grant' && write.lease_ms < before_ms);
    return lowers ? 'the lease length on disk is lowered' : null;
  }
  if (effect.type !== 'send') return null;
  const { message } = effect;
  if (message.type === 'heartbeat' && message.lease_ms > options.lease_ms) return 'a longer lease is requested';
  const isShortened = message.type === 'heartbeat_reply' && message.shortened_to_ms !== undefined;
  return isShortened ? 'a grant is shortened while a longer length is written' : null;
}
