/** The format of the stream frames that release 0.3.0 recorded, and a socket that exchanges frames as bytes. */
import { on, once } from 'node:events';
import { join } from 'node:path';
import { WebSocket } from 'ws';
import type { Frame } from '../../../src/ts/common/stream/stream_frames.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { fixtureFolder } from '../names/releases.js';
import { Api } from './released_cluster.js';

/** The file with a `RecordedFrame` for each frame of one stream, in order. */
export const FRAMES_FILE = join(fixtureFolder('0.3.0'), 'stream_frames.json');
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

/** Creates the queue of the recorded calls on a node without API keys, and opens a stream with these subprotocols. */
export async function openByteStream(url: string, protocols: string[] = []): Promise<ByteStream> {
  await new Api([url]).call('PUT', `queues/${QUEUE}`, { lease_ms: 3_600_000 });
  const socket = new WebSocket(`${url.replace('http', 'ws')}/v1/stream?silence_ms=60000`, protocols);
  const messages = on(socket, 'message', { signal: AbortSignal.timeout(TEST_TIMEOUT_MS) });
  await once(socket, 'open');
  return { socket, next: async () => (await messages.next()).value[0] };
}
