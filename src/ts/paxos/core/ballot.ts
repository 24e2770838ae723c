/**
 * A ballot number: round * 65536 + member id. Ballots of different members are never equal, and `<` orders them by
 * round first ("Paxos Made Simple", section 2.5).
 */
export type Ballot = number & { readonly __brand: 'Ballot' };

const MEMBER_ID_RANGE = 65_536;

/** The largest member id that fits into a ballot. */
export const MEMBER_ID_MAX = MEMBER_ID_RANGE - 1;

/** Lower than every real ballot. */
export const NO_BALLOT = ballotFrom(0);

/** Converts a number from the disk or the wire to a ballot. */
export function ballotFrom(value: number): Ballot {
  return value as Ballot;
}

/** The id of the member that owns `ballot`. */
export function replicaOf(ballot: Ballot): number {
  return ballot % MEMBER_ID_RANGE;
}

/** The round of `ballot`, comparable to a Raft term. */
export function roundOf(ballot: Ballot): number {
  return Math.floor(ballot / MEMBER_ID_RANGE);
}

/** The ballot of member `id` in the round after that of `ballot`. */
export function nextBallot(ballot: Ballot, id: number): Ballot {
  return ballotFrom((roundOf(ballot) + 1) * MEMBER_ID_RANGE + id);
}
