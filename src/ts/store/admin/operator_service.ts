/** RPC methods for operators: how a replica stands, and letting others lead. `store_tool_main` calls them. */
import type { Logger } from '../../common/logger.js';
import type { LeaderTransfers } from '../../paxos/driver/leader_transfers.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import { decode, encode, type HandOverRequest } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { groupList } from '../../replica/leadership/master_watch.js';
import type { RpcAnswer } from '../../rpc/server/server.js';
import type { StoreView } from '../config/store_view.js';

export interface OperatorServiceOptions {
  readonly view: () => Pick<StoreView, 'topic_id' | 'store_id'>;
  /** The status page. */
  readonly status: () => Readonly<Record<string, unknown>>;
  readonly logger: Logger;
}

/** The part of a node that is asked. */
export type Leadership = Pick<ReplicatedLog, 'groups' | 'mastership'> & {
  readonly leader_transfers: Pick<LeaderTransfers, 'transfer'>;
};

/** See the head of this file. Until `serve` is called there is nothing to hand over. */
export class OperatorService {
  readonly methods = {
    Status: (body: Uint8Array): Promise<RpcAnswer> => this.#status(body),
    HandOver: (body: Uint8Array): Promise<RpcAnswer> => this.#handOver(body),
  };
  readonly #options: OperatorServiceOptions;
  #node: Leadership | null = null;
  #handing_over = false;

  constructor(options: OperatorServiceOptions) {
    this.#options = options;
  }

  serve(node: Leadership): void {
    this.#node = node;
  }

  async #status(body: Uint8Array): Promise<RpcAnswer> {
    const refused = this.#refusal(decode('StatusRequest', body));
    if (refused !== null) return refused;
    const json = JSON.stringify(this.#options.status());
    return { result: RetCode.OK, body: [encode('StatusResponse', { json })] };
  }

  async #handOver(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('HandOverRequest', body);
    const refused = this.#refusal(request);
    if (refused !== null) return refused;
    if (this.#node === null) return refusal(RetCode.NO_MASTER);
    // One at a time: two that want the same group elsewhere would undo each other's work.
    if (this.#handing_over) return refusal(RetCode.PROPOSE_FAST_REJECT);
    this.#handing_over = true;
    try {
      return await this.#hand(this.#node, request);
    } finally {
      this.#handing_over = false;
    }
  }

  /** One after the other: only one group at a time has a pause. */
  async #hand(node: Leadership, { group_ids, place }: HandOverRequest): Promise<RpcAnswer> {
    const all = Array.from({ length: node.groups }, (_, group) => group);
    const wanted = group_ids.length === 0 ? all : all.filter((group) => group_ids.includes(group));
    const handed_over: number[] = [];
    const failed: number[] = [];
    for (const group of wanted) {
      if (node.mastership(group).role !== 'master') continue;
      const done = await node.leader_transfers.transfer(group, place === 0 ? null : place);
      (done ? handed_over : failed).push(group);
    }
    if (handed_over.length > 0) {
      const to = place === 0 ? 'other replicas' : `replica ${place}`;
      this.#options.logger.info(`an operator had ${groupList(handed_over)} handed over to ${to}`);
    }
    return { result: RetCode.OK, body: [encode('HandOverResponse', { handed_over, failed })] };
  }

  #refusal({ topic_id, store_id }: { readonly topic_id: number; readonly store_id: number }): RpcAnswer | null {
    const view = this.#options.view();
    if (topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
    return store_id === view.store_id ? null : refusal(RetCode.RANGE_STORE);
  }
}

function refusal(result: RetCode): RpcAnswer {
  return { result, body: [] };
}
