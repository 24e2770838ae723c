/**
 * Quiet queues, whose recent long polls were all empty, share one GetMany request. Busy queues (with items in flight)
 * and idle queues (without any) each send their own Get.
 */
import test from 'ava';
import { type Activity, GET_WAIT_MS, LongPoll } from '../../../src/ts/consumer/fetch/long_poll.js';
import type { GetResponse } from '../../../src/ts/protocol/messages.js';
import type { GetOutcome, OneGet } from '../../../src/ts/store_client/store_client.js';
import { queueItem } from '../../support/items.js';

const master = { ip: '127.0.0.1', port: 5100, paxos_port: 5101 };

function getOf(queue_id: number): OneGet {
  return { route: { topic_id: 1, store_id: 1, queue_id, addrs: [master] }, request: { queue_id } };
}

function outcomeOf(...texts: string[]): GetOutcome {
  const items = texts.map((text) => ({ ...queueItem(text, 1n), cursor_id: 1n }));
  const response: GetResponse = { items, prev_cursor_id: 0n, next_cursor_id: 0n, redirect_addr: undefined };
  return { ret: 0, response };
}

/** Creates a `LongPoll` over a fake master. `getMany` answers shared requests; a single Get returns one item. */
function pollOf(
  getMany: (queue_ids: readonly number[], signal: AbortSignal) => Promise<(GetOutcome | null)[]>,
  supports_get_many = true,
) {
  const requests: (number | readonly number[])[] = [];
  const waits_ms: (number | undefined)[] = [];
  const poll = new LongPoll({
    masterForGetMany: () => (supports_get_many ? master : null),
    get: async ({ queue_id }, { wait_ms }) => {
      requests.push(queue_id);
      waits_ms.push(wait_ms);
      return outcomeOf('alone');
    },
    getMany: (_target, gets, signal) => {
      const queue_ids = gets.map(({ route }) => route.queue_id);
      requests.push(queue_ids);
      waits_ms.push(...gets.map(({ request }) => request.wait_ms));
      return getMany(queue_ids, signal);
    },
  });
  const all = (queue_ids: readonly number[], activity: Activity) =>
    Promise.all(queue_ids.map((queue_id) => poll.get(getOf(queue_id), activity, new AbortController().signal)));
  return { poll, requests, waits_ms, all };
}

test('sends quiet queues in one request, and gives each its own response', async (t) => {
  const { requests, waits_ms, all } = pollOf(async (queue_ids) =>
    queue_ids.map((queue_id) => (queue_id === 2 ? outcomeOf('a') : outcomeOf())),
  );
  const outcomes = await all([1, 2, 3], 'quiet');
  t.deepEqual(requests, [[1, 2, 3]]);
  t.deepEqual(
    outcomes.map(({ response }) => response?.items.length),
    [0, 1, 0],
  );
  t.true(
    outcomes.every(({ waited }) => waited),
    'the empty queues need no pause, because another queue ended the wait',
  );
  t.true(waits_ms.every((wait_ms = 0) => wait_ms >= GET_WAIT_MS / 2 && wait_ms <= 1.5 * GET_WAIT_MS));
});

test('splits many quiet queues over several requests', async (t) => {
  const { requests, all } = pollOf(async (queue_ids) => queue_ids.map(() => outcomeOf()));
  await all(
    Array.from({ length: 70 }, (_, queue_id) => queue_id),
    'quiet',
  );
  t.deepEqual(
    requests.map((one) => (Array.isArray(one) ? one.length : 1)),
    [32, 32, 6],
  );
});

test('sends idle and busy queues separately, with a shorter wait for busy ones', async (t) => {
  const { requests, waits_ms, all } = pollOf(async () => []);
  await all([1, 2], 'idle');
  await all([3], 'busy');
  t.deepEqual(requests, [1, 2, 3]);
  t.deepEqual(waits_ms, [GET_WAIT_MS, GET_WAIT_MS, 250]);
});

test('sends separate Gets to a store that does not support GetMany', async (t) => {
  const { requests, all } = pollOf(async () => [], false);
  await all([1, 2], 'quiet');
  t.deepEqual(requests, [1, 2]);
});

test('resends a Get separately if the shared response has no result for it', async (t) => {
  const { requests, all } = pollOf(async () => [outcomeOf(), null]);
  const outcomes = await all([1, 2], 'quiet');
  t.deepEqual(requests, [[1, 2], 2]);
  t.deepEqual(
    outcomes.map(({ response }) => response?.items.length),
    [0, 1],
  );
});

test('returns an aborted Get at once, and aborts the shared request with its last Get', async (t) => {
  const sent = new AbortController();
  let given_up = new AbortController().signal;
  const { poll } = pollOf((_queue_ids, signal) => {
    given_up = signal;
    sent.abort();
    return new Promise(() => undefined);
  });
  const [one, other] = [new AbortController(), new AbortController()];
  const first = poll.get(getOf(1), 'quiet', one.signal);
  const second = poll.get(getOf(2), 'quiet', other.signal);
  await new Promise<void>((resolve) => sent.signal.addEventListener('abort', () => resolve()));
  one.abort();
  t.is((await first).response, undefined);
  t.false(given_up.aborted);
  other.abort();
  t.is((await second).response, undefined);
  t.true(given_up.aborted);
});
