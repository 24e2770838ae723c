// Runs `phxqueue message` against `phxqueue serve`.
import test from 'ava';
import { topicConfig } from '../../../../src/ts/serve/store_config.js';
import { fakeServer, problem } from '../../../sdk/client/fake_server.js';
import { like } from '../../../support/like.js';
import { PHXQUEUE, Run } from '../../../support/processes.js';

test('the limit on history may be 0, or above 2 GiB', (t) => {
  const limits = [undefined, 0, 2 ** 40].map((bytes) => topicConfig(bytes).topic.store_hold_bytes);
  t.deepEqual(limits, [2 ** 28, 0, 2 ** 40]);
});

test('a listing of dead letters succeeds if the API key has no request left for the hint', async (t) => {
  const limited = { headers: { 'retry-after': '10' }, ...problem(429, 'rate_limited', { retryable: true }) };
  const { url, seen } = await fakeServer(t, ({ path }) =>
    path.includes('dead-letters') ? { body: { messages: [], next: null } } : limited,
  );
  const run = await new Run(PHXQUEUE, ['dead-letters', 'list', 'jobs', '--url', url]).ended();
  like(t, run, { status: 0, stderr: 'There are no dead letters.\n' });
  t.true(seen.length <= 2);
});
