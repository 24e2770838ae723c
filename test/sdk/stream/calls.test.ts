/** The SDK's end of a stream. The test plays the node, so it can send what a real node sends rarely or never. */
import { EventEmitter } from 'node:events';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { channelRequestIds } from '../../../src/ts/common/stream/stream_channels.js';
import { FrameKind, STREAM_CALLS_MAX } from '../../../src/ts/common/stream/stream_frames.js';
import { decodeParts, encodeParts, type FramePart } from '../../../src/ts/common/stream/stream_parts.js';
import { PROBLEM } from '../../../src/ts/common/stream/stream_payloads.js';
import { HANDLE_CLOSED_STATUS, HANDLES_MAX, OUTCOMES } from '../../../src/ts/common/stream/stream_records.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import type { ReceivedJson } from '../../../src/ts/sdk/formats/wire.js';
import { QueueLink, type ReceiveRequest } from '../../../src/ts/sdk/session/link.js';
import type { Attempt, Subscription } from '../../../src/ts/sdk/transport/attempt.js';
import { CheckedSends, PlainAcks } from '../../../src/ts/sdk/transport/calls.js';
import type { Endpoint } from '../../../src/ts/sdk/transport/endpoint.js';
import { Handles } from '../../../src/ts/sdk/transport/handles.js';
import { Leaders } from '../../../src/ts/sdk/transport/leaders.js';
import { ServerClock } from '../../../src/ts/sdk/transport/server_clock.js';
import { Stream } from '../../../src/ts/sdk/transport/stream.js';
import { StreamCall } from '../../../src/ts/sdk/transport/stream_call.js';
import { like } from '../../support/like.js';

const HOUR_MS = 3_600_000;
const SENDS = new CheckedSends([{ body: 'a' }], { id: 'p', first_sequence: 1 });
const STORED = { handle: 7, opened: { nonce: 1 }, payload: OUTCOMES.encode({ ids: [1] }) };
const leased = (count: number, handle = 7): FramePart => {
  const messages = Array.from({ length: count }, (_, at) => ({ id: at + 1, lease: 1 }));
  return { handle, opened: { group_id: 1 }, payload: Buffer.from(encode('LeaseResponse', { messages, lease_ms: 1 })) };
};

function startStream(t: ExecutionContext) {
  const written: FramePart[] = [];
  const ignore = (): void => undefined;
  const send = (bytes: Buffer) => written.push(...(decodeParts(bytes, 'node') ?? []));
  const web_socket = Object.assign(new EventEmitter(), { protocol: 'phxqueue.v2', send, terminate: ignore });
  const socket = Object.assign(new EventEmitter(), { ref: ignore, unref: ignore, cork: ignore, uncork: ignore });
  const target = { url: 'node', clock: new ServerClock(), failover_ms: HOUR_MS, onRelayed: () => true };
  const stream = new Stream(target as never, web_socket as never, socket as never, true, ignore);
  t.teardown(() => stream.close());
  /** Returns undefined if the stream leaves the call to HTTP. */
  function call(kind: number, body: object, fields: Partial<Attempt> = {}, bytes_max = 1_000) {
    const name = { kind, queue: 'q' };
    const attempt = { target: name, headers: {}, body, timeout_ms: HOUR_MS, signal: undefined, ...fields };
    const outcome = stream.send(name, attempt, bytes_max);
    outcome?.catch(ignore);
    return outcome;
  }
  const reply = (id: number, part: FramePart) =>
    web_socket.emit('message', encodeParts([{ id, status: 200, ...part }])[0]);
  /** Resolves to the parts that have been written since the last time. */
  const take = () => nextTurn().then(() => written.splice(0));
  async function receive(id: number, handle: number): Promise<ReceivedJson[]> {
    const receiving = call(FrameKind.RECEIVE, {});
    reply(id, leased(1, handle));
    await take();
    return Object(await receiving).messages;
  }
  async function subscribe(slots: number) {
    const worker = { slots, written_at_start: [] as FramePart[] };
    const onDelivery = (delivery: unknown): number => {
      worker.written_at_start = [...written];
      worker.slots -= Object(delivery).messages.length;
      return Object(delivery).messages.length;
    };
    const subscription: Subscription = { credit: () => worker.slots, onDelivery, onCredit: undefined };
    const receiving = { subscription, max: slots, subscribed_ms: 0, leased_ms: 0 };
    const outcome = call(FrameKind.SUBSCRIBE, { max: slots }, { receiving });
    await take();
    const free = (count: number): void => {
      worker.slots += count;
      subscription.onCredit?.();
    };
    return { worker, outcome, free };
  }
  return { stream, web_socket, call, reply, take, receive, subscribe };
}

test('a send names its queue until it has a handle, and again once the node has closed that', async (t) => {
  const { call, reply, take } = startStream(t);
  void call(FrameKind.SEND, SENDS);
  reply(1, STORED);
  const sending = call(FrameKind.SEND, SENDS);
  reply(2, { status: HANDLE_CLOSED_STATUS });
  t.deepEqual(
    (await take()).map(({ id, kind, queue, handle }) => [id, kind, queue ?? handle]),
    [1, 2, 2].map((id, at) => [id, FrameKind.SEND_RECORDS, at === 1 ? 7 : 'q']),
  );
  reply(2, { ...STORED, handle: 8 });
  like(t, await sending, { results: [{ duplicate: false }] });
});

test("an ack uses a handle only if that is its own stream's, and that of all its messages", async (t) => {
  const [own, other] = [startStream(t), startStream(t)];
  const [first, again, second] = [await own.receive(1, 7), await own.receive(2, 7), await own.receive(3, 8)];
  const plain = [{ receipt: 'r' }] as ReceivedJson[];
  const batches = [[...first, ...again], [...first, ...second], [...first, ...plain], await other.receive(1, 7)];
  for (const messages of batches) void own.call(FrameKind.ACK, new PlainAcks(messages));
  t.deepEqual(
    (await own.take()).map(({ kind }) => kind),
    [FrameKind.ACK_RECORDS, FrameKind.ACK, FrameKind.ACK, FrameKind.ACK],
  );
});

test('the client forgets its oldest handle when the node closes that', (t) => {
  const handles = new Handles();
  const [oldest, next] = Array.from({ length: HANDLES_MAX + 1 }, (_, at) => handles.open(at, {}));
  t.deepEqual([oldest?.owner, next?.owner === handles], [undefined, true]);
  t.not(handles.open(0, {}), oldest);
});

for (const [fault, kind, body, part, message] of [
  ['names a handle that it has not opened', FrameKind.SEND, SENDS, { ...STORED, opened: undefined }, /unknown handle/],
  ['has a handle that its call cannot have', FrameKind.NACK, {}, STORED, /unknown handle/],
  ['has malformed outcomes', FrameKind.SEND, SENDS, { ...STORED, payload: Buffer.of(10, 9) }, /malformed payload/],
] as const) {
  test(`a reply that ${fault} fails its call`, async (t) => {
    const { call, reply } = startStream(t);
    const outcome = call(kind, body);
    reply(1, part);
    await t.throwsAsync(async () => outcome, { code: 'bad_reply', message });
  });
}

test('a malformed frame ends the stream, which writes nothing more', async (t) => {
  const { call, web_socket, take } = startStream(t);
  const outcome = call(FrameKind.SEND, SENDS);
  web_socket.emit('message', Buffer.of(0xff));
  await t.throwsAsync(async () => outcome, { message: /malformed frame/ });
  t.deepEqual(await take(), []);
});

test('a part of an unknown kind is not the reply to a call', async (t) => {
  const { call, reply } = startStream(t);
  const outcome = call(FrameKind.SEND, SENDS);
  reply(1, { kind: 99 });
  reply(1, STORED);
  like(t, await outcome, { results: [{ duplicate: false }] });
});

test('a call is left to HTTP if it is too large, or while the node counts as many calls as it allows', (t) => {
  const { call, reply } = startStream(t);
  t.is(call(FrameKind.SEND, SENDS, {}, 1), undefined);
  const aborting = new AbortController();
  void call(FrameKind.ACK, {}, { signal: aborting.signal });
  for (let count = 1; count < STREAM_CALLS_MAX; count += 1) void call(FrameKind.ACK, {});
  aborting.abort();
  t.is(call(FrameKind.ACK, {}), undefined);
  reply(1, {});
  t.not(call(FrameKind.ACK, {}), undefined);
});

test('a later time limit does not postpone an earlier one, and does not end with it', async (t) => {
  const { call, reply } = startStream(t);
  const alive = setInterval(() => undefined, 1_000);
  t.teardown(() => clearInterval(alive));
  const [short, long] = [call(FrameKind.SEND, SENDS, { timeout_ms: 1 }), call(FrameKind.SEND, SENDS)];
  await t.throwsAsync(async () => short, { code: 'timeout' });
  reply(2, STORED);
  await t.notThrowsAsync(async () => long);
});

test('a time limit that has passed during a stall is extended once', async (t) => {
  const host = { watchTime() {}, write() {}, release() {} };
  const call = new StreamCall(host as never, 1, { kind: FrameKind.ACK, queue: 'q' }, { timeout_ms: 1_000 } as never);
  const late_ms = performance.now() + HOUR_MS;
  t.is(call.checkTime(late_ms), late_ms + 1_000);
  t.is(await Promise.race([call.outcome, nextTurn('waits')]), 'waits');
  call.checkTime(late_ms + HOUR_MS);
  await t.throwsAsync(call.outcome, { code: 'timeout' });
});

test('a confirmation leaves before the handler starts', async (t) => {
  const { subscribe, reply } = startStream(t);
  const { worker } = await subscribe(1);
  reply(1, { ...leased(1), continues: true, confirm_id: 5 });
  like(t, worker.written_at_start, [{ id: 5, kind: FrameKind.CONFIRM }]);
});

test('a subscription states the messages so far plus its free slots, and only if that has risen', async (t) => {
  const { subscribe, reply, take } = startStream(t);
  const { free } = await subscribe(2);
  reply(1, { ...leased(2), continues: true });
  free(1);
  like(t, await take(), [{ kind: FrameKind.CREDIT, limit: 3 }]);
  free(1);
  free(-1);
  t.deepEqual(await take(), []);
});

test('a subscription that must move to the leader is cancelled, gives no more credit, and takes its last reply', async (t) => {
  const { subscribe, reply, take } = startStream(t);
  const { free, outcome } = await subscribe(2);
  reply(1, { ...leased(1), continues: true, leader: 'other' });
  free(1);
  t.deepEqual(
    (await take()).map(({ kind }) => kind),
    [FrameKind.CANCEL],
  );
  reply(1, leased(1));
  like(t, await outcome, { messages: [{ lease: 1 }] });
});

test('a subscription fails after a delivery without messages, which would shift its request ids', async (t) => {
  const { subscribe, reply } = startStream(t);
  const { outcome } = await subscribe(1);
  reply(1, { ...leased(0), continues: true });
  await t.throwsAsync(async () => outcome, { message: /malformed delivery/ });
});

test('a broken stream fails a subscription only if it may have missed a delivery', async (t) => {
  const [full, waiting] = [startStream(t), startStream(t)];
  const [used_up, with_credit] = [await full.subscribe(1), await waiting.subscribe(2)];
  for (const { reply, stream } of [full, waiting]) {
    reply(1, { ...leased(1), continues: true });
    stream.close();
  }
  t.deepEqual(await used_up.outcome, { messages: [] });
  like(t, await t.throwsAsync(async () => with_credit.outcome), { outcomeUnknown: true });
});

const UNAVAILABLE = {
  status: 503,
  payload: PROBLEM.encode({ code: 'unavailable', detail: 'no master', retryable: true }),
};

test('a retryable error fails a subscription only if its worker has a free slot to resume with', async (t) => {
  const [full, waiting] = [startStream(t), startStream(t)];
  const [used_up, with_credit] = [await full.subscribe(1), await waiting.subscribe(2)];
  for (const { reply } of [full, waiting]) {
    reply(1, { ...leased(1), continues: true });
    reply(1, UNAVAILABLE);
  }
  t.deepEqual(await used_up.outcome, { messages: [] });
  await t.throwsAsync(async () => with_credit.outcome, { code: 'unavailable' });
});

for (const [ending, max, last, searches] of [
  ['an empty reply', 2, leased(0), false],
  ['a last delivery', 2, leased(1), true],
  ['an error without credit', 1, UNAVAILABLE, true],
  ['a broken stream without credit', 1, undefined, true],
] as const) {
  test(`a worker ${searches ? 'searches' : 'does not search'} its channels after ${ending}`, async (t) => {
    const { stream, call, reply } = startStream(t);
    const searched: unknown[] = [];
    const transport = {
      async call({ kind }: { kind: number }, { body, receiving }: Attempt & { body: ReceiveRequest }) {
        if (kind === FrameKind.SUBSCRIBE) return call(kind, body, { receiving });
        searched.push(body.request_id);
        return { messages: [] };
      },
    };
    const link = new QueueLink(transport as never, 'q');
    const subscriber = { credit: () => max - 1, onLeases: () => undefined };
    const receiving = link.receive(
      { max, request_id: 'w' } as ReceiveRequest,
      new AbortController().signal,
      subscriber,
    );
    reply(1, { ...leased(1), continues: true, channels: 2 });
    if (last === undefined) stream.close();
    else reply(1, last);
    await receiving;
    t.deepEqual(searched, searches ? channelRequestIds('w', 2) : []);
  });
}

test('the client remembers the leaders of its latest 1,000 queues, and none if it has one server', (t) => {
  const endpoints = ['a', 'b'].map((node_name) => ({ node_name, has_stream: true })) as Endpoint[];
  t.false(new Leaders(endpoints.slice(1), {}).noteRelayed('q', 'b'));
  const leaders = new Leaders(endpoints, {});
  for (let queue = 0; queue <= 1_000; queue += 1) t.true(leaders.noteRelayed(`${queue}`, 'b'));
  t.deepEqual([leaders.endpointFor('0'), leaders.endpointFor('1')], [undefined, endpoints[1]]);
});
