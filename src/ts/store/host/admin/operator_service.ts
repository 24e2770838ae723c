/** This folder holds the RPC methods for operators, which `store_tool_main` calls. */
import type { Logger } from '../../../common/diagnostics/logger.js';
import type { LeaderTransfers } from '../../../paxos/driver/leader_transfers.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import { decode, encode, type HandOverRequest } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { RpcAnswer } from '../../../rpc/server/server.js';
import { checkStore } from '../../shared/admission.js';
import type { StoreView } from '../config/store_view.js';

/** Dependencies of {@link OperatorService}. */
export interface OperatorServiceOptions {
  readonly view: () => Pick<StoreView, 'topic_id' | 'store_id'>;
  /** Returns the contents of `/status`. */
  readonly status: () => Readonly<Record<string, unknown>>;
  readonly logger: Logger;
}

/** The part of a Paxos node that leadership transfers need. */
type Leadership = Pick<ReplicatedLog, 'groups' | 'mastership'> & {
  readonly leader_transfers: Pick<LeaderTransfers, 'transfer'>;
};

/** The RPC methods Status and HandOver (leadership transfer). HandOver replies NO_MASTER until `serve` is called. */
export class OperatorService {
  readonly methods = {
    Status: (body: Uint8Array): Promise<RpcAnswer> => this.#status(body),
    HandOver: (body: Uint8Array): Promise<RpcAnswer> => this.#handOver(body),
  };
  readonly #options: OperatorServiceOptions;
  #node: Leadership | null = null;
  #is_transferring = false;

  constructor(options: OperatorServiceOptions) {
    this.#options = options;
  }

  serve(node: Leadership): void {
    this.#node = node;
  }

  async #status(body: Uint8Array): Promise<RpcAnswer> {
    const refused = checkStore(this.#options.view(), decode('StatusRequest', body));
    if (refused !== null) return emptyReply(refused.code);
    const json = JSON.stringify(this.#options.status());
    return { result: RetCode.OK, body: [encode('StatusResponse', { json })] };
  }

  async #handOver(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('HandOverRequest', body);
    const refused = checkStore(this.#options.view(), request);
    if (refused !== null) return emptyReply(refused.code);
    if (this.#node === null) return emptyReply(RetCode.NO_MASTER);
    // One request at a time, because two requests with different targets would undo each other's transfers.
    if (this.#is_transferring) return emptyReply(RetCode.PROPOSE_FAST_REJECT);
    this.#is_transferring = true;
    try {
      return await this.#transfer(this.#node, request);
    } finally {
      this.#is_transferring = false;
    }
  }

  /**
   * Transfers the Paxos groups one by one, so that only one of them is unavailable at a time. `place` is the wire name
   * for the number of the target replica.
   */
  async #transfer(node: Leadership, { group_ids, place: replica }: HandOverRequest): Promise<RpcAnswer> {
    const all = Array.from({ length: node.groups }, (_, group) => group);
    const wanted = group_ids.length === 0 ? all : all.filter((group) => group_ids.includes(group));
    const handed_over: number[] = [];
    const failed: number[] = [];
    for (const group of wanted) {
      if (node.mastership(group).role !== 'master') continue;
      const done = await node.leader_transfers.transfer(group, replica === 0 ? null : replica);
      (done ? handed_over : failed).push(group);
    }
    if (handed_over.length > 0) {
      const to = replica === 0 ? 'any' : replica;
      this.#options.logger.info({ groups: handed_over, to }, 'transferred leadership at the request of an operator');
    }
    return { result: RetCode.OK, body: [encode('HandOverResponse', { handed_over, failed })] };
  }
}

function emptyReply(result: RetCode): RpcAnswer {
  return { result, body: [] };
}
