/** Items that keep failing under `on_error: 'hold'` with unlimited attempts. */
import test, { type ExecutionContext } from 'ava';
import type { Handler } from '../../../src/ts/consumer/handler.js';
import { createConsumer, textOf } from '../../support/consumers.js';
import { fastPollingQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';
import { until } from '../../support/waiting.js';

const UNLIMITED = { queue_infos: [fastPollingQueue(1, '0', { count: -1 })] };

async function holdAnItem(t: ExecutionContext) {
  const finished: string[] = [];
  const handler: Handler = async (item) => {
    if (textOf(item) === 'held') return 'ERROR';
    finished.push(textOf(item));
    return 'OK';
  };
  const fixture = await createConsumer(t, handler, UNLIMITED, { on_error: 'hold' });
  const behind = [queueItem('waiting', 7n), queueItem('b', 1n), queueItem('c', 1n)];
  fixture.store.put(0, [queueItem('a', 1n), queueItem('held', 7n), ...behind]);
  fixture.consumer.start();
  await until('the other key is done', () => finished.length === 3);
  return { finished, ...fixture };
}

test('a new skip rule discards the held and waiting items of its key, and repeats no other', async (t) => {
  const { consumer, store, configure, finished, lines } = await holdAnItem(t);
  configure({ skip_infos: [{ uin: 7 }], ...UNLIMITED });
  await store.until(() => store.acknowledged(0) === 5, 'all are acknowledged');
  await consumer.stop();
  t.deepEqual(finished, ['a', 'b', 'c']);
  t.is(lines.filter((line) => line.includes('matches a new skip rule')).length, 2);
});
