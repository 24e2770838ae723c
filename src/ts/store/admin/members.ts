/** The RPC method Members: says who takes part in the Paxos groups, and changes it for operators. */
import { PhxError } from '../../errors.js';
import { replicaNumberOf } from '../../paxos/core/member_ids.js';
import type { ReconfigureOutcome, TargetRole } from '../../paxos/membership/reconfigure.js';
import type { PaxosNode } from '../../paxos/node.js';
import { decode, encode, type Init, type MembersResponse } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { RpcAnswer } from '../../rpc/server/server.js';
import type { StoreView } from '../config/store_view.js';

/** Places of `MembersRequest.wanted`. */
const WANTED: readonly (TargetRole | null)[] = [null, 'voter', 'learner', 'none'];
/** Places of `GroupMembers.outcome`. */
const OUTCOMES: readonly (ReconfigureOutcome['type'] | null)[] = [null, 'done', 'changed', 'waits', 'refused'];

const NOTHING: readonly Uint8Array[] = [];

export class StoreMembers {
  readonly #view: () => Pick<StoreView, 'topic_id' | 'store_id'>;
  #node: PaxosNode | null = null;
  #mismatch = '';

  constructor(view: () => Pick<StoreView, 'topic_id' | 'store_id'>) {
    this.#view = view;
  }

  /** From now on there is something to tell. */
  serve(node: PaxosNode): void {
    this.#node = node;
  }

  /** Calls `warn` when the configuration and the members begin to differ, or do in another way. To be called from time to time. */
  watch(warn: (line: string) => void): void {
    const mismatch = this.#node?.membership.config_drift ?? '';
    if (mismatch === this.#mismatch) return;
    this.#mismatch = mismatch;
    if (mismatch !== '') warn(`the configuration and the members of the store differ: ${mismatch}`);
  }

  /** Answers a request. Throws PhxError PROTOBUF_PARSE if it is none. */
  async answer(body: Uint8Array): Promise<RpcAnswer> {
    const { topic_id, store_id, wanted: number, place } = decode('MembersRequest', body);
    const view = this.#view();
    if (topic_id !== view.topic_id) return { result: RetCode.RANGE_TOPIC, body: NOTHING };
    if (store_id !== view.store_id) return { result: RetCode.RANGE_STORE, body: NOTHING };
    const wanted = WANTED[number];
    if (wanted === undefined) return { result: RetCode.RANGE_ADDR, body: NOTHING };
    const node = this.#node;
    if (node === null) return { result: RetCode.NO_MASTER, body: NOTHING };
    const outcomes = wanted === null ? new Map<number, ReconfigureOutcome>() : await bring(node, place, wanted);
    if (outcomes === null) return { result: RetCode.PROPOSE_FAST_REJECT, body: NOTHING };
    return { result: RetCode.OK, body: [encode('MembersResponse', responseOf(node, outcomes))] };
  }
}

/** Null while another request changes the members here. */
async function bring(
  node: PaxosNode,
  place: number,
  wanted: TargetRole,
): Promise<ReadonlyMap<number, ReconfigureOutcome> | null> {
  try {
    return await node.membership.reconfigure(place, wanted);
  } catch (error) {
    if (error instanceof PhxError && error.code === 'MEMBERS_PENDING') return null;
    throw error;
  }
}

function responseOf(node: PaxosNode, outcomes: ReadonlyMap<number, ReconfigureOutcome>): Init<MembersResponse> {
  const { membership } = node;
  const groups = membership.newest.map(({ chosen_at, members }, group_id) => {
    const outcome = outcomes.get(group_id);
    return {
      group_id,
      master: masterOf(node, group_id),
      chosen_at: BigInt(chosen_at),
      members: members.map(({ id, role, birth, host, port }) => {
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
  return outcome.type === 'changed' ? outcome.what : outcome.why;
}
