// Runs `phxqueue message` against `phxqueue serve`.
import test from 'ava';
import { fakeServer, problem } from '../../../sdk/client/fake_server.js';
import { like } from '../../../support/like.js';
import { PHXQUEUE, Run } from '../../../support/processes.js';

test('a listing of dead letters succeeds if the API key has no request left for the hint', async (t) => {
  const limited = { headers: { 'retry-after': '10' }, ...problem(429, 'rate_limited', { retryable: true }) };
  const { url, seen } = await fakeServer(t, ({ path }) =>
    path.includes('dead-letters') ? { body: { messages: [], next: null } } : limited,
  );
  const run = await new Run(PHXQUEUE, ['dead-letters', 'list', 'jobs', '--url', url]).ended();
  like(t, run, { status: 0, stderr: 'There are no dead letters.\n' });
  t.true(seen.length <= 2);
});

test('no command claims that a configured consumer group has no dead letters', async (t) => {
  const groups = [{ name: 'group-1', consumes_by: 'cursor', ready: 2, in_flight: 0, delayed: 0, dead: 3 }];
  const pub = { name: 'pub-1', pub_id: 1, partitions: 1, placement: [1], tags: {}, groups };
  const { url } = await fakeServer(t, ({ path }) => ({
    body: path.includes('dead-letters') ? { messages: [], next: null, count: 0 } : pub,
  }));
  const run = (...args: string[]) => new Run(PHXQUEUE, [...args, 'pub-1', '--url', url]).ended();
  const listed = await run('dead-letters', 'list');
  const shown = await run('queue', 'show');
  t.regex(listed.stderr, /^There are no dead letters in lease groups/);
  t.regex(shown.stdout, /group-1 +2 +- +- +3( +-)+$/m);
  for (const { status, stderr } of [listed, await run('dead-letters', 'redrive', '--all', '--json')]) {
    t.is(status, 0);
    t.regex(stderr, /group-1: see "store_tool_main dead-letters list --pub 1"/);
  }
});

test('an abort continues for as long as the node gives `next`, and its failure has the count', async (t) => {
  const replies = new Map<unknown, object>([
    [undefined, { body: { count: 250, next: 'a' } }],
    ['a', { body: { count: 500, next: 'b' } }],
    ['b', problem(409, 'queue_in_use', { count: 510 })],
  ]);
  const { url } = await fakeServer(t, ({ body }) => replies.get(body?.after) ?? {});
  const abort = () => new Run(PHXQUEUE, ['message', 'abort', 'jobs', '--all', '--yes', '--url', url]).ended();
  const stopped = await abort();
  t.is(stopped.status, 1);
  t.regex(stopped.stderr, /the abort has stopped after at least 510 messages: detail of queue_in_use/);
  replies.set('b', { body: { count: 600 } });
  t.regex((await abort()).stdout, /600 messages/);
});
