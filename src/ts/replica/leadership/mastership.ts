/** What every replicated service answers where it does not serve: who leads instead, and what became of a proposal. */
import type { PhxError } from '../../errors.js';
import type { Replica, ReplicatedLog } from '../../paxos/replicated_log.js';
import { RetCode } from '../../protocol/ret_code.js';

/** Address of a server as the wire and the configuration name it. */
export interface ServerAddress {
  readonly ip: string;
  readonly port: number;
  readonly paxos_port: number;
}

/** Why a request is refused, and where to go instead if that is known. */
export interface Refusal {
  readonly code: RetCode;
  readonly redirect: ServerAddress | null;
}

/** Finds the address at which clients reach a replica, null if the configuration has none. */
export interface AddressBook {
  addressOf(replica: Replica): ServerAddress | null;
}

/** A refusal without a redirection. */
export function refusal(code: RetCode): Refusal {
  return { code, redirect: null };
}

/** Checks that this replica leads a Paxos group at this moment. Returns null if so. */
export function checkMaster(addresses: AddressBook, log: ReplicatedLog, group: number): Refusal | null {
  const mastership = log.mastership(group);
  if (mastership.role === 'master') return null;
  if (mastership.role === 'unknown') return refusal(RetCode.NO_MASTER);
  const master = log.replicas.find((replica) => replica.id === mastership.master);
  const redirect = master === undefined ? null : addresses.addressOf(master);
  if (redirect === null) return refusal(RetCode.RANGE_ADDR);
  return { code: RetCode.NOT_MASTER, redirect };
}

/** What a client hears of a proposal that failed; `whoLeads` says who leads by now, null if this replica does. */
export function proposalRefusal({ code }: PhxError, whoLeads: () => Refusal | null): Refusal {
  switch (code) {
    case 'PROPOSE_TIMEOUT':
      return refusal(RetCode.PROPOSE_TIMEOUT);
    case 'PROPOSE_FAST_REJECT':
      return refusal(RetCode.PROPOSE_FAST_REJECT);
    case 'SIZE_TOO_LARGE':
      return refusal(RetCode.SIZE_TOO_LARGE);
    case 'NOT_MASTER':
    case 'NO_MASTER':
      // Nothing was proposed. If this replica leads again by now, the client may just as well ask once more.
      return whoLeads() ?? refusal(RetCode.NO_MASTER);
    default:
      return refusal(RetCode.PROPOSE);
  }
}
