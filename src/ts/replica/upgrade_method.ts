/**
 * The RPC method `Upgrade` of stores and lock servers. It reports or raises the feature level, which limits the data
 * formats that the replicas may write, so that older releases can read them. The request and the response are JSON in a
 * StringValue.
 */
import { PhxError } from '../errors.js';
import { isCount } from '../paxos/bootstrap/node_report.js';
import type { PaxosNode } from '../paxos/node.js';
import { decode, encode } from '../protocol/messages.js';
import type { ClusterId, UpgradeRequest, UpgradeResponse } from '../protocol/operator.js';
import { RetCode } from '../protocol/ret_code.js';
import type { RpcAnswer } from '../rpc/server/server.js';

export type { ClusterId };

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
