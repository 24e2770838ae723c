import { once } from 'node:events';
import test from 'ava';
import { Consumer } from '../../../src/ts/consumer/consumer.js';
import { GET_WAIT_MS, wasParked } from '../../../src/ts/consumer/fetch/long_poll.js';
import { CONSUMER_PORT, deploy, fastPollingQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

const HOUR_MS = 3_600_000;

test('sends long-polling Gets, and stops without waiting for the response', async (t) => {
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
  await store.until(() => store.acknowledged(0) === 1, 'the next long poll acknowledges the item');
  t.is(store.gets[0]?.wait_ms, GET_WAIT_MS);
  t.is(store.gets.at(-1)?.wait_ms, GET_WAIT_MS);
  await consumer.stop();
  t.deepEqual(seen, ['a']);
});

test('handles a new item while the handler of an earlier one is still running', async (t) => {
  const { store, global_config_path } = await deploy(t, {
    queue_infos: [fastPollingQueue(1, '0', { sleep_us_on_get_no_item: 2_000_000_000 })],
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
  await store.until(() => store.gets.length === 2, 'a second Get arrives while the first item is in flight');
  store.put(0, [queueItem('quick', 8n)]);
  await store.until(() => store.acknowledged(0) === 2, 'both are handled');
  await consumer.stop();
  t.true(came.signal.aborted);
});

test('pauses as configured when the store does not hold empty Gets', async (t) => {
  const { store, global_config_path } = await deploy(t, {
    queue_infos: [fastPollingQueue(1, '0', { sleep_us_on_get_no_item: 2_000_000_000 })],
  });
  const consumer = new Consumer({
    global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    handlers: {},
    log: () => undefined,
  });
  consumer.start();
  await store.until(() => store.gets.length === 1, 'the first Get has arrived');
  // The pause after an empty Get lasts over half an hour, so only the stop can send another one.
  await consumer.stop();
  t.deepEqual(
    store.gets.map(({ limit }) => limit),
    [100, 0].slice(0, store.gets.length),
  );
});

test('infers from the response time whether the store held a Get', (t) => {
  t.false(wasParked(5, GET_WAIT_MS));
  t.true(wasParked(GET_WAIT_MS, GET_WAIT_MS));
});
