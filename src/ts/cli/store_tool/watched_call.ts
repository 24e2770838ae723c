/** Calls of the store service that may take long, but that must not wait long for a replica that is frozen. */
import { setTimeout as delay } from 'node:timers/promises';
import { PhxError } from '../../errors.js';
import { type Addr, encode } from '../../protocol/messages.js';
import { RetCode, retCodeName } from '../../protocol/ret_code.js';
import type { RpcClient } from '../../rpc/client/client.js';

/** Pause between two probes of a replica while a call is in flight. */
const PROBE_INTERVAL_MS = 1_000;
/** A replica that does not echo a probe within this time counts as frozen. */
const PROBE_TIMEOUT_MS = 4_000;

const REFUSAL_ADVICE: ReadonlyMap<number, string> = new Map([
  [RetCode.RANGE_TOPIC, 'it serves another topic; check -f and --topic'],
  [RetCode.RANGE_STORE, 'it belongs to another store; check -f and --store'],
  [RetCode.NO_MASTER, 'it is starting or knows no master; see "store_tool_main status", then try again'],
  [RetCode.PROPOSE_FAST_REJECT, 'it is busy; try again'],
]);

/** Calls a method of one replica. Throws like `RpcClient.call`, and RPC_TIMEOUT as soon as the replica stops answering probes. */
export async function watchedCall(
  client: Pick<RpcClient, 'call'>,
  address: Addr,
  method: string,
  body: Uint8Array,
  timeout_ms: number,
): ReturnType<RpcClient['call']> {
  const settled = new AbortController();
  const { signal } = settled;
  try {
    const call = client.call(address, 'store', method, body, { timeout_ms, signal });
    return await Promise.race([call, rejectWhenFrozen(client, address, method, signal)]);
  } finally {
    settled.abort();
  }
}

/** Describes a result code other than OK, with advice where there is some. */
export function refusalText(result: number): string {
  const advice = REFUSAL_ADVICE.get(result);
  return `refused with ${retCodeName(result)} (${result})${advice === undefined ? '' : `: ${advice}`}`;
}

async function rejectWhenFrozen(
  client: Pick<RpcClient, 'call'>,
  address: Addr,
  method: string,
  signal: AbortSignal,
): Promise<never> {
  const probe = encode('StringValue', { value: '' });
  for (;;) {
    await delay(PROBE_INTERVAL_MS, undefined, { signal });
    try {
      await client.call(address, 'store', 'PHXEcho', probe, { timeout_ms: PROBE_TIMEOUT_MS, signal });
    } catch (cause) {
      if (!(cause instanceof PhxError)) throw cause;
      // A replica that is shutting down refuses new connections, but still finishes the call.
      if (cause.code !== 'RPC_TIMEOUT') continue;
      const silence = `${address.ip}:${address.port} has not responded for ${PROBE_TIMEOUT_MS} ms`;
      throw new PhxError('RPC_TIMEOUT', `${silence}; it may still carry out ${method} when it resumes`, { cause });
    }
  }
}
