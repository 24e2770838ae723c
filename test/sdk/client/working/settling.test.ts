// AVA fails this file if a call that a handler does not await causes an unhandled rejection.

import { setImmediate as turn } from 'node:timers/promises';
import test from 'ava';
import { FrameKind } from '../../../../src/ts/common/stream/stream_frames.js';
import { withoutStack } from '../../../../src/ts/common/text/error_text.js';
import type { Message, NackOptions } from '../../../../src/ts/index.js';
import { PhxQueueError } from '../../../../src/ts/sdk/base/errors.js';
import { Client } from '../../../../src/ts/sdk/client.js';
import { Settler } from '../../../../src/ts/sdk/leases/settler.js';
import { Transport } from '../../../../src/ts/sdk/transport/transport.js';
import { like } from '../../../support/like.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { fakeServer } from '../fake_server.js';
import { gate, range } from '../fixture.js';
import { scripted } from '../scripted_worker.js';

const ACTIONS = ['ack', 'nack', 'release'] as const;
const STYLES = ['awaited', 'caught', 'not awaited', 'failed unseen'] as const;
const NACK = { delayMs: 7, reason: 'mine', dead: true };

const call = (message: Message, action: (typeof ACTIONS)[number]): Promise<void> =>
  action === 'nack' ? message.nack(NACK) : message[action]();

for (const action of ACTIONS) {
  test(`a failed ${action} never becomes another settlement, however the handler treats it and ends`, async (t) => {
    const failed = new Set<string>();
    const server = await scripted(t, (_, id) => (failed.size < failed.add(id).size ? 'internal' : undefined));
    const ids = STYLES.flatMap((style) => [`${style},returns`, `${style},throws`]);
    server.offer('q', ...ids.map((id) => ({ id })));
    const handler = async (message: Message): Promise<void> => {
      const [style, end] = message.id.split(',');
      const result = call(message, action);
      if (style === 'awaited') await result;
      if (style === 'caught') await result.catch(() => undefined);
      if (style === 'failed unseen') await until('it fails', () => server.errors.includes(`internal ${message.id}`));
      if (end === 'throws') throw new Error('the handler fails');
    };
    const worker = server.client.queue('q').work(handler, { concurrency: ids.length, onError: server.onError });
    await until('every call has failed', () => failed.size === ids.length);
    await worker.close();
    const expected = ids.flatMap((id) => Array(id.startsWith('not awaited') ? 1 : 2).fill(`${action} ${id}`));
    t.deepEqual(server.actions.toSorted(), expected.toSorted());
    t.deepEqual(
      server.errors.filter((error) => error.startsWith('internal')).sort(),
      ids.map((id) => `internal ${id}`).sort(),
    );
    for (const { path, body } of server.seen) {
      if (path.endsWith('/nack')) like(t, body, { delay_ms: 7, reason: 'mine', dead: true });
    }
  });
}

for (const status of [404, 500, 503]) {
  test(`a worker repeats every kind of settlement that a proxy answers with ${status}, and reports that once`, async (t) => {
    const count = (id: string): number => server.actions.filter((action) => action.endsWith(` ${id}`)).length;
    const server = await scripted(t, (_, id) => (count(id) < 3 ? status : undefined));
    const handlers: Record<string, (message: Message) => unknown> = {
      'ack returns': () => undefined,
      'ack sends': (message) => message.sendOnAck(server.client.queue('next'), 1),
      'ack awaited': (message) => message.ack(),
      'ack awaited-sends': (message) => {
        message.sendOnAck(server.client.queue('next'), 1);
        return message.ack();
      },
      'nack throws': () => Promise.reject(new PhxQueueError('declined', 'the card is declined')),
      'release ignored': (message) => void message.postpone(1),
    };
    const workers = Object.entries(handlers).map(([action, handler]) => {
      const [, id = ''] = action.split(' ');
      server.offer(id, { id });
      return server.client.queue(id).work(handler, { onError: server.onError });
    });
    await until('all are settled', () => server.actions.length === 3 * workers.length);
    await Promise.all(workers.map((worker) => worker.close()));
    t.deepEqual(
      server.actions.toSorted(),
      Object.keys(handlers)
        .flatMap((action) => [action, action, action])
        .sort(),
    );
    t.deepEqual(
      server.errors.filter((error) => error.endsWith(' returns')),
      ['bad_reply returns'],
    );
  });
}

test('acks that are being repeated take no slot', async (t) => {
  const server: Awaited<ReturnType<typeof scripted>> = await scripted(t, () =>
    server.actions.includes('ack c') ? undefined : 503,
  );
  for (const id of 'abc') server.offer('q', { id });
  server.client.queue('q').work(() => undefined, { onError: server.onError });
  await t.notThrowsAsync(server.sees('ack c'));
});

test('a worker repeats the release of a message to isolate that it cannot start', async (t) => {
  const releases: string[] = [];
  const server = await scripted(t, (action, id) => (action === 'release' && releases.push(id) === 1 ? 500 : undefined));
  const [started, ended] = [gate(), gate()];
  server.offer('first', { id: 'running', isolate: true });
  server.client.queue('first').work(() => {
    started.open();
    return ended.opened;
  });
  await started.opened;
  const { isolation } = Client.sessionOf(server.client);
  Object.defineProperty(isolation, 'is_paused', { get: () => false, set: () => undefined });
  server.offer('second', { id: 'waiting', isolate: true });
  server.client.queue('second').work(() => undefined);
  await until('the release is repeated', () => releases.length === 2);
  ended.open();
  t.deepEqual(releases, ['waiting', 'waiting']);
});

test('a nack with invalid options fails the attempt with the valid ones, awaited or not', async (t) => {
  const cases: [unknown, object][] = [
    [
      { delayMs: 60_000.5, reason: 'later' },
      { delay_ms: 60_001, reason: 'later', dead: false },
    ],
    [
      { delayMs: -1, dead: true },
      { delay_ms: undefined, dead: true },
    ],
    [{ delayMs: '5s' }, { delay_ms: undefined, dead: false }],
    [{ dead: 'no' }, { reason: 'PhxQueueError: dead must be true or false, not the string "no"', dead: false }],
  ];
  for (const [options, fields] of cases) {
    const server = await scripted(t);
    server.offer('q', { id: 'awaited' }, { id: 'ignored' });
    const handler = (message: Message): unknown => {
      const result = message.nack(options as NackOptions);
      return message.id === 'awaited' ? result : undefined;
    };
    const worker = server.client.queue('q').work(handler, { concurrency: 2, onError: server.onError });
    await until('both are settled', () => server.actions.length === 2);
    await worker.close();
    t.deepEqual(server.actions.sort(), ['nack awaited', 'nack ignored']);
    t.deepEqual(server.errors.sort(), ['invalid_argument awaited', 'invalid_argument ignored']);
    for (const { path, body } of server.seen) {
      if (path.endsWith('/nack')) like(t, { ...body, reason: withoutStack(body.reason) }, fields);
    }
  }
});

test('a nack takes an error as its reason, and null as its options', async (t) => {
  const server = await scripted(t);
  server.offer('q', { id: 'a' }, { id: 'b' });
  const [a, b] = await server.client.queue('q').receive({ max: 2, waitMs: 60_000 });
  await a?.nack({ reason: new Error('outer', { cause: 'inner' }) as never });
  t.regex(server.seen.at(-1)?.body.reason, /^Error: outer; caused by inner\n\nStack trace:\nError: outer\n {4}at /);
  await b?.nack(null as never);
  t.deepEqual(server.actions, ['nack a', 'nack b']);
});

test('ack is refused after a nack or a release that has failed, but nack may follow a failed ack', async (t) => {
  const server = await scripted(t, (action, id) => (action === id ? 'internal' : undefined));
  server.offer('q', ...ACTIONS.map((id) => ({ id })));
  const messages = await server.client.queue('q').receive({ max: 3, waitMs: 60_000 });
  for (const [at, action] of ACTIONS.entries()) {
    const message = messages[at] as Message;
    await t.throwsAsync(call(message, action), { code: 'internal' });
    if (action === 'ack') await message.nack();
    else
      await t.throwsAsync(message.ack(), {
        message: `${action}() has been called, so the message cannot be acknowledged`,
      });
  }
  t.deepEqual(server.actions, ['ack ack', 'nack ack', 'nack nack', 'release release']);
});

test('the first of two settlements counts, and the worker reports a second one that differs', async (t) => {
  const server = await scripted(t);
  const pairs = ACTIONS.flatMap((first) => ACTIONS.map((second) => [first, second] as const));
  server.offer('q', ...pairs.map((pair) => ({ id: pair.join() })));
  const handler = (message: Message): void => {
    for (const action of pairs.find((pair) => pair.join() === message.id) ?? []) void call(message, action);
  };
  const worker = server.client.queue('q').work(handler, { concurrency: pairs.length, onError: server.onError });
  await until('all are settled', () => server.actions.length === pairs.length);
  await worker.close();
  t.deepEqual(server.actions.sort(), pairs.map((pair) => `${pair[0]} ${pair}`).sort());
  const different = pairs.filter(([first, second]) => first !== second);
  t.deepEqual(server.errors.sort(), different.map((pair) => `lease_lost ${pair}`).sort());
});

test('the worker reports a failed extension and a nack that comes after the handler has returned', async (t) => {
  const server = await scripted(t);
  server.offer('q', { id: 'a' });
  const handled = gate<Message>();
  server.client.queue('q').work((message) => handled.open(message), { onError: server.onError });
  const message = await handled.opened;
  await server.sees('ack a');
  void message.extend(0.5);
  void message.nack();
  await turn();
  t.deepEqual(server.errors, ['invalid_argument a', 'lease_lost a']);
});

test('a timeout and a close repeat the failed settlement of the handler that they interrupt', async (t) => {
  for (const timeoutMs of [20, 0]) {
    const server = await scripted(t);
    server.offer('q', { id: 'a' });
    const handler = (message: Message) => new Promise(() => message.nack({ delayMs: 0.5, dead: true }));
    const worker = server.client.queue('q').work(handler, { timeoutMs, onError: server.onError });
    await until('the worker has reported', () => server.errors.length === (timeoutMs === 0 ? 1 : 2));
    await worker.close({ timeoutMs: 0 });
    t.deepEqual(server.actions, ['nack a']);
    like(t, server.seen.find(({ path }) => path.endsWith('/nack'))?.body, { dead: true });
  }
});

test('a request repeats only its receipts that may succeed later, and remembers an unknown outcome', async (t) => {
  const unknown = { error: { code: 'unavailable', retryable: true, outcome_unknown: true } };
  const replies = [[{ ok: true }, unknown, { error: { code: 'lease_lost' } }], [{ error: { code: 'lease_lost' } }]];
  const server = await fakeServer(t, () => ({ body: { results: replies.shift() } }));
  const transport = new Transport(server.url, { timeoutMs: TEST_TIMEOUT_MS, failoverMs: TEST_TIMEOUT_MS });
  t.teardown(() => transport.close());
  const settler = new Settler(transport, { kind: FrameKind.ACK, queue: 'q' });
  const outcomes: unknown[] = [];
  for (const receipt of 'abc') {
    settler.add({ receipt } as never, undefined, (error) =>
      outcomes.push(error ? [receipt, error.outcomeUnknown] : receipt),
    );
  }
  await settler.drain();
  t.deepEqual(outcomes, ['a', ['c', false], ['b', true]]);
  t.deepEqual(
    server.seen.map(({ body }) => body.receipts),
    [['a', 'b', 'c'], ['b']],
  );
});

test('a settler has at most four requests in progress, and a large batch lets others go between its parts', async (t) => {
  const requests: { receipts: string[]; finish: () => void }[] = [];
  const call = (_name: object, { body: { receipts } }: { body: { receipts: string[] } }) =>
    new Promise((resolve) => {
      requests.push({ receipts, finish: () => resolve({ results: receipts.map(() => ({ ok: true })) }) });
    });
  const settler = new Settler({ call, timeout_ms: TEST_TIMEOUT_MS } as never, { kind: FrameKind.NACK, queue: 'q' });
  const onEnd = (error?: Error) => error && t.fail(error.message);
  for (const _ of range(5_000)) settler.add({ receipt: 'many' } as never, undefined, onEnd);
  settler.add({ receipt: 'one' } as never, { dead: true }, onEnd);
  await turn();
  t.deepEqual(
    requests.map(({ receipts }) => receipts.length),
    [1_000, 1, 1_000, 1_000],
  );
  for (const at of range(6)) {
    await until('the request starts', () => requests.length > at, 1);
    requests[at]?.finish();
  }
  await settler.drain();
  t.is(requests.length, 6);
});

for (const action of ['postpone', 'release', 'nack'] as const) {
  test(`after a ${action}, a worker gives back the later messages of the key without handling them`, async (t) => {
    const server = await scripted(t);
    server.offer('q', { id: 'first', key: 'k' }, { id: 'second', key: 'k' });
    const handled: string[] = [];
    const handler = (message: Message): Promise<void> => {
      handled.push(message.id);
      return action === 'postpone' ? message.postpone(1_000) : message[action]();
    };
    server.client.queue('q').work(handler, { concurrency: 2, perKey: 2 });
    await until('both messages are settled', () => server.actions.length === 2);
    t.deepEqual(handled, ['first']);
    t.deepEqual(server.actions, [`${action === 'nack' ? 'nack' : 'release'} first`, 'release second']);
  });
}

test('acks with large results are split into requests that a proxy passes', async (t) => {
  const counts: number[] = [];
  const call = async (_name: object, { body }: { body: { acks: object[] } }) => {
    counts.push(body.acks.length);
    return { results: body.acks.map(() => ({ ok: true })) };
  };
  const settler = new Settler({ call, timeout_ms: 60_000 } as never, { kind: FrameKind.ACK, queue: 'q' });
  for (const receipt of 'abc') settler.add({ receipt } as never, { result: 'x'.repeat(200_000) }, () => undefined);
  await settler.drain();
  t.deepEqual(counts, [2, 1]);
});
