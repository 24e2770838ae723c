/** Calls the HTTP API in protobuf. It uses protobufjs and proto/stream.proto, and none of the server's codecs. */
import { fileURLToPath } from 'node:url';
import protobuf from 'protobufjs';

const PROTO_FILE = fileURLToPath(new URL('../../proto/stream.proto', import.meta.url));
/** The messages of proto/stream.proto. */
export const SCHEMA = new protobuf.Root().loadSync(PROTO_FILE, { keepCase: true }).resolveAll();

const MESSAGES = {
  messages: { request: 'SendCall', reply: 'Results' },
  receive: { request: 'ReceiveCall', reply: 'Delivery' },
  ack: { request: 'SettleCall', reply: 'Results' },
  nack: { request: 'SettleCall', reply: 'Results' },
  extend: { request: 'SettleCall', reply: 'Results' },
  release: { request: 'SettleCall', reply: 'Results' },
  steps: { request: 'StepCall', reply: 'StepReply' },
  suspend: { request: 'StepCall', reply: 'StepReply' },
  spawn: { request: 'SpawnCall', reply: 'StepReply' },
};

/** The last part of the path of a route that takes protobuf. */
export type ProtobufRoute = keyof typeof MESSAGES;

/** A decoded reply. Its bytes are in base64, and it lacks empty lists and maps. */
export interface ProtobufReply {
  readonly status: number;
  readonly headers: Headers;
  readonly body: ReturnType<protobuf.Type['toObject']>;
}

/** Encodes the request of a route. A field of bytes takes a buffer or base64. */
export function encodeRequest(route: ProtobufRoute, request: object): Buffer {
  const type = SCHEMA.lookupType(MESSAGES[route].request);
  return Buffer.from(type.encode(type.fromObject(request)).finish());
}

/** Posts a request, or a buffer as it is, to a route of a queue. Rejects if the reply is not protobuf. */
export async function postProtobuf(
  queue_url: string,
  route: ProtobufRoute,
  request: object,
  request_headers: Readonly<Record<string, string>> = {},
): Promise<ProtobufReply> {
  const response = await fetch(`${queue_url}/${route}`, {
    method: 'POST',
    headers: { 'content-type': 'application/x-protobuf', ...request_headers },
    body: Buffer.isBuffer(request) ? request : encodeRequest(route, request),
  });
  const { ok, status, headers } = response;
  const bytes = Buffer.from(await response.arrayBuffer());
  if (headers.get('content-type') !== 'application/x-protobuf') throw new Error(`the reply is not protobuf: ${bytes}`);
  const type = SCHEMA.lookupType(ok ? MESSAGES[route].reply : 'Problem');
  return { status, headers, body: type.toObject(type.decode(bytes), { longs: Number, bytes: String }) };
}
