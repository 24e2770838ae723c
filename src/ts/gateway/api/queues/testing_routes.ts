/** The routes with which a test of an application neither polls nor sleeps. */
import { RECEIVE_WAIT_MS_MAX } from '../../../protocol/queues/limits.js';
import { QueueParams } from '../fields.js';
import { type Route, route } from '../route.js';
import { Type } from '../schema.js';

const awaitIdle = route({
  method: 'GET',
  url: '/v1/idle',
  name: 'awaitIdle',
  summary: 'Wait until no message is ready, in flight or between two queues, in the queues that the key may monitor',
  access: { right: 'any', on_queue: false, lists: 'monitor' },
  query: Type.Object(
    Type.AllOptional({
      wait_ms: Type.Integer({ minimum: 0, maximum: RECEIVE_WAIT_MS_MAX, default: 0, description: 'The longest wait.' }),
      ignore: Type.String({ description: 'The names of the queues to leave out, separated by commas.' }),
    }),
  ),
  replies: {
    200: Type.Object({
      idle: Type.Boolean(),
      queue: Type.Optional(Type.String({ description: 'A queue that is not idle.' })),
      reason: Type.Optional(Type.String({ description: 'What work that queue has.' })),
    }),
  },
  async handle({ client, caller, exchange, query: { wait_ms = 0, ignore = '' } }) {
    const ignored = new Set(ignore.split(','));
    const covers = (queue: string): boolean => !ignored.has(queue) && caller.may('monitor', queue);
    // These waits share the limit of one queue.
    const busy = await exchange.whileWaiting('', () =>
      client.testing.untilIdle({ covers, wait_ms, signal: exchange.signal }),
    );
    return { idle: busy === undefined, ...busy };
  },
});

const skipWaits = route({
  method: 'POST',
  url: '/v1/queues/:queue/skip-waits',
  name: 'skipWaits',
  summary: 'End every pending delay, backoff, sleep and timeout of a queue, for a test',
  access: { right: 'admin', on_queue: true },
  params: QueueParams,
  replies: { 200: Type.Object({ count: Type.Integer({ description: 'The number of waits that have ended.' }) }) },
  async handle({ client, exchange, params }) {
    return { count: await client.testing.skipWaits(params.queue, await exchange.beginChange()) };
  },
});

/** The routes of this file. */
export const TESTING_ROUTES: readonly Route[] = [awaitIdle, skipWaits];
