import { join } from 'node:path';
import test from 'ava';
import { fastPollingQueue } from '../../../../support/deployment.js';
import { queueItem } from '../../../../support/items.js';
import { startWorkers } from '../../../../support/workers.js';

const HANG_ONCE = new URL('../../../../support/handlers/hang_once.js', import.meta.url);

test.serial('kills a worker whose event loop is blocked, and loses no item', async (t) => {
  const options = {
    nproc: 1,
    handler_modules: { 1: HANG_ONCE },
    handler_deadline_ms: 500,
    handler_grace_ms: 500,
    silence_ms: 3_000,
  };
  const { folder, store, lines } = await startWorkers(t, options, { queue_infos: [fastPollingQueue(1, '0')] });
  store.put(0, [queueItem('before', 1n), queueItem(`spin ${join(folder, 'spin')}`, 1n), queueItem('after', 1n)]);
  await lines.match(/killed an unresponsive worker.* worker=0 silent_ms=\d+/);
  await lines.match(/worker exited worker=0 reason="signal SIGKILL"/);
  await store.until(() => store.acknowledged(0) === 3, 'all are acknowledged');
  const texts = lines.all.flatMap((line) => /gets (before|spin|after)/.exec(line)?.[1] ?? []);
  t.deepEqual(texts.filter((text, index) => text !== texts[index - 1]).at(-1), 'after');
  t.is(texts.filter((text) => text === 'spin').length, 2);
});
