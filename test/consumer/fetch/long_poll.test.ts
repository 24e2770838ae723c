import { once } from 'node:events';
import test from 'ava';
import { Consumer } from '../../../src/ts/consumer/consumer.js';
import { GET_WAIT_MS, wasHeldBack } from '../../../src/ts/consumer/fetch/long_poll.js';
import { CONSUMER_PORT, deploy, quickQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

const HOUR_MS = 3_600_000;

test('a Get asks to wait for items, and a stop does not wait for its answer', async (t) => {
  const { store, global_config_path } = await deploy(t);
  store.holds_idle_gets = true;
  store.put(0, [queueItem('a', 7n)]);
  const seen: string[] = [];
  const consumer = new Consumer({
    global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handlers: {
      1: async ({ buffer }) => {
        seen.push(Buffer.from(buffer).toString());
        return 'OK';
      },
    },
    grace_ms: HOUR_MS,
    log: () => undefined,
  });
  consumer.start();
  await store.until(() => store.acknowledged(0) === 1, 'the item is acknowledged by the Get that waits');
  t.is(store.gets[0]?.wait_ms, GET_WAIT_MS);
  t.is(store.gets.at(-1)?.wait_ms, GET_WAIT_MS);
  await consumer.stop();
  t.deepEqual(seen, ['a']);
});

test('an item is handled while the handler of an earlier one still runs', async (t) => {
  const { store, global_config_path } = await deploy(t, {
    queue_infos: [quickQueue(1, '0', { sleep_us_on_get_no_item: 2_000_000_000 })],
  });
  store.holds_idle_gets = true;
  store.put(0, [queueItem('slow', 7n)]);
  const came = new AbortController();
  const consumer = new Consumer({
    global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handlers: {
      1: async ({ buffer }) => {
        if (Buffer.from(buffer).toString() === 'slow') await once(came.signal, 'abort');
        else came.abort();
        return 'OK';
      },
    },
    log: () => undefined,
  });
  consumer.start();
  await store.until(() => store.gets.length === 2, 'the queue is asked again while the first item is in work');
  store.put(0, [queueItem('quick', 8n)]);
  await store.until(() => store.acknowledged(0) === 2, 'both are handled');
  await consumer.stop();
  t.true(came.signal.aborted);
});

test('a store that answers at once is asked at the pace of the configuration', async (t) => {
  const { store, global_config_path } = await deploy(t, {
    queue_infos: [quickQueue(1, '0', { sleep_us_on_get_no_item: 2_000_000_000 })],
  });
  const consumer = new Consumer({
    global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handlers: {},
    log: () => undefined,
  });
  consumer.start();
  await store.until(() => store.gets.length === 1, 'the queue was asked');
  // Nothing else is asked until the consumer stops: the first pause would take half an hour.
  await consumer.stop();
  t.deepEqual(
    store.gets.map(({ limit }) => limit),
    [100, 0].slice(0, store.gets.length),
  );
});

test('an empty answer was held back if it came much later than at once', (t) => {
  t.false(wasHeldBack(5, GET_WAIT_MS));
  t.true(wasHeldBack(GET_WAIT_MS, GET_WAIT_MS));
});
