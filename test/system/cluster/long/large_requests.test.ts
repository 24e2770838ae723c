/**
 * Producers and stores reuse the buffers of large requests. This test checks that reuse never mixes up payloads, even
 * when the master is killed. Each payload repeats its item's number, so that bytes from another item are detected.
 */

import test from 'ava';
import { Producer } from '../../../../src/ts/producer/producer.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { LENIENT_PROPOSE_LIMITS } from '../../../support/topic_settings.js';
import { LONG_PRODUCER_TIMEOUTS } from '../../../support/waiting.js';
import { drainQueues } from '../drain_queues.js';
import { prepare } from '../fixture.js';

const QUEUES = 2;
/** Enough concurrent callers to fill requests of 2 MiB, the largest that a producer sends. */
const CALLERS = 6_000;
const ITEMS = IS_SOAK ? 40_000 : 24_000;
const REPEATS = 128;

test.serial('payloads of large requests stay intact, also when the master is killed', async (t) => {
  const { cluster } = await prepare(t, { consumers: 0, queues: QUEUES, topic: LENIENT_PROPOSE_LIMITS });
  await cluster.start();
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, retry_unknown: true, ...LONG_PRODUCER_TIMEOUTS });
  t.teardown(() => producer.close());
  const payloadOf = (item: number): string => String(item).padStart(8, '0').repeat(REPEATS);
  const leader = await cluster.master();
  let started = 0;
  let killed: Promise<void> | undefined;
  const enqueue = async (): Promise<void> => {
    while (started < ITEMS) {
      const item = started++;
      if (item === ITEMS / 2) killed = cluster.stores[leader]?.kill();
      await producer.enqueue({ pub_id: 1, handle_id: 1, uin: 0, buffer: payloadOf(item) });
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, enqueue));
  await killed;

  const found = new Set(await drainQueues(global_config_path, QUEUES, ITEMS));
  const sent = Array.from({ length: ITEMS }, (_, item) => payloadOf(item));
  t.is(sent.filter((payload) => !found.has(payload)).length, 0, 'every payload is stored');
  t.is(found.size, ITEMS, 'no other payload is stored');
});
