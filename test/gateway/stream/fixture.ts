/** A plain WebSocket client of the stream. */
import { once } from 'node:events';
import type { ExecutionContext } from 'ava';
import { type ClientOptions, WebSocket } from 'ws';
import { decodeFrame, encodeFrame, type Frame, FrameKind } from '../../../src/ts/common/stream_frames.js';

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
