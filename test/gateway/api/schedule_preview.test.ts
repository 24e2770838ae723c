/** The preview of a schedule's runs. */
import test from 'ava';
import { like } from '../../support/like.js';
import { HOUR_MS, shareGateway } from '../fixture.js';

const api = shareGateway();

test('a preview has five runs, names an invalid field, and stores nothing', async (t) => {
  const queue = `/v1/queues/${await api.newQueue()}`;
  const preview = (query: Record<string, string>) =>
    api.call('GET', `${queue}/schedule-preview?${new URLSearchParams(query)}`);
  const yearly: string[] = (await preview({ cron: '0 3 1 7 *', timezone: 'Europe/Berlin' })).body.next_runs;
  t.deepEqual(
    yearly.map((run) => run.slice(4)),
    Array(5).fill('-07-01T01:00:00.000Z'),
  );
  const [first = 0, second = 0] = (await preview({ every_ms: String(HOUR_MS) })).body.next_runs.map(Date.parse);
  t.is(second - first, HOUR_MS);
  for (const [field, query] of [
    ['cron', {}],
    ['cron', { cron: '0 3 31 2 *' }],
    ['timezone', { cron: '0 3 * * *', timezone: 'Europe/Atlantis' }],
  ] as const) {
    like(t, await preview(query), { status: 400, body: { field } });
  }
  t.deepEqual((await api.call('GET', `${queue}/schedules`)).body.schedules, []);
});
