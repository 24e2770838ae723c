/** Builds the refusals that stores and lock servers return when they are not master or a proposal fails. */
import type { PhxError } from '../../errors.js';
import type { Replica, ReplicatedLog } from '../../paxos/replicated_log.js';
import { RetCode } from '../../protocol/ret_code.js';

/** A server's address, as it appears on the wire and in the configuration. */
export interface ServerAddress {
  readonly ip: string;
  readonly port: number;
  readonly paxos_port: number;
}

/** The return code of a refused request, and the server to try instead if one is known. */
export interface Refusal {
  readonly code: RetCode;
  readonly redirect: ServerAddress | null;
}

/** Maps a replica to its client address, or to null if the configuration has none. */
export interface AddressBook {
  addressOf(replica: Replica): ServerAddress | null;
}

/** Creates a refusal without a redirect. */
export function refusal(code: RetCode): Refusal {
  return { code, redirect: null };
}

/** Returns null if this replica is currently master of the Paxos group, and otherwise the refusal to send. */
export function checkMaster(addresses: AddressBook, log: ReplicatedLog, group: number): Refusal | null {
  const mastership = log.mastership(group);
  if (mastership.role === 'master') return null;
  if (mastership.role === 'unknown') return refusal(RetCode.NO_MASTER);
  const master = log.replicas.find((replica) => replica.id === mastership.master);
  const redirect = master === undefined ? null : addresses.addressOf(master);
  if (redirect === null) return refusal(RetCode.RANGE_ADDR);
  return { code: RetCode.NOT_MASTER, redirect };
}

/** Maps a failed proposal to a refusal. `recheckMaster` repeats `checkMaster` for the proposal's group. */
export function proposalRefusal({ code }: PhxError, recheckMaster: () => Refusal | null): Refusal {
  switch (code) {
    case 'PROPOSE_TIMEOUT':
      return refusal(RetCode.PROPOSE_TIMEOUT);
    case 'PROPOSE_FAST_REJECT':
      return refusal(RetCode.PROPOSE_FAST_REJECT);
    case 'SIZE_TOO_LARGE':
      return refusal(RetCode.SIZE_TOO_LARGE);
    case 'NOT_MASTER':
    case 'NO_MASTER':
      // Nothing was proposed, so the client can safely retry, even if this replica has become master again.
      return recheckMaster() ?? refusal(RetCode.NO_MASTER);
    default:
      return refusal(RetCode.PROPOSE);
  }
}
