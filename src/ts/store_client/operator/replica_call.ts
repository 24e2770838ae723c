/**
 * This folder holds the client side of the operator methods, which `store_tool_main` and the gateway share. This file
 * calls one replica of a store. Some calls legitimately take minutes, so the timeout alone cannot detect a frozen
 * replica in good time. The caller therefore probes the replica with echo requests while a call is in flight.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { formatAddress as formatHostAndPort } from '../../common/net/address.js';
import { PhxError } from '../../errors.js';
import { type Addr, decode, encode } from '../../protocol/messages.js';
import { RetCode, retCodeName } from '../../protocol/ret_code.js';
import type { RpcClient } from '../../rpc/client/client.js';

const JSON_TIMEOUT_MS = 5_000;
const PROBE_INTERVAL_MS = 1_000;
/** A replica that does not echo a probe within this time counts as frozen. */
const PROBE_TIMEOUT_MS = 4_000;

const REFUSAL_ADVICE: ReadonlyMap<number, string> = new Map([
  [RetCode.RANGE_TOPIC, 'it serves another topic; check -f and --topic'],
  [RetCode.RANGE_STORE, 'it belongs to another store; check the addresses of the nodes'],
  [RetCode.NO_MASTER, 'it is starting or knows no master; check the status of the nodes, then try again'],
  [RetCode.PROPOSE_FAST_REJECT, 'it is busy; try again'],
]);

/** The part of `RpcClient` that these calls use. */
export type Client = Pick<RpcClient, 'call'>;

/** The outcome of a call. */
export interface Reply {
  /** The replica's `ip:port`. */
  readonly address: string;
  /** Null if the call failed. */
  readonly body: Uint8Array | null;
  /** The reason for the failure; empty on success. */
  readonly reason: string;
  /** The return code; null if no response arrived. */
  readonly result: number | null;
}

/** Formats an address as `ip:port`, with brackets around an IPv6 address. */
export function formatAddress({ ip, port }: Addr): string {
  return formatHostAndPort(ip, port);
}

/** Calls a method of the store service. Network errors, timeouts and refusals become a `Reply` without a body. */
export async function callReplica(
  client: Client,
  addr: Addr,
  method: string,
  request: Uint8Array,
  timeout_ms: number,
): Promise<Reply> {
  const address = formatAddress(addr);
  const call_ended = new AbortController();
  const { signal } = call_ended;
  try {
    const call = client.call(addr, 'store', method, request, { timeout_ms, signal });
    const { result, body } = await Promise.race([call, rejectWhenFrozen(client, addr, method, signal)]);
    if (result === RetCode.OK) return { address, body, reason: '', result };
    const advice = REFUSAL_ADVICE.get(result);
    const reason = `refused with ${retCodeName(result)} (${result})${advice === undefined ? '' : `: ${advice}`}`;
    return { address, body: null, reason, result };
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    return { address, body: null, reason: error.message, result: null };
  } finally {
    call_ended.abort();
  }
}

/**
 * Calls a method whose request and response are JSON inside a protobuf StringValue. Resolves to the parsed response,
 * which is not validated, or to the reason why the call failed.
 */
export async function callJson<Response extends object>(
  client: Client,
  addr: Addr,
  method: string,
  value: string,
  timeout_ms: number = JSON_TIMEOUT_MS,
): Promise<Response | string> {
  const { body, reason } = await callReplica(client, addr, method, encode('StringValue', { value }), timeout_ms);
  try {
    return body === null ? reason : JSON.parse(decode('StringValue', body).value);
  } catch (error) {
    if (error instanceof PhxError) return error.message;
    throw error;
  }
}

async function rejectWhenFrozen(client: Client, addr: Addr, method: string, signal: AbortSignal): Promise<never> {
  const probe = encode('StringValue', { value: '' });
  for (;;) {
    await delay(PROBE_INTERVAL_MS, undefined, { signal });
    try {
      await client.call(addr, 'store', 'PHXEcho', probe, { timeout_ms: PROBE_TIMEOUT_MS, signal });
    } catch (cause) {
      if (!(cause instanceof PhxError)) throw cause;
      // A replica that is shutting down refuses the probe's connection, but still finishes the original call. Only a
      // timeout therefore counts as frozen.
      if (cause.code !== 'RPC_TIMEOUT') continue;
      const problem = `${formatAddress(addr)} has not responded for ${PROBE_TIMEOUT_MS} ms`;
      throw new PhxError('RPC_TIMEOUT', `${problem}; it may still carry out ${method} when it resumes`, { cause });
    }
  }
}
