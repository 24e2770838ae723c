/** A plain WebSocket client of the stream. */
import { once } from 'node:events';
import type { ExecutionContext } from 'ava';
import { type ClientOptions, WebSocket } from 'ws';
import { decodeFrame, encodeFrame, type Frame, FrameKind } from '../../../src/ts/common/stream/stream_frames.js';
import { PAYLOADS, PROBLEM } from '../../../src/ts/common/stream/stream_payloads.js';
import { type FramePart, PARTS, versionOf } from '../../../src/ts/common/stream/stream_versions.js';

/** A reply with its JSON parsed. */
export interface Reply extends Frame {
  readonly body: ReturnType<typeof JSON.parse>;
}

/** Opens a stream. It rejects with the HTTP status in its message if the server refuses. */
export async function openStream(t: ExecutionContext, url: string, options: ClientOptions = {}, query = '') {
  const socket = new WebSocket(`${url.replace('http', 'ws')}/v1/stream${query}`, options);
  t.teardown(() => socket.terminate());
  const closed = new Promise<number>((resolve) => socket.on('error', () => undefined).once('close', resolve));
  const waiting = new Map<number, (reply: Reply) => void>();
  socket.on('message', (bytes: Buffer) => {
    const frame = decodeFrame(bytes);
    if (frame !== null) waiting.get(frame.id)?.({ body: JSON.parse(frame.json.toString()), ...frame });
  });
  await once(socket, 'open');
  const stream = {
    socket,
    /** Resolves to the close code. */
    closed,
    last_id: 0,
    call(kind: keyof typeof FrameKind | number, queue: string, body: object | string = {}): Promise<Reply> {
      const id = ++stream.last_id;
      const json = typeof body === 'string' ? body : JSON.stringify(body);
      socket.send(encodeFrame({ id, kind: typeof kind === 'number' ? kind : FrameKind[kind], queue, json }));
      return new Promise((resolve) => waiting.set(id, resolve));
    },
    tell: (kind: 'CANCEL' | 'CONFIRM', id: number) => socket.send(encodeFrame({ id, kind: FrameKind[kind] })),
  };
  return stream;
}

/** Like `openStream`, for version 2. `next` resolves to the next reply to a call, with its payload as `body`. */
export async function openStream2(t: ExecutionContext, url: string, options: ClientOptions = {}, query = '') {
  const socket = new WebSocket(`${url.replace('http', 'ws')}/v1/stream${query}`, 'phxqueue.v2', options);
  t.teardown(() => socket.terminate());
  const closed = new Promise<number>((resolve) => socket.on('error', () => undefined).once('close', resolve));
  const version = versionOf('phxqueue.v2');
  const calls: { kind: number; replies: (FramePart & { body: Reply['body'] })[] }[] = [];
  socket.on('message', (bytes: Buffer) => {
    for (const part of version.decode(bytes, 'client') ?? []) {
      const call = calls[(part.id ?? 0) - 1];
      const table = part.status === 200 ? PAYLOADS[call?.kind ?? 0]?.reply : PROBLEM;
      call?.replies.push({ ...part, body: Object(table?.decode(part.payload ?? Buffer.of(), 'client')).value });
    }
  });
  await once(socket.setMaxListeners(0), 'open');
  const write = (...parts: FramePart[]) => socket.send(PARTS.encode({ parts }));
  /** `to` is the name of a queue, or a handle. */
  function start(name: keyof typeof FrameKind, to: string | number, body: object = {}) {
    const [kind, replies] = [FrameKind[name], [] as (typeof calls)[number]['replies']];
    const id = calls.push({ kind, replies });
    write({
      id,
      kind,
      ...(typeof to === 'string' ? { queue: to } : { handle: to }),
      payload: body instanceof Buffer ? body : (PAYLOADS[kind]?.call.encode(body) ?? undefined),
    });
    const next = async () => {
      while (replies.length === 0) await once(socket, 'message');
      return replies.shift() as (typeof replies)[number];
    };
    const credit = (limit: number) => write({ id, kind: FrameKind.CREDIT, limit });
    return { next, credit, replies, cancel: () => write({ id, kind: FrameKind.CANCEL }) };
  }
  return { socket, closed, write, start, call: (...call: Parameters<typeof start>) => start(...call).next() };
}
