import { join } from 'node:path';
import test from 'ava';
import { type LogFields, SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import { queueItem } from '../../../support/items.js';
import { like } from '../../../support/like.js';
import { until } from '../../../support/waiting.js';
import { startWorkers } from '../../../support/workers.js';

test('workers share the queues, report their stats, and exit on stop', async (t) => {
  const { consumer, store, lines } = await startWorkers(t);
  for (const queue_id of [0, 1, 2]) store.put(queue_id, [queueItem(`in ${queue_id}`, 1n)]);
  await store.until(() => [0, 1, 2].every((queue_id) => store.acknowledged(queue_id) === 1), 'all are acknowledged');
  await lines.match(/worker is ready worker=0 worker_pid=\d+ queues=2/);
  await lines.match(/worker is ready worker=1 worker_pid=\d+ queues=1/);
  t.is(consumer.not_ready_reason, null);
  const pids = consumer.worker_pids;
  t.is(pids.length, 2);
  await consumer.stop();
  t.is(consumer.stats.counts.handled, 3);
  t.is(consumer.stats.lags.length, 3);
  for (const pid of pids) t.throws(() => process.kill(pid, 0), { code: 'ESRCH' });
});

test("passes the fields of a worker's log lines to the logger option", async (t) => {
  const errors: [LogFields | string, string | undefined][] = [];
  const error = (first: LogFields | string, message?: string): void => void errors.push([first, message]);
  const { store, lines } = await startWorkers(t, { nproc: 1, logger: { ...SILENT_LOGGER, error } });
  const item = queueItem('a', 2n ** 60n + 1n);
  if (item.meta !== undefined) item.meta.handle_id = 77;
  store.put(0, [item]);
  await until('the failure is logged', () => errors.length > 0);
  like(t, errors[0], [{ queue: '1/1/0', cursor_id: '1', handle_id: 77, uin: '1152921504606846977' }, 'item failed']);
  t.deepEqual(lines.all, [], 'logger takes precedence over log');
});

test('a worker that is killed is replaced, and its items are delivered again', async (t) => {
  const { folder, consumer, store, lines } = await startWorkers(t, { nproc: 1 });
  const stall = join(folder, 'stall');
  store.put(0, [queueItem('before', 1n), queueItem(stall, 1n), queueItem('after', 1n)]);
  const [, pid] = await lines.match(/stalls (\d+)/);
  await store.until(() => store.acknowledged(0) === 1, 'the finished item is acknowledged');
  process.kill(Number(pid), 'SIGKILL');
  await lines.match(/worker exited worker=0 reason="signal SIGKILL"/);
  t.not(consumer.not_ready_reason, null);
  await store.until(() => store.acknowledged(0) === 3, 'all are acknowledged');
  await lines.match(/handled after/);
  t.deepEqual(
    lines.all.flatMap((line) => /handled (.*)/.exec(line)?.[1] ?? []),
    ['before', stall, 'after'],
  );
  t.notDeepEqual(consumer.worker_pids, [Number(pid)]);
});

test('a worker reports a module that exports no handler, and no item is lost', async (t) => {
  const { consumer, store, lines } = await startWorkers(t, {
    nproc: 1,
    handler_modules: { 1: new URL('../../../support/handlers/not_a_handler.js', import.meta.url) },
  });
  store.put(0, [queueItem('a')]);
  await lines.match(
    /worker cannot start worker=0 .*not_a_handler\.js must export a function as its default export or as \\"batch\\"/,
  );
  await lines.match(/worker exited worker=0/);
  t.is(store.acknowledged(0), 0);
  t.not(consumer.not_ready_reason, null);
});
