/** What keys and metrics show of schedules. access.test.ts checks the right of each route. */
import test from 'ava';
import { ADMIN, addKeyedGateway, startStore } from './fixture.js';

test('a key that may only monitor sees a schedule and its metrics, but not its message', async (t) => {
  const api = await addKeyedGateway(t, await startStore(t));
  const path = '/v1/queues/reports/schedules';
  for (const name of ['reports', 'plain']) await api.admin(`PUT /v1/queues/${name}`, { partitions: 2 });
  for (const name of ['a', 'b', 'c']) {
    await api.admin(`PUT ${path}/${name}`, { cron: '0 0 29 2 *', message: { body: 'private' } });
  }
  await api.admin(`POST ${path}/a/run`);
  const monitor = (await api.newKey({ monitor: 'reports' })).secret;
  const reader = (await api.newKey({ monitor: 'reports', read: 'reports' })).secret;
  for (const line of [`GET ${path}`, `GET ${path}/a`]) {
    const replies = await Promise.all([monitor, reader, ADMIN].map((secret) => api.call(secret, line)));
    t.deepEqual(
      replies.map(({ status, text }) => `${status} ${text.includes('private')}`),
      ['200 false', '200 true', '200 true'],
    );
  }
  t.deepEqual((await api.call(ADMIN, 'GET /metrics')).text.match(/^phxqueue_queue_schedule.*/gm), [
    'phxqueue_queue_schedules{queue="reports"} 3',
    'phxqueue_queue_schedule_runs_total{queue="reports"} 1',
    'phxqueue_queue_schedule_missed_runs_total{queue="reports"} 0',
  ]);
});
