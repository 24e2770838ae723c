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

/** A master that answers a request for several queues as the test says; one for a single queue has the item "alone". */
function pollOf(
  together: (queue_ids: readonly number[], signal: AbortSignal) => Promise<(GetOutcome | null)[]>,
  knows = true,
) {
  const asked: (number | readonly number[])[] = [];
  const waits_ms: (number | undefined)[] = [];
  const poll = new LongPoll({
    masterForManyGets: () => (knows ? master : null),
    get: async ({ queue_id }, { wait_ms }) => {
      asked.push(queue_id);
      waits_ms.push(wait_ms);
      return outcomeOf('alone');
    },
    getMany: (_target, gets, signal) => {
      const queue_ids = gets.map(({ route }) => route.queue_id);
      asked.push(queue_ids);
      waits_ms.push(...gets.map(({ request }) => request.wait_ms));
      return together(queue_ids, signal);
    },
  });
  const all = (queue_ids: readonly number[], activity: Activity) =>
    Promise.all(queue_ids.map((queue_id) => poll.get(getOf(queue_id), activity, new AbortController().signal)));
  return { poll, asked, waits_ms, all };
}

test('quiet queues share a request, and each has its own answer', async (t) => {
  const { asked, waits_ms, all } = pollOf(async (queue_ids) =>
    queue_ids.map((queue_id) => (queue_id === 2 ? outcomeOf('a') : outcomeOf())),
  );
  const outcomes = await all([1, 2, 3], 'quiet');
  t.deepEqual(asked, [[1, 2, 3]]);
  t.deepEqual(
    outcomes.map(({ response }) => response?.items.length),
    [0, 1, 0],
  );
  t.true(
    outcomes.every(({ waited }) => waited),
    'the others need no pause because one had something',
  );
  t.true(waits_ms.every((wait_ms = 0) => wait_ms >= GET_WAIT_MS / 2 && wait_ms <= 1.5 * GET_WAIT_MS));
});

test('many quiet queues take several requests', async (t) => {
  const { asked, all } = pollOf(async (queue_ids) => queue_ids.map(() => outcomeOf()));
  await all(
    Array.from({ length: 70 }, (_, queue_id) => queue_id),
    'quiet',
  );
  t.deepEqual(
    asked.map((one) => (Array.isArray(one) ? one.length : 1)),
    [32, 32, 6],
  );
});

test('a queue with something to do has its own request, which waits less while items are in flight', async (t) => {
  const { asked, waits_ms, all } = pollOf(async () => []);
  await all([1, 2], 'idle');
  await all([3], 'busy');
  t.deepEqual(asked, [1, 2, 3]);
  t.deepEqual(waits_ms, [GET_WAIT_MS, GET_WAIT_MS, 250]);
});

test('at a server that does not know of it each queue is asked by itself', async (t) => {
  const { asked, all } = pollOf(async () => [], false);
  await all([1, 2], 'quiet');
  t.deepEqual(asked, [1, 2]);
});

test('a Get without an answer of its own is made by itself', async (t) => {
  const { asked, all } = pollOf(async () => [outcomeOf(), null]);
  const outcomes = await all([1, 2], 'quiet');
  t.deepEqual(asked, [[1, 2], 2]);
  t.deepEqual(
    outcomes.map(({ response }) => response?.items.length),
    [0, 1],
  );
});

test('who gives up waits no longer; the request ends with the last one', async (t) => {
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
