/** The format of the conversation in version 2 of the stream that release 0.4.0 recorded, and a codec for it. */
import { join } from 'node:path';
import { CURRENT } from '../deployment.js';
import { fixtureFolder } from '../names/releases.js';
import { loadProto } from '../wire.js';

/** The file with the `Exchange`s of one stream, in order. */
export const PARTS_FILE = join(fixtureFolder('0.4.0'), 'stream_parts.json');
/** The subprotocols that the release's SDK offers. */
export const PROTOCOLS = ['phxqueue.v1', 'phxqueue.v2'];

/** One WebSocket message of the client, and those that the server sent before the next one, in hexadecimal. */
export interface Exchange {
  readonly call: string;
  readonly replies: readonly string[];
}

/** A `Part` of proto/stream.proto, with its payload decoded. */
export interface Part {
  readonly id: number;
  readonly kind?: string;
  readonly status?: number;
  readonly confirm_id?: number;
  readonly continues?: boolean;
  readonly payload?: { readonly messages?: readonly { readonly receipt: string }[] };
}

/** The message types of the payloads of a call and of its reply, by the call's kind. */
const PAYLOAD_TYPES: Readonly<Record<string, readonly [call: string, reply: string]>> = {
  SEND: ['SendCall', 'Results'],
  RECEIVE: ['ReceiveCall', 'Delivery'],
  SUBSCRIBE: ['ReceiveCall', 'Delivery'],
  ACK: ['SettleCall', 'Results'],
  NACK: ['SettleCall', 'Results'],
  EXTEND: ['SettleCall', 'Results'],
  RELEASE: ['SettleCall', 'Results'],
  WATCH: ['SettleCall', 'Notices'],
  STEP: ['StepCall', 'StepReply'],
  SUSPEND: ['StepCall', 'StepReply'],
  SPAWN: ['SpawnCall', 'StepReply'],
};

const root = loadProto(CURRENT, ['stream.proto']);

function decodeAs<Value>(name: string, bytes: Uint8Array): Value {
  const type = root.lookupType(name);
  return type.toObject(type.decode(bytes), { longs: Number, enums: String, bytes: String }) as Value;
}

function encodeAs(name: string, value: object): Buffer {
  const type = root.lookupType(name);
  return Buffer.from(type.encode(type.fromObject(value)).finish());
}

/** Reads the messages of one stream with protobufjs, as a client of another author would. */
export class PartReader {
  /** The payload type of the replies to each call. */
  readonly #reply_types = new Map<number, string>();

  /** Decodes a WebSocket message. A reply can be decoded only after its call. */
  decode(bytes: Buffer): Part[] {
    const { parts } = decodeAs<{ parts: (Omit<Part, 'payload'> & { payload?: string })[] }>('Parts', bytes);
    return parts.map(({ payload = '', ...part }) => {
      const [call, reply] = PAYLOAD_TYPES[part.kind ?? ''] ?? [];
      if (reply !== undefined) this.#reply_types.set(part.id, reply);
      const { status } = part;
      const type = status === undefined ? call : status >= 400 ? 'Problem' : this.#reply_types.get(part.id);
      return type === undefined ? part : { ...part, payload: decodeAs<object>(type, Buffer.from(payload, 'base64')) };
    });
  }
}

/** Encodes decoded calls as one WebSocket message. */
export function encodeCalls(calls: readonly Part[]): Buffer {
  const parts = calls.map(({ payload, ...part }) => {
    const [type] = PAYLOAD_TYPES[part.kind ?? ''] ?? [];
    return type === undefined ? part : { ...part, payload: encodeAs(type, payload ?? {}) };
  });
  return encodeAs('Parts', { parts });
}
