/** A worker that ends its receive after a broken stream releases all deliveries that the stream has lost. */
import test, { type ExecutionContext } from 'ava';
import { nextRequestId } from '../../../src/ts/common/stream/stream_parts.js';
import { abortError } from '../../../src/ts/sdk/base/errors.js';
import { newId } from '../../../src/ts/sdk/base/ids.js';
import { QueueLink } from '../../../src/ts/sdk/session/link.js';
import { Transport } from '../../../src/ts/sdk/transport/transport.js';
import { like } from '../../support/like.js';
import { nodeInProcess } from '../../support/node.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { newName, open, range } from '../client/fixture.js';

const url = await nodeInProcess();
const CREDIT = 4;

/** How the resumed subscription ends. A node replies without messages if it had yet to find the new master. */
const ENDS = {
  'an empty reply': () => Promise.resolve({ messages: [], lease_ms: 1 }),
  'no reply': (signal: AbortSignal) => Promise.reject(abortError(signal, true)),
};

/** Loses two deliveries, and then ends the resumed subscription, as a worker does whose prefetched messages are overdue. */
async function loseDeliveries(t: ExecutionContext, end: (signal: AbortSignal) => Promise<unknown>) {
  const queue = await (await open(t, url)).createQueue(newName(), { leaseMs: 3_600_000 });
  await queue.sendBatch(range(CREDIT).map((body) => ({ body })));
  const transport = new Transport(url, { timeoutMs: TEST_TIMEOUT_MS, failoverMs: TEST_TIMEOUT_MS });
  t.teardown(() => transport.close());
  const link = new QueueLink(transport, queue.name);
  const ending = new AbortController();
  const defaults = { group: undefined, wait_ms: 0, lease_ms: undefined, per_key: undefined, worker: 'w' };
  const first_id = newId();
  for (const request_id of [first_id, nextRequestId(first_id)])
    t.is((await link.receive({ ...defaults, max: CREDIT / 2, request_id }, ending.signal)).length, CREDIT / 2);

  const call = transport.call.bind(transport);
  const resume = (...[name, options]: Parameters<Transport['call']>) => {
    if (options.receiving === undefined) return call(name, options);
    options.receiving.subscribed_ms = 1;
    options.onRepeat?.(0);
    ending.abort();
    return end(ending.signal);
  };
  Object.assign(transport, { call: resume });
  const subscriber = { credit: () => (ending.signal.aborted ? 0 : CREDIT), onLeases: () => t.fail() };
  await link.receive({ ...defaults, max: CREDIT, request_id: first_id }, ending.signal, subscriber).catch(() => []);
  return queue;
}

for (const [name, end] of Object.entries(ENDS)) {
  test(`lost deliveries are released if the resumed subscription ends with ${name}`, async (t) => {
    const queue = await loseDeliveries(t, end);
    like(t, await queue.group().info(), { inFlight: 0, ready: CREDIT, failed: 0 });
  });
}
