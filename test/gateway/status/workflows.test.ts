/** Workflows through the HTTP API. The rules of the replicated state have their own tests. */
import { mock } from 'node:test';
import test from 'ava';
import { LONG_TASKS } from '../../../src/ts/common/throttling/turn_budget.js';
import { PhxError } from '../../../src/ts/errors.js';
import type { QueueTarget } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { RpcServer } from '../../../src/ts/rpc/server/server.js';
import { QueueContext } from '../../../src/ts/store/host/context.js';
import { like } from '../../support/like.js';
import { checkReplies } from '../api/requests.js';
import { addKeyedGateway, startStore } from '../auth/fixture.js';
import { HOUR_MS, shareGateway } from '../fixture.js';
import { newQueue } from './fixture.js';

const api = shareGateway({}, { plugins: [checkReplies] });
const ERROR = { name: 'Error', message: 'refused' };
const after = (then: string) => ({ then });

test.serial('a store moves children and their outcomes between its own partitions without RPC', async (t) => {
  const queue = await newQueue(api);
  await queue.send('a');
  const [{ receipt }] = await queue.receive();
  const calls = mock.method(RpcClient.prototype, 'call');
  t.teardown(() => mock.restoreAll());
  await queue.ok('POST', 'spawn', { receipt, name: 'a', queue: queue.name, messages: [{ body: 'b' }] });
  await queue.ok('POST', 'suspend', { receipt, name: 'all', for: 'children' });
  await queue.settle('ack', await queue.receive());
  like(t, await queue.receive(), [{ body: 'a' }]);
  const methods = calls.mock.calls.map((call) => call.arguments[2]);
  t.false(methods.includes('Send') || methods.includes('ReportChildren'));
});

test.serial('a gateway repeats a direct call whose handler was interrupted because its store stops', async (t) => {
  const queue = await newQueue(api);
  const [id] = await queue.send('a');
  t.teardown(() => mock.restoreAll());
  const answers = mock.method(RpcServer.prototype, 'endDirect');
  const listingCodes = () =>
    answers.mock.calls.filter((call) => call.arguments[0] === 'ListChildren').map((call) => call.arguments[2]);
  const { partition } = QueueContext.prototype;
  // The store's background work also looks partitions up, and could use up a single failure.
  mock.method(QueueContext.prototype, 'partition', function (this: QueueContext, target: QueueTarget) {
    if (listingCodes().length === 0) throw new PhxError('CLOSED', 'the queue client is closed');
    return partition.call(this, target);
  });
  like(t, await queue.call('GET', `messages/${id}/children`), { status: 200 });
  t.deepEqual(listingCodes(), [RetCode.QUEUE, RetCode.OK]);
});

test('a workflow records a step, waits for a signal and joins its children', async (t) => {
  const [orders, parts] = [await newQueue(api), await newQueue(api)];
  const [id] = await orders.send({ dedup_id: 'd', dedup_mode: 'pending' });
  let [{ receipt }] = await orders.receive();
  t.deepEqual(await orders.ok('POST', 'steps', { receipt, name: 'charge', value: '{"a":1}' }), {
    value: '{"a":1}',
    index: 0,
  });
  t.deepEqual(await orders.ok('POST', 'steps', { receipt, name: 'mail' }), { index: 1 });
  const spawn = { name: 'parts', queue: parts.name, messages: [{ body: 'a' }, { body: 'b' }] };
  t.deepEqual(await orders.ok('POST', 'spawn', { receipt, ...spawn }), { count: 2, index: 2, attempt: 1 });
  t.deepEqual(await orders.ok('POST', 'messages/by-dedup-id/signals/a%2Fb', { dedup_id: 'd' }), {
    duplicate: false,
    late: false,
  });
  t.deepEqual(await orders.ok('POST', `messages/${id}/signals/a%2Fb`, { value: 'null' }), {
    duplicate: true,
    late: false,
  });
  t.deepEqual(await orders.ok('POST', 'suspend', { receipt, name: 'all', for: 'children' }), { suspended: true });
  const steps = [
    { name: 'charge', kind: 'run', value: '{"a":1}' },
    { value: undefined },
    { kind: 'spawn', value: '2' },
  ];
  const waiting = { state: 'delayed', waiting_for: 'children', waiting_step: 'all', due_at: undefined };
  like(t, await orders.status(id), { ...waiting, steps, signals: [{ name: 'a/b' }], children: { total: 2 } });

  const [good, ...bad] = await parts.receive(2);
  like(t, await parts.status(good.id), { parent: { queue: orders.name, group: 'default', id } });
  await parts.ok('POST', 'ack', { acks: [{ receipt: good.receipt, result: '7' }] });
  await parts.settle('nack', bad, { dead: true, reason: 'broken' });
  const [woken] = await orders.receive();
  like(t, woken, { steps: [{ kind: 'start' }, ...steps] });
  receipt = woken.receipt;
  t.deepEqual(await orders.ok('POST', 'suspend', { receipt, name: 'a/b', for: 'signal' }), {
    suspended: false,
    value: 'null',
    index: 3,
  });
  const page = await orders.ok('GET', `messages/${id}/children?limit=1`);
  t.deepEqual(page.children, [{ index: 0, queue: parts.name, id: good.id, outcome: 'acknowledged', result: '7' }]);
  const rest = { children: [{ index: 1, outcome: 'dead_lettered', reason: 'broken' }], next: null };
  like(t, await orders.ok('GET', `messages/${id}/children?after=${page.next}`), rest);
});

test('a value that is no string gets an error that says how to encode it', async (t) => {
  const queue = await newQueue(api);
  const { body } = await queue.call('POST', 'steps', { receipt: 'none', name: 'a', value: { ok: true } });
  t.is(body.detail, 'value must be a string of JSON text, not an object: encode it, as in "42" or "{\\"ok\\":true}"');
});

test('a workflow retries a step, invokes a child and records a failure', async (t) => {
  const [orders, parts] = [await newQueue(api), await newQueue(api)];
  t.deepEqual(await orders.ok('GET', 'workflow-support'), {});
  const [id] = await orders.send('a');
  let [{ receipt }] = await orders.receive();
  const retry = { name: 'hotel', error: ERROR, attempt: 1, delay_ms: HOUR_MS, ...after('retry') };
  await orders.ok('POST', 'step-failures', { receipt, ...retry });
  await orders.ok('POST', 'spawn', {
    receipt,
    name: 'label',
    queue: parts.name,
    messages: [{ body: 'b' }],
    invoke: true,
  });
  const pending = [{ name: 'hotel', attempt: 1 }, { name: 'label' }];
  t.deepEqual(await orders.ok('POST', 'suspend', { receipt, pending }), { suspended: true });
  like(t, await orders.status(id), { waiting_for: 'retry', waiting_step: 'hotel', retries: [{ attempts: 1 }] });

  const [child] = await parts.receive();
  await parts.ok('POST', 'ack', { acks: [{ receipt: child.receipt, result: '7' }] });
  const [woken] = await orders.receive();
  like(t, woken, { steps: [{ kind: 'start' }, { kind: 'retry', attempts: 1 }, { kind: 'open_invoke' }] });
  receipt = woken.receipt;
  const value = JSON.stringify({ outcome: 'acknowledged', id: child.id, result: '7' });
  like(t, await orders.ok('POST', 'suspend', { receipt, pending }), { steps: [{ kind: 'invoke', value, index: 0 }] });
  const failure = { name: 'hotel', error: { ...ERROR, code: 7 }, last_attempt: true, ...after('continue') };
  like(t, await orders.ok('POST', 'step-failures', { receipt, ...failure }), {
    step: { kind: 'failure', index: 1, value: JSON.stringify({ ...failure.error, last_attempt: true }) },
  });
});

test('a workflow continues as new with a value of 1 MiB, and is redriven from a step', async (t) => {
  const [orders, mails] = [await newQueue(api), await newQueue(api)];
  const [id] = await orders.send('a');
  let [{ receipt }] = await orders.receive();
  const value = JSON.stringify('x'.repeat(2 ** 20 - 2));
  await orders.ok('POST', 'continue', { receipt, value, send: [{ queue: mails.name, body: 'm' }] });
  like(t, await mails.receive(), [{ body: 'm' }]);
  const [second] = await orders.receive();
  like(t, second, { steps: [{ name: '', kind: 'start', generation: 1, value }] });
  receipt = second.receipt;
  await orders.ok('POST', `messages/${id}/signals/turn`, { id: 'one', value: '1' });
  const wait = { name: 'next', for: 'any_signal', signals: ['stop', 'turn'] };
  const read = { steps: [{ kind: 'any_signal', value: '{"name":"turn","value":1}' }] };
  like(t, await orders.ok('POST', 'suspend', { receipt, generation: 1, ...wait }), read);
  await orders.ok('POST', 'step-failures', { receipt, generation: 1, name: 'answer', ...after('end') });
  await orders.settle('nack', [second], { dead: true });
  like(t, await orders.status(id), { failed_step: 'answer', generation: 1, carried: value });
  await orders.ok('POST', 'dead-letters/redrive', { ids: [id], from_step: 'next' });
  like(t, await orders.status(id), {
    failed_step: undefined,
    steps: undefined,
    generation: 2,
    signals: [{ name: 'turn' }],
  });
});

test('an invalid step names its field, and records nothing', async (t) => {
  const queue = await newQueue(api);
  const [id] = await queue.send('a');
  const [{ receipt }] = await queue.receive();
  const step = { receipt, name: 'a' };
  for (const [path, json, field] of [
    ['steps', { ...step, value: 'not JSON' }, 'value'],
    ['continue', { receipt, value: 'not JSON' }, 'value'],
    ['step-failures', { ...step, ...after('continue') }, 'error'],
    ['step-failures', { receipt, ...after('continue'), error: ERROR }, 'name'],
    ['step-failures', { ...step, ...after('retry'), error: ERROR }, 'attempt'],
    ['suspend', { receipt }, 'name'],
    ['suspend', step, 'for'],
    ['suspend', { ...step, for: 'any_signal' }, 'signals'],
    ['suspend', { ...step, for: 'any_signal', signals: ['..'] }, 'signals'],
    ['suspend', { ...step, for: 'signal', until: '2030-01-01T00:00:00Z' }, 'until'],
    ['suspend', { ...step, for: 'time', timeout_ms: 1, until: '2030-01-01T00:00:00Z' }, 'timeout_ms'],
    ['suspend', { ...step, for: 'children', spawn: 'none' }, 'spawn'],
    ['suspend', { receipt, pending: [{ name: 'none' }] }, 'pending[0].name'],
    ['suspend', { receipt, pending: [{ name: 'a' }, { name: 'a' }] }, 'pending'],
    ['spawn', { ...step, queue: queue.name, messages: [], invoke: true }, 'messages'],
    ['spawn', { ...step, queue: queue.name, messages: [], timeout_ms: 1 }, 'timeout_ms'],
    ['steps', { ...step, value: '"\ud800"' }, 'value'],
    ['steps', { ...step, name: 'é'.repeat(200) }, 'name'],
    ['steps', { ...step, receipt: 'none' }, 'receipt'],
    ['suspend', { ...step, for: 'time' }, 'timeout_ms'],
    ['suspend', { ...step, for: 'signal', name: '.' }, 'name'],
    ['suspend', { ...step, for: 'signal', name: '..' }, 'name'],
    ['spawn', { ...step, queue: queue.name, messages: [{ body: '', parent: {} }] }, 'messages[0].parent'],
    [`messages/${id}/signals/a`, { value: '' }, 'value'],
  ] as const) {
    like(t, await queue.call('POST', path, json), { status: 400, body: { field } });
  }
  like(t, await queue.call('GET', `messages/${id}/children?after=x`), { status: 400, body: { field: 'after' } });
  like(t, await queue.status(id), { state: 'in_flight', steps: undefined, signals: undefined });
});

test('a key steps only in its group, spawns only where it may send, and gets only results that it may read', async (t) => {
  const { admin, call } = await addKeyedGateway(t, await startStore(t));
  const [Q, PARTS] = ['/v1/queues/orders', '/v1/queues/parts'];
  for (const path of [Q, PARTS]) await admin(`PUT ${path}`, { groups: ['default', 'audit'], lease_ms: HOUR_MS });
  const grants = [
    { right: 'receive', queues: 'orders', group: 'default' },
    { right: 'send', queues: 'parts' },
    { right: 'read', queues: 'parts', group: 'audit' },
  ];
  const { secret } = await admin('POST /v1/keys', { name: 'worker', grants });
  const receive = async (path: string, group: string) =>
    (await admin(`POST ${path}/receive`, { group, wait_ms: 60_000 })).messages[0];
  await admin(`POST ${Q}/messages`, { messages: [{ body: 'a' }] });
  const [{ id, receipt }, foreign] = [await receive(Q, 'default'), await receive(Q, 'audit')];
  const [step, spawn] = [
    { receipt: foreign.receipt, name: 'a' },
    { queue: 'parts', messages: [{ body: 'a' }] },
  ];
  for (const [line, body] of [
    [`POST ${Q}/steps`, step],
    [`POST ${Q}/suspend`, { ...step, for: 'signal' }],
    [`POST ${Q}/spawn`, { ...step, ...spawn }],
    [`POST ${Q}/spawn`, { ...step, ...spawn, receipt, invoke: true }],
    [`POST ${Q}/step-failures`, { ...step, ...after('end') }],
    [`POST ${Q}/continue`, { receipt: foreign.receipt }],
    [`POST ${Q}/continue`, { receipt, send: [{ queue: 'orders', body: 'a' }] }],
    [`POST ${Q}/spawn`, { ...step, ...spawn, receipt, queue: 'orders' }],
    [`POST ${Q}/messages/${id}/signals/a`, {}],
    [`GET ${Q}/messages/${id}/children?group=audit`, undefined],
  ] as const) {
    t.is((await call(secret, line, body)).status, 403, line);
  }
  for (const group of ['default', 'audit'])
    await call(secret, `POST ${Q}/spawn`, { receipt, name: group, group, ...spawn });
  await call(secret, `POST ${Q}/suspend`, { receipt, name: 'all', for: 'children' });
  for (const group of ['default', 'audit', 'audit']) {
    await admin(`POST ${PARTS}/nack`, { receipts: [(await receive(PARTS, group)).receipt], dead: true, reason: group });
  }
  await receive(Q, 'default');
  like(t, (await call(secret, `GET ${Q}/messages/${id}/children`)).body.children, [
    { outcome: 'dead_lettered', reason: undefined },
    { reason: 'audit' },
  ]);
});

test.serial('a small spawn is no long task, which would lengthen the lease and so the next failover', async (t) => {
  const queue = await newQueue(api);
  await queue.send('a');
  const [{ receipt }] = await queue.receive();
  t.teardown(() => mock.restoreAll());
  mock.method(LONG_TASKS, 'hasTimeLeft', () => false);
  for (const count of [1, 10_000]) {
    const { deferrals } = LONG_TASKS;
    const messages = Array(10).fill({ body: 'b'.repeat(count) });
    await queue.ok('POST', 'spawn', { receipt, name: `${count}`, queue: queue.name, messages });
    t.is(LONG_TASKS.deferrals, deferrals);
  }
});
