/**
 * Records version 2 of the stream in test/fixtures/release_0_4_0 with the codec and the server of a built checkout of
 * that release: `node dist/test/compat/serve/generate_parts.js RELEASE_FOLDER`.
 */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { FrameKind } from '../../../src/ts/common/stream_frames.js';
import { importModule } from '../names/sdk.js';
import { type ByteStream, openByteStream, QUEUE } from './recorded_frames.js';
import { type Exchange, PARTS_FILE, type Part, PartReader, PROTOCOLS } from './recorded_parts.js';
import { withReleasedNode } from './released_cluster.js';

/** A subscription that has waited this long must confirm its delivery. */
const IDLE_MS = 200;

interface Encoder {
  encode(value: object): Buffer;
}

const [folder] = process.argv.slice(2);
assert.ok(folder, 'usage: generate_parts.js RELEASE_FOLDER');
const release = resolve(folder);
const { PARTS } = await importModule<{ PARTS: Encoder }>(release, 'common/stream_versions.js');
const { PAYLOADS } = await importModule<{ PAYLOADS: Record<number, { call: Encoder }> }>(
  release,
  'common/stream_payloads.js',
);
const exchanges: Exchange[] = [];

function receiptIn(replies: readonly Part[]): string {
  const [receipt] = replies.flatMap(({ payload }) => payload?.messages?.map((message) => message.receipt) ?? []);
  assert.ok(receipt, JSON.stringify(replies));
  return receipt;
}

async function converse({ socket, next }: ByteStream): Promise<void> {
  const reader = new PartReader();
  // The ids pass 127, where their encoding grows to two bytes.
  let last_id = 120;
  const part = (name: keyof typeof FrameKind, body: object, queue = QUEUE) => {
    const kind = FrameKind[name];
    return { id: ++last_id, kind, queue, payload: PAYLOADS[kind]?.call.encode(body) };
  };
  const exchange = async (count: number, ...parts: object[]): Promise<Part[]> => {
    const call = PARTS.encode({ parts });
    reader.decode(call);
    socket.send(call);
    const [replies, decoded]: [string[], Part[]] = [[], []];
    while (decoded.length < count) {
      const bytes = await next();
      replies.push(bytes.toString('hex'));
      decoded.push(...reader.decode(bytes));
    }
    exchanges.push({ call: call.toString('hex'), replies });
    return decoded;
  };
  const call = (...args: Parameters<typeof part>): Promise<Part[]> => exchange(1, part(...args));
  const receive = async (): Promise<string> => receiptIn(await call('RECEIVE', { wait_ms: 30_000, lease_ms: 600_000 }));

  const subscription = part('SUBSCRIBE', { max: 1, request_id: 'w', repeated: false, worker: 'fixture' });
  await exchange(0, subscription);
  await delay(IDLE_MS);
  const content = { body: 'première', headers: { currency: '€' }, headers_base64: { signature: '/wD+' } };
  const job = { dedup_id: 'a', dedup_mode: 'pending', retry: { max_attempts: 2, backoff_min_ms: 0 } };
  const messages = [{ key: 'a', tenant: 'acme', priority: 7, ...content, ...job }];
  const send = { messages, producer: { id: 'fixture', first_sequence: 1 } };
  const first = await exchange(2, part('SEND', send));
  const confirm_id = first.find((reply) => reply.confirm_id !== undefined)?.confirm_id;
  assert.ok(confirm_id !== undefined, 'the delivery needs a confirmation');
  await exchange(0, { id: confirm_id, kind: FrameKind.CONFIRM });
  await exchange(1, { age_ms: 1, ...part('SEND', { ...send, producer: { ...send.producer, repeated: true } }) });
  await call('EXTEND', { receipts: [receiptIn(first)], lease_ms: 7_200_000, progress: 'half' });
  const acks = [{ receipt: receiptIn(first), result: 'done', send: [{ queue: QUEUE, body_base64: '/wD+' }] }];
  const second = await exchange(2, part('ACK', { acks }), { id: subscription.id, kind: FrameKind.CREDIT, limit: 2 });
  await exchange(1, { id: subscription.id, kind: FrameKind.CANCEL });
  const watch = part('WATCH', { receipts: [receiptIn(second)] });
  await exchange(0, watch);
  await call('RELEASE', { receipts: [receiptIn(second)] });
  await exchange(1, { id: watch.id, kind: FrameKind.CANCEL });
  await call('NACK', { receipts: [await receive()], delay_ms: 0, reason: 'try again' });

  const receipt = await receive();
  await call('STEP', { receipt, name: 'charge', value: '17' });
  await call('SPAWN', { receipt, name: 'parts', queue: QUEUE, messages: [{ body: 'child' }], done: true });
  await call('SUSPEND', { receipt, name: 'shipped', for: 'children' });
  await call('ACK', { receipts: [await receive()] });
  await call('SUSPEND', { receipt: await receive(), name: 'shipped', for: 'children' });
  await call('SEND', { messages: [{ body: 'lost' }] }, 'missing');
  await call('RECEIVE', { max: 0 });
}

await withReleasedNode(release, async (url) => {
  const stream = await openByteStream(url, PROTOCOLS);
  await converse(stream).finally(() => stream.socket.terminate());
});
await writeFile(PARTS_FILE, `${JSON.stringify(exchanges, null, 1)}\n`);
