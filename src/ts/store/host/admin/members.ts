import type { Logger } from '../../../common/diagnostics/logger.js';
import { PhxError } from '../../../errors.js';
import { replicaNumberOf } from '../../../paxos/core/member_ids.js';
import type { ReconfigureOutcome, TargetRole } from '../../../paxos/membership/reconfigure.js';
import type { PaxosNode } from '../../../paxos/node.js';
import { decode, encode, type Init, type MembersResponse } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { RpcAnswer } from '../../../rpc/server/server.js';
import { checkStore } from '../../shared/admission.js';
import type { StoreView } from '../config/store_view.js';

/** Indexed by the wire value of `MembersRequest.wanted`. Null requests no change. */
const ROLES: readonly (TargetRole | null)[] = [null, 'voter', 'learner', 'none'];
/** Indexed by the wire value of `GroupMembers.outcome`. */
const OUTCOMES: readonly (ReconfigureOutcome['type'] | null)[] = [null, 'done', 'changed', 'waits', 'refused'];

const EMPTY_BODY: readonly Uint8Array[] = [];

/** The Members RPC method: lists the members of the Paxos groups, and changes a replica's role for an operator. */
export class MembersService {
  readonly #view: () => Pick<StoreView, 'topic_id' | 'store_id'>;
  #node: PaxosNode | null = null;
  #mismatch = '';

  constructor(view: () => Pick<StoreView, 'topic_id' | 'store_id'>) {
    this.#view = view;
  }

  /** Starts serving requests. Until then, the method replies NO_MASTER. */
  serve(node: PaxosNode): void {
    this.#node = node;
  }

  /**
   * Logs a warning when the membership starts to differ from the configuration, or the difference changes. Call it
   * periodically.
   */
  watch(logger: Logger): void {
    const mismatch = this.#node?.membership.config_drift ?? '';
    if (mismatch === this.#mismatch) return;
    this.#mismatch = mismatch;
    if (mismatch !== '') logger.warn({ mismatch }, 'the store membership differs from the configuration');
  }

  /** Handles a Members request. Rejects with PhxError PROTOBUF_PARSE if it is malformed. */
  async answer(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('MembersRequest', body);
    const refused = checkStore(this.#view(), request);
    if (refused !== null) return { result: refused.code, body: EMPTY_BODY };
    const wanted = ROLES[request.wanted];
    if (wanted === undefined) return { result: RetCode.RANGE_ADDR, body: EMPTY_BODY };
    const node = this.#node;
    if (node === null) return { result: RetCode.NO_MASTER, body: EMPTY_BODY };
    // `place` is the wire name for the number of the replica whose role is to change.
    const outcomes =
      wanted === null ? new Map<number, ReconfigureOutcome>() : await changeRole(node, request.place, wanted);
    if (outcomes === null) return { result: RetCode.PROPOSE_FAST_REJECT, body: EMPTY_BODY };
    return { result: RetCode.OK, body: [encode('MembersResponse', responseOf(node, outcomes))] };
  }
}

/** Returns the outcome for each Paxos group, or null while another membership change is in flight on this replica. */
async function changeRole(
  node: PaxosNode,
  replica: number,
  wanted: TargetRole,
): Promise<ReadonlyMap<number, ReconfigureOutcome> | null> {
  try {
    return await node.membership.reconfigure(replica, wanted);
  } catch (error) {
    if (error instanceof PhxError && error.code === 'MEMBERS_PENDING') return null;
    throw error;
  }
}

/**
 * Builds the reply. Some fields keep the wire names of release 0.1.0: `place` is a replica number, `places` the number
 * of configured replicas, `birth` a member's incarnation (the random id of its data folder), `obstacle` the reason why
 * this replica is not ready, and `mismatch` how its configuration differs from the membership.
 */
function responseOf(node: PaxosNode, outcomes: ReadonlyMap<number, ReconfigureOutcome>): Init<MembersResponse> {
  const { membership } = node;
  const groups = membership.newest.map(({ chosen_at, members }, group_id) => {
    const outcome = outcomes.get(group_id);
    return {
      group_id,
      master: masterOf(node, group_id),
      chosen_at: BigInt(chosen_at),
      members: members.map(({ id, role, incarnation: birth, host, port }) => {
        return { member_id: id, place: replicaNumberOf(id), votes: role === 'voter', birth, host, paxos_port: port };
      }),
      outcome: OUTCOMES.indexOf(outcome?.type ?? null),
      detail: detailOf(outcome),
    };
  });
  return {
    place: node.self,
    places: node.replicas.length,
    votes: node.votes,
    obstacle: node.not_ready_reason,
    mismatch: membership.config_drift,
    groups,
    joining: [...membership.joining_replicas],
  };
}

function masterOf(node: PaxosNode, group: number): number {
  const mastership = node.mastership(group);
  if (mastership.role === 'master') return node.self;
  return mastership.role === 'follower' ? mastership.master : 0;
}

function detailOf(outcome: ReconfigureOutcome | undefined): string {
  if (outcome === undefined || outcome.type === 'done') return '';
  return outcome.type === 'changed' ? outcome.description : outcome.reason;
}
