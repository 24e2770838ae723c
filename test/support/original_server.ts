/** Servers that behave as those of the C++ original do: HTTP/1.0 replies with no Date or Connection header. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import type { ExecutionContext } from 'ava';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { type Addr, decode, encode, type StringInfo } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import type { RpcReply } from '../../src/ts/rpc/client/call.js';

const ANY_VERSION = UINT64_MAX;

/** Returns the reply to a call, or null to simulate a frozen server that never replies. */
export type Answer = (method: string, body: Uint8Array) => RpcReply | null;

/** Starts an imitation of a C++ server that replies with `answer`. It listens on loopback until the test ends. */
export async function originalServer(t: ExecutionContext, answer: Answer): Promise<Addr> {
  const server = createServer(async (request) => {
    const body = await buffer(request).catch(() => null);
    const reply = body === null ? null : answer(request.url?.split('/').at(-1) ?? '', body);
    if (reply === null) return;
    const head = `HTTP/1.0 200 OK\r\nX-PHXRPC-Result: ${reply.result}\r\nContent-Length: ${reply.body.length}\r\n\r\n`;
    request.socket.write(Buffer.concat([Buffer.from(head), reply.body]));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { ip: '127.0.0.1', port, paxos_port: port - 20_000 };
}

/**
 * Imitates the C++ original's lock table. The reply to a write has no version, and a write to a missing key succeeds
 * whatever version it expects. Leases never expire in this imitation.
 */
export class OriginalLocks {
  readonly records = new Map<string, StringInfo>();
  #instance = 100n;

  readonly answer = (method: string, body: Uint8Array): RpcReply => {
    // The protocol calls a key-value entry a "string". LockInfo and StringKeyInfo have the wire layout of StringInfo,
    // so the GetString and SetString messages can decode the requests of all methods.
    if (method.startsWith('Get')) {
      const string_info = this.records.get(decode('GetStringRequest', body).key);
      const result = string_info === undefined ? RetCode.KEY_NOT_EXIST : RetCode.OK;
      return { result, body: encode('GetStringResponse', { string_info, redirect_addr: {} }) };
    }
    const { string_info } = decode('SetStringRequest', body);
    const result = string_info === undefined ? RetCode.KEY : this.write(string_info);
    return { result, body: encode('SetStringResponse', { redirect_addr: {} }) };
  };

  /** Returns the result code. */
  write(info: StringInfo): number {
    const stored = this.records.get(info.key);
    if (stored !== undefined && ![ANY_VERSION, stored.version].includes(info.version)) return RetCode.VERSION_NOT_EQUAL;
    this.#instance += 7n;
    if (info.lease_time_ms === 0n) this.records.delete(info.key);
    else this.records.set(info.key, { ...info, version: this.#instance });
    return RetCode.OK;
  }
}
