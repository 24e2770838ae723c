/** The format of the stream frames that release 0.3.0 recorded, and a socket that exchanges frames as bytes. */
import { on, once } from 'node:events';
import { join } from 'node:path';
import { WebSocket } from 'ws';
import type { Frame } from '../../../src/ts/common/stream_frames.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { Api } from './released_cluster.js';
import { FOLDER } from './two_stores.js';

/** The file with a `RecordedFrame` for each frame of one stream, in order. */
export const FRAMES_FILE = join(FOLDER, 'stream_frames.json');
/** The queue of the recorded calls. */
export const QUEUE = 'orders';

/** One WebSocket message. */
export interface RecordedFrame {
  readonly from: 'client' | 'server';
  readonly hex: string;
  /** What the release decoded from these bytes. */
  readonly fields: Omit<Frame, 'json'> & { readonly json: string };
}

/** An open stream. */
export interface ByteStream {
  readonly socket: WebSocket;
  /** Resolves to the server's next frame. */
  next(): Promise<Buffer>;
}

/** Creates the queue of the recorded calls on a node without API keys, and opens a stream to that node. */
export async function openByteStream(url: string): Promise<ByteStream> {
  await new Api([url]).call('PUT', `queues/${QUEUE}`, { lease_ms: 3_600_000 });
  const socket = new WebSocket(`${url.replace('http', 'ws')}/v1/stream?silence_ms=60000`);
  const messages = on(socket, 'message', { signal: AbortSignal.timeout(TEST_TIMEOUT_MS) });
  await once(socket, 'open');
  return { socket, next: async () => (await messages.next()).value[0] };
}
