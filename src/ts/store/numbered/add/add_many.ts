/** AddMany: several Adds in one request. Each is validated, proposed and answered like a separate Add. */
import { ADDS_MAX } from '../../../protocol/limits.js';
import { decode, encode } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { RpcAnswer } from '../../../rpc/server/server.js';
import { partReply } from '../reply.js';

/**
 * Calls `add` for every Add in the same event-loop turn, so that one Paxos instance can batch them. Rejects with
 * PhxError PROTOBUF_PARSE, and adds nothing, if the outer request is malformed.
 */
export async function addMany(body: Uint8Array, add: (body: Uint8Array) => Promise<RpcAnswer>): Promise<RpcAnswer> {
  const { adds } = decode('AddManyRequest', body);
  if (adds.length > ADDS_MAX) return { result: RetCode.SIZE_TOO_LARGE, body: [] };
  const answers = await Promise.all(adds.map((each) => partReply(add(each))));
  // A successful Add has copied its items into the chosen value, so the server may reuse the request's buffer.
  const can_reuse_request = answers.every(({ result }) => result === RetCode.OK);
  return { result: RetCode.OK, body: [encode('ManyResponse', { answers })], can_reuse_request };
}
