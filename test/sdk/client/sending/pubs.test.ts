/** Sends to a pub from the configuration files, which cannot recognize a repeated send. */
import test, { type ExecutionContext } from 'ava';
import { SendBatchError } from '../../../../src/ts/index.js';
import { startApi } from '../../../gateway/fixture.js';
import { like } from '../../../support/like.js';
import { until } from '../../../support/waiting.js';
import { problem, proxy } from '../fake_server.js';
import { open, readyBodies } from '../fixture.js';

type Intercept = Parameters<typeof proxy>[2];

/** Opens a pub through a proxy that passes the first send to `intercept`. */
async function openPub(t: ExecutionContext, intercept: Intercept) {
  const api = await startApi(t);
  await until('the group exists', async () => (await api.call('PUT', '/v1/queues/pub-1/groups/default')).status < 300);
  let sends = 0;
  const { url } = await proxy(t, api.url, (request, forward) => {
    if (request.method !== 'POST') return forward();
    sends += 1;
    return sends === 1 ? intercept(request, forward) : forward();
  });
  const pub = (await open(t, url)).queue<string>('pub-1');
  /** Resolves to the bodies in the pub. They have one key, so the last one arrives after any duplicate. */
  const stored = async (): Promise<string[]> => {
    await pub.send('last', { key: 'k' });
    await until('the last message is ready', async () => (await readyBodies(pub)).includes('last'));
    return (await readyBodies(pub)).slice(0, -1);
  };
  return { pub, stored };
}

test('a send whose reply is lost is stored once, and reports an unknown outcome', async (t) => {
  const { pub, stored } = await openPub(t, (_, forward) => forward().then(() => 'reset'));
  like(t, await t.throwsAsync(pub.send('a', { key: 'k' })), { code: 'not_repeatable', outcomeUnknown: true });
  t.deepEqual(await stored(), ['a']);
});

test('a batch that fails in part does not store its other messages again', async (t) => {
  const { pub, stored } = await openPub(t, async ({ body }, forward) => {
    body.messages.pop();
    const reply = await forward();
    reply.body.results.push({ error: problem(429, 'overloaded', { retryable: true }).body });
    return reply;
  });
  const batch = pub.sendBatch(['a', 'b'].map((body) => ({ body, key: 'k' })));
  const { results } = await t.throwsAsync(batch, { instanceOf: SendBatchError });
  like(t, results, [{ duplicate: false }, { code: 'overloaded', retryable: true, outcomeUnknown: false }]);
  t.deepEqual(await stored(), ['a']);
});

test('a send that certainly stored nothing is retried', async (t) => {
  const { pub, stored } = await openPub(t, () => problem(503, 'unavailable', { retryable: true }));
  await pub.send('a', { key: 'k' });
  t.deepEqual(await stored(), ['a']);
});
