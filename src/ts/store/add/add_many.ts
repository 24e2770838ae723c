/** AddMany: several Adds in one body, each checked, proposed and answered as one that comes by itself. */
import { ADDS_MAX } from '../../protocol/limits.js';
import { decode, encode } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { RpcAnswer } from '../../rpc/server/server.js';
import { answerOf } from '../rpc/part_answer.js';

/**
 * Hands all Adds of a request to `add` in this turn, so that one Paxos instance takes them. Rejects with PhxError PROTOBUF_PARSE,
 * and nothing was added, if the request itself is malformed.
 */
export async function addMany(body: Uint8Array, add: (body: Uint8Array) => Promise<RpcAnswer>): Promise<RpcAnswer> {
  const { adds } = decode('AddManyRequest', body);
  if (adds.length > ADDS_MAX) return { result: RetCode.SIZE_TOO_LARGE, body: [] };
  const answers = await Promise.all(adds.map((each) => answerOf(add(each))));
  // The items of an Add that is done were copied into the value that Paxos chose.
  const can_reuse_request = answers.every(({ result }) => result === RetCode.OK);
  return { result: RetCode.OK, body: [encode('ManyResponse', { answers })], can_reuse_request };
}
