/**
 * Records the stream frames in test/fixtures/release_0_3_0 with the codec and the server of a built checkout of that
 * release: `node dist/test/compat/serve/generate_frames.js RELEASE_FOLDER`.
 */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Codec from '../../../src/ts/common/stream/stream_frames.js';
import { type ByteStream, FRAMES_FILE, openByteStream, QUEUE, type RecordedFrame } from './recorded_frames.js';
import { withReleasedNode } from './released_cluster.js';

const [release] = process.argv.slice(2);
assert.ok(release, 'usage: generate_frames.js RELEASE_FOLDER');
const codec: typeof Codec = await import(pathToFileURL(resolve(release, 'dist/src/ts/common/stream_frames.js')).href);
const frames: RecordedFrame[] = [];

/** Records a frame, and returns its JSON. */
function record(from: RecordedFrame['from'], bytes: Buffer): string {
  const frame = codec.decodeFrame(bytes);
  assert.ok(frame);
  const json = frame.json.toString();
  frames.push({ from, hex: bytes.toString('hex'), fields: { ...frame, json } });
  return json;
}

async function converse({ socket, next }: ByteStream): Promise<void> {
  // The ids pass 127, where their encoding grows to two bytes.
  let id = 120;
  const tell = (kind: keyof typeof Codec.FrameKind, body?: object, queue = QUEUE): void => {
    const call = body === undefined ? { id } : { id: ++id, queue, json: JSON.stringify(body) };
    const bytes = codec.encodeFrame({ kind: codec.FrameKind[kind], ...call });
    record('client', bytes);
    socket.send(bytes);
  };
  const call = async (...args: Parameters<typeof tell>): Promise<string> => {
    tell(...args);
    return record('server', await next());
  };
  const lease = async (kind: 'RECEIVE' | 'SUBSCRIBE', body: object): Promise<string[]> => {
    const reply: { messages: { receipt: string }[] } = JSON.parse(await call(kind, body));
    assert.equal(reply.messages.length, 1);
    if (frames.at(-1)?.fields.needs_confirmation) tell('CONFIRM');
    return reply.messages.map(({ receipt }) => receipt);
  };

  const message = { body: 'première', key: 'a', tenant: 'acme', priority: 7, headers: { currency: '€' } };
  const send = { messages: [message], producer: { id: 'fixture', first_sequence: 1 } };
  await call('SEND', send);
  await call('SEND', { ...send, producer: { ...send.producer, repeated: true } });
  const first = await lease('SUBSCRIBE', { max: 1, request_id: 'first', repeated: false, worker: 'fixture' });
  await call('EXTEND', { receipts: first, lease_ms: 7_200_000, progress: 'half' });
  await call('RELEASE', { receipts: first });
  await call('NACK', { receipts: await lease('RECEIVE', { wait_ms: 30_000 }), delay_ms: 0, reason: 'try again' });
  const [receipt] = await lease('SUBSCRIBE', { max: 10, request_id: 'second', repeated: false });
  await call('ACK', { acks: [{ receipt, result: 'done', send: [{ queue: QUEUE, body_base64: '/wD+' }] }] });
  await call('ACK', { receipts: await lease('SUBSCRIBE', { request_id: 'third', repeated: false }) });
  tell('SUBSCRIBE', { request_id: 'cancelled', repeated: false });
  await call('CANCEL');
  await call('SEND', { messages: [{ body: 'lost' }] }, 'missing');
  await call('RECEIVE', { max: 0 });
}

await withReleasedNode(release, async (url) => {
  const stream = await openByteStream(url);
  await converse(stream).finally(() => stream.socket.terminate());
});
await writeFile(FRAMES_FILE, `${JSON.stringify(frames, null, 1)}\n`);
