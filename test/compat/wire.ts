/** An RPC client that uses the protobuf definitions of release 0.1.0, and none of this checkout's codecs. */
import { readFileSync } from 'node:fs';
import { request } from 'node:http';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import protobuf from 'protobufjs';
import { until } from '../support/waiting.js';
import { FIXTURES, HOST, type Server, TOPIC_ID } from './deployment.js';

/** NOT_MASTER and NO_MASTER: the request had no effect, and another replica may take it. */
const TRY_ANOTHER = [10102, 10105];

let released: protobuf.Root | undefined;

/** A return code and a decoded response. 64-bit numbers are decimal strings, and bytes are base64. */
export interface Reply<T> {
  readonly result: number;
  readonly body: T;
}

/** Loads .proto files of a build, given relative to its proto/ folder. */
export function loadProto(build: string, files: readonly string[]): protobuf.Root {
  const root = new protobuf.Root();
  root.resolvePath = (_, target) => join(build, 'proto', target);
  return root.loadSync([...files], { keepCase: true });
}

/** Posts a body to an RPC route. The result is NaN if the response has no return code. */
export function post(server: Server, method: string, body: Uint8Array): Promise<Reply<Buffer>> {
  const path = `/phxqueue_phxrpc/${server.kind}/${method}`;
  return new Promise((resolve, reject) => {
    const call = request({ host: HOST, port: server.port, method: 'POST', path, agent: false }, (response) => {
      const result = Number(response.headers['x-phxrpc-result']);
      buffer(response).then((bytes) => resolve({ result, body: bytes }), reject);
    });
    call.on('error', reject).end(body);
  });
}

/** Calls a method on one server. The ids of topic, store and lock are filled in. */
export async function call<T>(server: Server, method: string, fields: object = {}): Promise<Reply<T>> {
  released ??= protobuf.Root.fromJSON(JSON.parse(readFileSync(join(FIXTURES, 'rpc.json'), 'utf8'))).resolveAll().root;
  const service = released.lookupService(server.kind.replace(/^./, (first) => first.toUpperCase()));
  const { resolvedRequestType: input, resolvedResponseType: output } = service.methods[method] ?? {};
  if (!input || !output) throw new Error(`release 0.1.0 has no method ${method}`);
  const message = input.fromObject({ topic_id: TOPIC_ID, store_id: 1, lock_id: 1, ...fields });
  const { result, body } = await post(server, method, input.encode(message).finish());
  const decoded = output.toObject(output.decode(body), { longs: String, bytes: String, arrays: true });
  return { result, body: JSON.parse(JSON.stringify(decoded)) };
}

/** Calls a method on each running replica in turn, until the master answers. */
export async function callMaster<T>(replicas: readonly Server[], method: string, fields: object): Promise<Reply<T>> {
  const replies: Reply<T>[] = [];
  await until(`a master answers ${method}`, async () => {
    for (const server of replicas.filter(({ running }) => running)) {
      const reply = await call<T>(server, method, fields);
      if (!TRY_ANOTHER.includes(reply.result)) return replies.push(reply) > 0;
    }
    return false;
  });
  const [reply] = replies;
  if (reply === undefined) throw new Error(`no master answered ${method}`);
  return reply;
}

/** Like `callMaster`, but resolves to the response and throws unless the return code is 0. */
export async function succeed<T>(replicas: readonly Server[], method: string, fields: object): Promise<T> {
  const { result, body } = await callMaster<T>(replicas, method, fields);
  if (result !== 0) throw new Error(`${method} failed with ${result}`);
  return body;
}

/** Calls one of the methods that carry JSON in a StringValue. */
export async function callJson<T>(server: Server, method: string, value: object | number): Promise<T> {
  const { result, body } = await call<{ value: string }>(server, method, { value: JSON.stringify(value) });
  if (result !== 0) throw new Error(`${method} failed with ${result}`);
  return JSON.parse(body.value);
}
