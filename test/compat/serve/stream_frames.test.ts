/** This checkout reads, writes and answers the stream frames that release 0.3.0 recorded. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test from 'ava';
import { decodeFrame, encodeFrame } from '../../../src/ts/common/stream_frames.js';
import { startCluster } from '../../serve/fixture.js';
import { withoutAdditions } from '../shape.js';
import { FRAMES_FILE, openByteStream, type RecordedFrame } from './recorded_frames.js';

const frames: RecordedFrame[] = JSON.parse(readFileSync(FRAMES_FILE, 'utf8'));
/** The keys of a reply whose values differ between runs, or are worded for people. */
const VARYING = new Set(['id', 'receipt', 'sent_at', 'title', 'detail']);

function decode(bytes: Buffer): RecordedFrame['fields'] {
  const frame = decodeFrame(bytes);
  assert.ok(frame, 'the frame is well formed');
  return { ...frame, json: frame.json.toString() };
}

/** The parts of a reply that are the same in each run. A lease needs confirmation if its call has waited for 1 ms. */
function stable({ waited_ms: _, needs_confirmation, json, ...fields }: RecordedFrame['fields']): unknown {
  const confirmation = receiptOf(json) === undefined ? needs_confirmation : typeof needs_confirmation;
  return { ...fields, confirmation, body: JSON.parse(json, (key, value) => (VARYING.has(key) ? typeof value : value)) };
}

function receiptOf(json: string): string | undefined {
  return JSON.parse(json).messages?.[0]?.receipt;
}

test('each kind of frame of release 0.3.0 is decoded, and encoded to the same bytes', (t) => {
  t.deepEqual([...new Set(frames.map(({ fields }) => fields.kind))].sort(), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
  for (const { hex, fields } of frames) {
    t.like(decode(Buffer.from(hex, 'hex')), fields);
    t.is(encodeFrame(fields).toString('hex'), hex);
  }
});

test('a new node answers the calls of release 0.3.0 as that release did', async (t) => {
  const { socket, next } = await openByteStream((await startCluster(t)).url);
  t.teardown(() => socket.terminate());
  // A call that settles the latest lease needs this node's receipt. All other calls are sent as recorded.
  let lease: { recorded: string; current: string } | undefined;
  for (const { from, hex, fields } of frames) {
    if (from === 'client') {
      const json = lease === undefined ? fields.json : fields.json.replace(lease.recorded, lease.current);
      socket.send(json === fields.json ? Buffer.from(hex, 'hex') : encodeFrame({ ...fields, json }));
      continue;
    }
    const reply = decode(await next());
    t.deepEqual(withoutAdditions(stable(reply), stable(fields)), stable(fields));
    const [recorded, current] = [receiptOf(fields.json), receiptOf(reply.json)];
    if (recorded !== undefined && current !== undefined) lease = { recorded, current };
  }
});
