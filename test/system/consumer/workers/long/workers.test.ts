import { join } from 'node:path';
import test from 'ava';
import { queueItem } from '../../../../support/items.js';
import { startWorkers } from '../../../../support/workers.js';

test.serial('a worker that gets SIGTERM finishes its work and is replaced', async (t) => {
  const { consumer, store, lines } = await startWorkers(t, { nproc: 1 });
  await lines.match(/worker is ready worker=0/);
  const [pid] = consumer.worker_pids;
  process.kill(Number(pid), 'SIGTERM');
  await lines.match(/worker exited worker=0 reason="exit code 0"/);
  store.put(0, [queueItem('a')]);
  await store.until(() => store.acknowledged(0) === 1, 'the replacement has handled the item');
  t.not(consumer.worker_pids[0], pid);
});

test.serial('a worker with a stuck handler is gone after stop, and its item stays unacknowledged', async (t) => {
  const { folder, consumer, store, lines } = await startWorkers(t, { nproc: 1, grace_ms: 10 });
  store.put(0, [queueItem(join(folder, 'stall'))]);
  await lines.match(/stalls (\d+)/);
  const [pid] = consumer.worker_pids;
  await consumer.stop();
  t.throws(() => process.kill(Number(pid), 0), { code: 'ESRCH' });
  t.is(store.acknowledged(0), 0);
});
