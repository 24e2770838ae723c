/** The SDK behind a proxy that limits the size of WebSocket messages, but not of HTTP requests. */
import test, { type ExecutionContext } from 'ava';
import { like } from '../../support/like.js';
import { nodeInProcess } from '../../support/node.js';
import { newName, open, SETTINGS } from '../client/fixture.js';
import { relay } from './relay.js';

const url = await nodeInProcess();
const FRAME_BYTES_MAX = 64 * 1024;
const LARGE = 'x'.repeat(100_000);
/** The proxy passes everything after this many refusals, so that a client that learns nothing still ends. */
const REFUSALS_MAX = 5;

async function limitingProxy(t: ExecutionContext) {
  const counts = { passed: 0, refused: 0 };
  const proxy = await relay(t, url);
  proxy.admits = (bytes) => {
    const is_refused = bytes.length > FRAME_BYTES_MAX && counts.refused < REFUSALS_MAX;
    counts[is_refused ? 'refused' : 'passed'] += 1;
    return !is_refused;
  };
  const client = await open(t, proxy.url, { transport: 'stream' });
  return { counts, queue: await client.createQueue<string>(newName(), SETTINGS) };
}

test('sends that are too large for the stream move to HTTP, and small ones stay', async (t) => {
  const { counts, queue } = await limitingProxy(t);
  await queue.send(LARGE);
  await queue.send(LARGE);
  await queue.send('small');
  t.deepEqual(counts, { passed: 2, refused: 1 });
  like(t, await queue.info(), { sent: 3 });
});

test('a receive whose reply is too large for the stream moves to HTTP', async (t) => {
  const { counts, queue } = await limitingProxy(t);
  await (await open(t, url)).queue(queue.name).send(LARGE);
  const [message] = await queue.receive({ waitMs: 10_000 });
  t.deepEqual([message?.body.length, message?.attempt, counts.refused], [LARGE.length, 1, 1]);
});
