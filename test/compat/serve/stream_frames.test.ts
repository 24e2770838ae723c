/** This checkout understands the stream frames that release 0.3.0 (version 1) and later ones (version 2) recorded. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import test, { type ExecutionContext } from 'ava';
import { decodeFrame, encodeFrame } from '../../../src/ts/common/stream/stream_frames.js';
import { versionOf } from '../../../src/ts/common/stream/stream_versions.js';
import { like } from '../../support/like.js';
import { startCluster } from '../../support/processes.js';
import { levelOfRelease, since } from '../names/releases.js';
import { withoutAdditions } from '../shape.js';
import { type ChannelCalls, channelsFile, searchChannel } from './channels.js';
import { FRAMES_FILE, openByteStream, type RecordedFrame } from './recorded_frames.js';
import {
  createLevel6Queues,
  createLevel7Queue,
  createLevel8Queue,
  type Exchange,
  encodeCalls,
  type Part,
  PartReader,
  PROTOCOLS,
  partsFile,
  RELAYED_QUEUE,
} from './recorded_parts.js';
import { stableParts, VARYING, valuesIn } from './stable_replies.js';

const frames: RecordedFrame[] = JSON.parse(readFileSync(FRAMES_FILE, 'utf8'));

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
    like(t, decode(Buffer.from(hex, 'hex')), fields);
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

function assertSameBytes(t: ExecutionContext, exchanges: readonly Exchange[], kind_count: number): void {
  const version = versionOf('phxqueue.v2');
  const kinds = new Set<number>();
  for (const hex of exchanges.flatMap(({ call, replies }) => [call, ...replies])) {
    const parts = version.decode(Buffer.from(hex, 'hex'), 'node') ?? [];
    for (const { kind = 0 } of parts) kinds.add(kind);
    t.is(Buffer.concat(version.encode(parts)).toString('hex'), hex);
  }
  t.is(kinds.size, kind_count);
}

async function assertSameReplies(t: ExecutionContext, exchanges: readonly Exchange[], level: number): Promise<void> {
  const { url } = await startCluster(t);
  const { socket, next } = await openByteStream(url, PROTOCOLS);
  t.teardown(() => socket.terminate());
  if (level >= 6) await createLevel6Queues(url);
  if (level >= 7) await createLevel7Queue(url);
  if (level >= 8) await createLevel8Queue(url);
  const reader = new PartReader();
  // Calls need this node's receipts and confirmation ids. A call without any is sent as recorded.
  const receipts = new Map<unknown, string | undefined>();
  let confirm_id = 0;
  for (const { call, replies } of exchanges.filter(({ is_sample }) => !is_sample)) {
    const calls = reader.decode(Buffer.from(call, 'hex'));
    const text = JSON.stringify(
      calls.map((part) => (part.kind === 'CONFIRM' ? { ...part, id: confirm_id } : part)),
      (_, value) => receipts.get(value) ?? value,
    );
    socket.send(text === JSON.stringify(calls) ? Buffer.from(call, 'hex') : encodeCalls(JSON.parse(text)));
    const recorded = replies.flatMap((hex) => reader.decode(Buffer.from(hex, 'hex')));
    const current: Part[] = [];
    while (current.length < recorded.length) current.push(...reader.decode(await next()));
    t.deepEqual(withoutAdditions(stableParts(current), stableParts(recorded)), stableParts(recorded), text);
    // The inbox stores these ids, so it would repeat a child's writes if they changed.
    if (calls[0]?.queue === RELAYED_QUEUE) t.deepEqual(valuesIn(current, 'stable_id'), valuesIn(recorded, 'stable_id'));
    for (const [index, receipt] of valuesIn(recorded, 'receipt').entries())
      receipts.set(receipt, valuesIn(current, 'receipt')[index]);
    confirm_id = current.find((part) => part.confirm_id !== undefined)?.confirm_id ?? confirm_id;
  }
}

for (const [version, kind_count] of Object.entries({
  '0.4.0': 15,
  '0.5.0': 19,
  '0.6.0': 19,
  '0.7.0': 19,
  '0.8.0': 19,
})) {
  const exchanges: Exchange[] = JSON.parse(readFileSync(partsFile(version), 'utf8'));
  test(`each kind of part of release ${version} is decoded, and encoded to the same bytes`, (t) =>
    assertSameBytes(t, exchanges, kind_count));
  test(`a new node answers the calls of release ${version} as that release did`, (t) =>
    assertSameReplies(t, exchanges, levelOfRelease(version)));
}

for (const version of since('0.7.0')) {
  const calls: ChannelCalls = JSON.parse(readFileSync(channelsFile(version), 'utf8'));
  test(`a worker of release ${version} gets channels from a new node, and finds their leases`, async (t) => {
    const { offered, delivered, found } = await searchChannel((await startCluster(t)).url, calls);
    t.deepEqual([offered, found.length, found], [calls.offered, 1, delivered]);
  });
}
