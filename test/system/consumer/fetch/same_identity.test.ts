/** Two consumers with the same ip and port: one serves, and the other stands by. */
import test from 'ava';
import type { Handlers } from '../../../../src/ts/consumer/handler.js';
import { textOf } from '../../../support/consumers.js';
import { like } from '../../../support/like.js';
import { until } from '../../../support/waiting.js';
import { realStores } from '../real_stores.js';

function recording(seen: string[]): Handlers {
  return {
    1: async (item) => {
      seen.push(textOf(item));
      return 'OK';
    },
  };
}

test('the second consumer stands by, also after a failover, and takes over when the first one stops', async (t) => {
  const { cluster, enqueue, startConsumer } = await realStores(t, { stores: 3 });
  const [by_first, by_second]: [string[], string[]] = [[], []];
  const first = startConsumer({ handlers: recording(by_first) });
  await enqueue('a');
  await until('the first consumer serves', () => by_first.includes('a'));
  const second = startConsumer({ handlers: recording(by_second) });
  await second.lines.match(/^warn: standing by until another process.* queues=1 total=1 first_queue=1\/1\/0/);
  t.is(
    second.consumer.not_ready_reason,
    null,
    'a standby is ready, or a rolling deploy would never stop the old process',
  );
  await cluster.stores[(await cluster.master(0)) ?? -1]?.kill();
  await enqueue('b', 'c');
  await until(
    'the items are handled',
    () => by_first.length + by_second.length >= 3 && [...by_first, ...by_second].includes('c'),
  );
  t.deepEqual(by_second, []);
  await first.consumer.stop();
  await enqueue('d');
  await until('the second consumer serves', () => by_second.includes('d'));
  like(t, second.consumer.progress[0], { standby: false });
});
