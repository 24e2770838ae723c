/** Rare paths that the seeds must reach between them. A path that no seed reaches is untested. */
const RARE_PATHS = [
  'a membership change is acknowledged',
  'a crash after: accepted',
  'a crash after: heartbeat_reply',
  'a candidate is cut off from its acceptors',
  'a crash after: promise',
  'a gap is fetched',
  'a grant is shortened while a longer length is written',
  'a longer lease is requested',
  'the lease length on disk is lowered',
  'a leader applies a value that it did not originate',
  'a leader crashes',
  'the leader is cut off from one replica',
  'no messages from the leader arrive',
  'a disk is lost',
  'a removed replica is decommissioned',
  'a replica restarts before it is asked for its vote',
  'a replica that diverged stops',
  'a snapshot is installed',
  'a master is paused',
  'all replicas crash after an acknowledgement',
  'all replicas crash at once',
  'an election is won',
  'old members are cut off from new ones',
  'refused: MEMBERS_PENDING',
  'refused: NOT_MASTER',
  'refused: PROPOSE_TIMEOUT',
  'the cluster is split',
  'the leadership is transferred',
  'restart with values not known to be chosen',
  'the machine of a master is suspended',
];

/** Returns the rare paths that a campaign did not reach. */
export function neverReached(reached: ReadonlyMap<string, number>): string[] {
  return RARE_PATHS.filter((name) => !reached.has(name));
}
