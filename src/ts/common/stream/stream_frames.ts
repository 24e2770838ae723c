/**
 * The limits of the WebSocket between the SDK and a gateway, and the frames of its version 1 (proto/stream.proto). The
 * encoder is written out here, because protobufjs would be most of the SDK's size.
 */
import { Table } from '../encoding/table_codec.js';

/** The path of the WebSocket. */
export const STREAM_PATH = '/v1/stream';
/** The reply header with which a server offers the stream. */
export const STREAM_HEADER = 'phxqueue-stream';
/** The largest payload of a call. A larger request needs HTTP, where it delays no other call. */
export const STREAM_JSON_BYTES_MAX = 256 * 1024;
/** The most calls in progress on one stream. */
export const STREAM_CALLS_MAX = 1_024;
/** The range of the query parameter `silence_ms`. */
export const STREAM_SILENCE_MS = { min: 300, max: 60_000 } as const;

/** The values of `Frame.kind`. */
export const FrameKind = {
  REPLY: 0,
  SEND: 1,
  RECEIVE: 2,
  ACK: 3,
  NACK: 4,
  EXTEND: 5,
  RELEASE: 6,
  SUBSCRIBE: 7,
  CANCEL: 8,
  CONFIRM: 9,
  CREDIT: 10,
  WATCH: 11,
  STEP: 12,
  SUSPEND: 13,
  SPAWN: 14,
  SEND_RECORDS: 32,
  RECEIVE_RECORDS: 33,
  SUBSCRIBE_RECORDS: 34,
  ACK_RECORDS: 35,
} as const;

/** The last part of the path of the HTTP route that does the same as each kind of call. */
export const STREAM_ROUTES: Readonly<Record<number, string>> = {
  [FrameKind.SEND]: 'messages',
  [FrameKind.RECEIVE]: 'receive',
  [FrameKind.ACK]: 'ack',
  [FrameKind.NACK]: 'nack',
  [FrameKind.EXTEND]: 'extend',
  [FrameKind.RELEASE]: 'release',
  [FrameKind.SUBSCRIBE]: 'receive',
  [FrameKind.STEP]: 'steps',
  [FrameKind.SUSPEND]: 'suspend',
  [FrameKind.SPAWN]: 'spawn',
};

/** A decoded frame. proto/stream.proto explains the fields. */
export interface Frame {
  id: number;
  kind: number;
  queue: string;
  json: Buffer;
  status: number;
  retry_after_ms: number;
  needs_confirmation: boolean;
  waited_ms: number;
  relayed: boolean;
}

const Tag = {
  id: 8,
  kind: 16,
  queue: 26,
  json: 34,
  status: 40,
  retry_after_ms: 48,
  needs_confirmation: 56,
  waited_ms: 64,
  relayed: 72,
};
const NO_BYTES = Buffer.alloc(0);
/** Nine tags, each with a number of up to five bytes. */
const OVERHEAD_BYTES_MAX = 9 * 6;
// biome-ignore format: the fields share lines.
const FRAME = new Table({
  id: [1, 'uint'], kind: [2, 'uint'], queue: [3, 'text'], json: [4, 'bytes'], status: [5, 'uint'],
  retry_after_ms: [6, 'uint'], needs_confirmation: [7, 'bool'], waited_ms: [8, 'uint'], relayed: [9, 'bool'],
}, [], { is_envelope: true });

/** Encodes a frame. Its numbers must be integers from 0 to 2^32 - 1, and `json` may be a text. */
export function encodeFrame(frame: Partial<Omit<Frame, 'json'>> & { readonly json?: Buffer | string }): Buffer {
  const { queue = '', json = '' } = frame;
  const [queue_bytes, json_bytes] = [Buffer.byteLength(queue), Buffer.byteLength(json)];
  const bytes = Buffer.allocUnsafe(OVERHEAD_BYTES_MAX + queue_bytes + json_bytes);
  let at = 0;
  const put = (tag: number, value = 0): void => {
    if (value === 0) return;
    bytes[at++] = tag;
    let rest = value;
    for (; rest > 0x7f; rest >>>= 7) bytes[at++] = rest | 0x80;
    bytes[at++] = rest;
  };
  put(Tag.id, frame.id);
  put(Tag.kind, frame.kind);
  put(Tag.queue, queue_bytes);
  at += bytes.write(queue, at);
  put(Tag.json, json_bytes);
  at += typeof json === 'string' ? bytes.write(json, at) : json.copy(bytes, at);
  put(Tag.status, frame.status);
  put(Tag.retry_after_ms, frame.retry_after_ms);
  put(Tag.needs_confirmation, frame.needs_confirmation === true ? 1 : 0);
  put(Tag.waited_ms, frame.waited_ms);
  put(Tag.relayed, frame.relayed === true ? 1 : 0);
  return bytes.subarray(0, at);
}

/** Decodes a frame, and skips unknown fields. Its `json` is a view of `bytes`. Returns null for malformed input. */
export function decodeFrame(bytes: Buffer): Frame | null {
  const decoded = FRAME.decode(bytes, 'node');
  if (typeof decoded === 'string') return null;
  const frame = {
    id: 0,
    kind: 0,
    queue: '',
    json: NO_BYTES as Buffer,
    status: 0,
    retry_after_ms: 0,
    needs_confirmation: false,
    waited_ms: 0,
    relayed: false,
    ...decoded.value,
  };
  const { id, kind, status, retry_after_ms, waited_ms } = frame;
  return Math.max(id, kind, status, retry_after_ms, waited_ms) < 2 ** 32 ? frame : null;
}
