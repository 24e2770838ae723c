/**
 * The RPC method `Upgrade` of stores and lock servers. It reports or raises the feature level, which limits the data
 * formats that the replicas may write, so that older releases can read them. The request and the response are JSON in a
 * StringValue.
 */
import { PhxError } from '../errors.js';
import { isCount } from '../paxos/bootstrap/node_report.js';
import type { PaxosNode } from '../paxos/node.js';
import { decode, encode } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import type { RpcAnswer } from '../rpc/server/server.js';

/** Identifies the replicas of one store or one lock. */
export interface ClusterId {
  readonly topic_id: number;
  /** The `store_id` or `lock_id`. */
  readonly id: number;
}

/**
 * Asks a replica to raise the feature level of the Paxos groups that it leads to `level`. Level 0 only asks for the
 * current state.
 */
export interface UpgradeRequest extends ClusterId {
  readonly level: number;
}

/** A replica's state after an `UpgradeRequest`. */
export interface UpgradeResponse {
  readonly replica: number;
  /** The highest feature level that the replica supports. */
  readonly level_max: number;
  /** The feature level of each Paxos group, as far as the replica has applied its log. */
  readonly levels: readonly number[];
  /** The replica numbers of all members. */
  readonly members: readonly number[];
  /** The reasons why the replica refuses to raise the level; empty if it does not refuse. */
  readonly refusals: readonly string[];
}

/** Answers an `Upgrade` call. `node` is null while the replica reads its log. Throws PROTOBUF_PARSE for a malformed request. */
export async function answerUpgrade(
  body: Uint8Array,
  cluster: ClusterId,
  node: Pick<PaxosNode, 'self' | 'upgrade'> | null,
): Promise<RpcAnswer> {
  const { topic_id, id, level } = parseRequest(decode('StringValue', body).value);
  if (topic_id !== cluster.topic_id) return { result: RetCode.RANGE_TOPIC, body: [] };
  if (id !== cluster.id) return { result: RetCode.ARG, body: [] };
  if (node === null) return { result: RetCode.NO_MASTER, body: [] };
  const refusals = await node.upgrade.raise(level);
  const { level_max, levels, members } = node.upgrade;
  const response: UpgradeResponse = { replica: node.self, level_max, levels, members, refusals };
  return { result: RetCode.OK, body: [encode('StringValue', { value: JSON.stringify(response) })] };
}

function parseRequest(json: string): UpgradeRequest {
  let cause: unknown;
  try {
    const { topic_id, id, level } = JSON.parse(json);
    if (isCount(topic_id) && isCount(id) && isCount(level)) return { topic_id, id, level };
  } catch (error) {
    cause = error;
  }
  throw new PhxError('PROTOBUF_PARSE', 'an Upgrade request needs the numbers topic_id, id and level', { cause });
}
