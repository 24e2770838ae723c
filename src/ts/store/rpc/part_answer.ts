import { PhxError } from '../../errors.js';
import type { PartAnswer } from '../../protocol/messages.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { RpcAnswer } from '../../rpc/server/server.js';

/** What fails one of them leaves the others alone. */
export async function answerOf(answered: Promise<RpcAnswer>): Promise<PartAnswer> {
  try {
    const { result, body } = await answered;
    return { result, response: Buffer.concat(body) };
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    const result = error.code === 'PROTOBUF_PARSE' ? TransportResult.BAD_REQUEST : RetCode.SYS;
    return { result, response: new Uint8Array() };
  }
}
