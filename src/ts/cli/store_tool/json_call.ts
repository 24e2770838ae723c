/** Methods of the store service whose requests and answers are JSON in a StringValue. */
import { PhxError } from '../../errors.js';
import { type Addr, decode, encode } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { RpcClient } from '../../rpc/client/client.js';
import { refusalText, watchedCall } from './watched_call.js';

const TIMEOUT_MS = 5_000;

/** What a replica answers, as its method says it does; or why there is no answer. */
export async function callJson<Answer extends object>(
  client: Pick<RpcClient, 'call'>,
  address: Addr,
  method: string,
  value: string,
  timeout_ms: number = TIMEOUT_MS,
): Promise<Answer | string> {
  try {
    const { result, body } = await watchedCall(client, address, method, encode('StringValue', { value }), timeout_ms);
    if (result !== RetCode.OK) return refusalText(result);
    return JSON.parse(decode('StringValue', body).value);
  } catch (error) {
    if (error instanceof PhxError) return error.message;
    throw error;
  }
}

/** Asks all replicas at once, so that frozen ones cost one time limit in total. `place` is a replica's ip:port. */
export function askAllJson<Answer extends object>(
  client: Pick<RpcClient, 'call'>,
  addresses: readonly Addr[],
  method: string,
  value: string,
  timeout_ms: number = TIMEOUT_MS,
): Promise<{ place: string; answer: Answer | string }[]> {
  return Promise.all(
    addresses.map(async (address) => ({
      place: `${address.ip}:${address.port}`,
      answer: await callJson<Answer>(client, address, method, value, timeout_ms),
    })),
  );
}

/** The closing line of a command that needs the master of every Paxos group. `groups` is 0 if no replica answered. */
export function coverageLine(reached: number, groups: number, done: string): string {
  if (groups === 0) return 'no replica answered: check "store_tool_main status", then repeat the command';
  const advice = ': no master answered for the others; check "store_tool_main masters", then repeat the command';
  return `${reached} of ${groups} Paxos groups were ${done}${reached === groups ? '' : advice}`;
}
