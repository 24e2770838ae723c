// A lost lease is no failed step. The scripted server accepts every settlement, as a cluster does after its own outage.
import { setTimeout as delay, setImmediate as turn } from 'node:timers/promises';
import test from 'ava';
import type { StepContext } from '../../../src/ts/index.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { fakeServer, problem } from '../client/fake_server.js';
import { open } from '../client/fixture.js';
import { check, fail, type Handler, handle, ONE, type Script } from './scripted.js';

const RETRY = { retry: { maxAttempts: 2 } };
const losing = (request: string): Script => ({
  answer: (call) => (call === request ? problem(409, 'lease_lost') : undefined),
});
const untilSignal = ({ signal }: StepContext) => delay(TEST_TIMEOUT_MS, undefined, { signal });

const CALLS: [title: string, request: string, call: Handler][] = [
  ['a step with retry', 'steps a', ({ step }) => step.run('a', () => 1, RETRY)],
  ['a step with attempts left', 'retry a', ({ step }) => step.run('a', fail, RETRY)],
  ['a nested step', 'steps b', ({ step }) => step.run('a', () => step.run('b', () => 1).catch(() => 0), RETRY)],
  ['a sleep', 'suspend a', ({ step }) => step.sleep('a', 1)],
  ['a wait for a signal', 'suspend a', ({ step }) => step.waitFor('a')],
  ['a spawn', 'spawn a', ({ step }, queue) => step.spawn('a', queue, ONE)],
  ['a join', 'suspend a', ({ step }) => step.join('a')],
  ['continueAsNew', 'continue', ({ step }) => step.continueAsNew()],
  [
    'an action that obeys its signal',
    'extend',
    (message) =>
      message.step.run('a', (context) => Promise.all([untilSignal(context), message.extend().catch(() => 0)]), RETRY),
  ],
];

for (const [title, request, call] of CALLS) {
  test(`a lost lease runs no catch around ${title}, and the message is released`, async (t) => {
    const caught: unknown[] = [];
    const handler: Handler = (message, queue) =>
      Promise.resolve(call(message, queue)).catch((error) => caught.push(error));
    const { calls, errors } = await handle(t, handler, losing(request));
    t.deepEqual([caught, calls, errors.length], [[], [request, 'release'], 1]);
    t.regex(errors.join(), /lease_lost/);
  });
}

for (const is_batch of [false, true]) {
  check(
    `a return after a plain step has lost the lease acknowledges nothing${is_batch ? ' in a batch' : ''}`,
    'steps a, nack',
    /lease_lost/,
    ({ step }) => step.run('a', () => 1).catch(() => 'declined'),
    { is_batch, ...losing('steps a') },
  );
}
check(
  'an ack after a plain step has lost the lease is refused',
  'steps a, nack',
  /lease_lost/,
  (message) => message.step.run('a', () => 1).catch(() => message.ack()),
  losing('steps a'),
);

test('a finally around plain steps releases every connection in an outage, also beside a wait', async (t) => {
  const messages = [{ id: 'id', receipt: 'r', body: '1', headers: {}, attempt: 1 }];
  const released: string[] = [];
  let is_down = false;
  const { url } = await fakeServer(t, ({ path }) => {
    if (is_down) return problem(503, 'unavailable', { retryable: true });
    const delivered = path.endsWith('/receive') ? messages.splice(0) : [];
    return { body: { queues: [], results: [{ ok: true }], messages: delivered, lease_ms: 3_000 } };
  });
  const queue = (await open(t, url, { timeoutMs: 3_000 })).queue('any');
  const handler: Handler = ({ step }) => {
    is_down = true;
    const withConnection = async (name: string, action: (context: StepContext) => unknown, query?: unknown) => {
      try {
        await query;
        await step.run(name, action);
      } finally {
        released.push(name);
      }
    };
    const running = withConnection('running', untilSignal);
    const late = withConnection(
      'late',
      () => t.fail(),
      running.catch(() => turn()),
    );
    return Promise.all([withConnection('finished', () => 1), running, late, step.waitFor('go')]);
  };
  queue.work((message) => handler(message, queue), { onError: () => undefined });
  await assertEventually(t, async () => [...released].sort(), ['finished', 'late', 'running']);
  is_down = false;
});
