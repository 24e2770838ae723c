/** The checks and budgets of the calls and deliveries that pass through no route. A stub stands for the stores. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { FrameKind } from '../../../src/ts/common/stream_frames.js';
import { ACK_RECORDS, SEND_RECORDS } from '../../../src/ts/common/stream_records.js';
import { versionOf } from '../../../src/ts/common/stream_versions.js';
import { VALUE_BYTES } from '../../../src/ts/gateway/api/json_body.js';
import { ApiError, RateLimitError } from '../../../src/ts/gateway/api/problem.js';
import { Traffic } from '../../../src/ts/gateway/api/traffic.js';
import { type Answer, StreamCalls } from '../../../src/ts/gateway/stream/calls.js';
import type { StreamExchange } from '../../../src/ts/gateway/stream/exchange.js';
import { StreamSubscription } from '../../../src/ts/gateway/stream/subscription.js';
import type { SubscriptionOptions } from '../../../src/ts/store_client/queues/subscription.js';

const BYTES_MAX = 2 ** 30;
const QUEUE = { name: 'q', cluster_id: 1, queue_uid: 1, nonce: 1, pub_id: 0, partitions: [{}] } as never;

/** A gateway whose key is refused with `key.refusal`, if that is set. `reached` lists its calls to the stores. */
function startGateway() {
  const [reached, key] = [[] as string[], { refusal: undefined as Error | undefined }];
  const checkKey = (): void => {
    if (key.refusal !== undefined) throw key.refusal;
  };
  const reach = (name: string) => async () => {
    reached.push(name);
    return [];
  };
  const client = { placementEpoch: () => 0, sendRecords: reach('send'), leases: { ackNumbers: reach('ack') } };
  const [traffic, caller] = [new Traffic(BYTES_MAX), { may: () => true, checkKey }];
  const context = { client, traffic, guard: { readmit: checkKey } };
  const calls = new StreamCalls(context as never, {} as never, versionOf('phxqueue.v2'), () => undefined);
  const { handles } = calls.begin({});
  function start(kind: number, group_id: number, payload: Buffer) {
    const exchange = calls.begin({ kind, payload, handle: handles.open(caller as never, QUEUE, group_id).number });
    const status = new Promise<Answer>((resolve) => calls.serve(exchange, resolve)).then((answer) => answer.status);
    return { exchange, status };
  }
  const producer = { id: 'p', first_sequence: 1 };
  return {
    ...{ reached, key, traffic, caller, context, calls, handles },
    send: () => start(FrameKind.SEND_RECORDS, 0, SEND_RECORDS.encode({ records: [Buffer.of()], producer })),
    ack: (ids: number[]) => start(FrameKind.ACK_RECORDS, 1, ACK_RECORDS.encode({ ids, leases: ids })),
  };
}

type Gateway = ReturnType<typeof startGateway>;
const revoke = ({ key }: Gateway): void => {
  key.refusal = new ApiError('unauthorized', 'revoked');
};

for (const [title, disturb, status, reached] of [
  ['is stored once there is room', () => undefined, 200, ['send']],
  ['is not stored if its key is revoked meanwhile', revoke, 401, []],
  ['is not stored if its stream ends meanwhile', (_: Gateway, call: StreamExchange) => call.close(false), 400, []],
] as const) {
  test(`a send on a handle that waits for earlier sends ${title}`, async (t) => {
    const gateway = startGateway();
    gateway.traffic.small_sends.hold('q', BYTES_MAX);
    const sending = gateway.send();
    await nextTurn();
    t.deepEqual(gateway.reached, []);
    disturb(gateway, sending.exchange);
    gateway.traffic.small_sends.release('q', BYTES_MAX);
    t.is(await sending.status, status);
    t.deepEqual(gateway.reached, [...reached]);
  });
}

test("an ack on a handle counts its bytes and its decoded numbers in its queue's share", (t) => {
  const { traffic, ack } = startGateway();
  const before = traffic.bytes;
  const { exchange: empty } = ack([]);
  const overhead = traffic.bytes - before;
  const { exchange } = ack(Array(1_000).fill(1));
  t.is(traffic.bytes - before - 2 * overhead, exchange.payload.length + 1_000 * VALUE_BYTES);
  t.deepEqual([empty.queue, exchange.queue], ['q', 'q']);
});

test('an ack on a handle has at most as many messages as a batch', async (t) => {
  const { ack, reached } = startGateway();
  t.is(await ack(Array(1_001).fill(1)).status, 413);
  t.deepEqual(reached, []);
});

test('a handle outlasts a refusal for the rate of its key', (t) => {
  const { handles, key, caller } = startGateway();
  const { number } = handles.open(caller as never, QUEUE, 0);
  key.refusal = new RateLimitError(1, 1);
  t.throws(() => handles.use(number, true), { code: 'rate_limited' });
  key.refusal = undefined;
  t.is(handles.use(number, true).number, number);
});

/** Runs a subscription, and makes one delivery. `written` reports that the delivery has left. */
async function deliverOnce({ context, calls, caller, reached }: Gateway) {
  let [options, interrupt] = [{} as SubscriptionOptions, (): void => undefined];
  const ended = new Promise<undefined>((resolve) => {
    interrupt = () => resolve(undefined);
  });
  const subscribe = (_queue: string, given: SubscriptionOptions) => {
    options = given;
    return { raise: () => undefined, resume: () => reached.push('resume'), run: () => ended, interrupt };
  };
  const exchange = calls.begin({ kind: FrameKind.SUBSCRIBE_RECORDS, queue: 'q' });
  const call = { ...context, client: { subscribe }, caller, exchange, params: { queue: 'q' }, body: {} };
  const deliveries: StreamExchange[] = [];
  const running = new StreamSubscription(calls, (delivery) => deliveries.push(delivery)).run(call as never);
  running.catch(() => undefined);
  const reply = { messages: [{ id: 1, lease: 1, message: Buffer.of(), steps: [] }], lease_ms: 1 };
  options.onDelivery?.({ target: { queue: QUEUE, group_id: 1 }, index: 0, reply } as never);
  await nextTurn();
  return { exchange, running, interrupt, written: () => deliveries[0]?.close(true) };
}

test('a subscription counts as a waiting call until it ends, and is refused if too many wait', async (t) => {
  const gateway = startGateway();
  const { waits } = gateway.traffic;
  waits.hold('q', 5_999);
  const first = await deliverOnce(gateway);
  await t.throwsAsync(
    deliverOnce(gateway).then(({ running }) => running),
    { code: 'overloaded' },
  );
  first.interrupt();
  await first.running;
  t.true(waits.hasRoom('q'));
});

test('a subscription leases again only after its delivery has left', async (t) => {
  const gateway = startGateway();
  const { written } = await deliverOnce(gateway);
  t.deepEqual(gateway.reached, []);
  written();
  t.deepEqual(gateway.reached, ['resume']);
});

test('a cancelled subscription ends without an error, although its key would be refused a further delivery', async (t) => {
  const gateway = startGateway();
  const { exchange, running, written } = await deliverOnce(gateway);
  gateway.key.refusal = new RateLimitError(1, 1);
  exchange.interrupt();
  written();
  t.like(await running, { messages: [] });
});

for (const [cause, disturb, code] of [
  ['its key is refused', revoke, 'unauthorized'],
  ['the gateway is overloaded', ({ traffic }: Gateway) => traffic.add(BYTES_MAX), 'overloaded'],
  ['its queue has many unread replies', ({ traffic }: Gateway) => traffic.replies.hold('q', BYTES_MAX), 'overloaded'],
] as const) {
  test(`a subscription fails instead of leasing again if ${cause}`, async (t) => {
    const gateway = startGateway();
    const { running, written, interrupt } = await deliverOnce(gateway);
    disturb(gateway);
    written();
    t.deepEqual(gateway.reached, []);
    interrupt();
    await t.throwsAsync(running, { code });
  });
}
