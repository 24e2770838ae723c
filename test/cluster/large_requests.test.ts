/**
 * Goal: no item has the bytes of another, although the memory of large requests is used again, in producers and in stores, and the
 * leading store is killed amid them. Method: real processes, items each of which tells its number all along; then the queues are read.
 */
import test from 'ava';
import { Producer } from '../../src/ts/producer/producer.js';
import { PATIENT_PRODUCER } from '../support/patience.js';
import { drained } from './drained.js';
import { PATIENT_STORES, prepare } from './fixture.js';

const QUEUES = 2;
/** Under way at a time: requests of 2 MiB, the largest that a producer sends. */
const CALLERS = 6_000;
const ITEMS = 40_000;
const TIMES = 128;

test.serial('items of large requests have their own bytes, also after the leading store was killed', async (t) => {
  const { cluster } = await prepare(t, { consumers: 0, queues: QUEUES, topic: PATIENT_STORES });
  await cluster.start();
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, retry_unknown: true, ...PATIENT_PRODUCER });
  t.teardown(() => producer.close());
  const contentOf = (item: number): string => String(item).padStart(8, '0').repeat(TIMES);
  const leader = await cluster.master();
  let begun = 0;
  let killed: Promise<void> | undefined;
  const enqueue = async (): Promise<void> => {
    while (begun < ITEMS) {
      const item = begun++;
      if (item === ITEMS / 2) killed = cluster.stores[leader]?.kill();
      await producer.enqueue({ pub_id: 1, handle_id: 1, uin: 0, buffer: contentOf(item) });
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, enqueue));
  await killed;

  const found = new Set(await drained(global_config_path, QUEUES, ITEMS));
  const sent = Array.from({ length: ITEMS }, (_, item) => contentOf(item));
  t.is(sent.filter((content) => !found.has(content)).length, 0, 'all are there');
  t.is(found.size, ITEMS, 'and nothing else');
});
