/** A running consumer applies changes to its configuration files. */
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { queueKey } from '../../../src/ts/consumer/assigned_queue.js';
import { respreadQueues, spreadQueues } from '../../../src/ts/consumer/assignment/assignment.js';
import { Consumer, type ConsumerOptions } from '../../../src/ts/consumer/consumer.js';
import type { Handler } from '../../../src/ts/consumer/handler.js';
import { consumerStatus } from '../../../src/ts/consumer/server/status.js';
import { gate } from '../../support/consumers.js';
import { CONSUMER_PORT, type Deployment, deploy, fastPollingQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';

const STALL_ONCE = new URL('../../support/handlers/stall_once.js', import.meta.url);

function consumerOf(t: ExecutionContext, deployed: Deployment, options: Partial<ConsumerOptions>): Consumer {
  const consumer = new Consumer({
    global_config_path: deployed.global_config_path,
    ip: '127.0.0.1',
    port: CONSUMER_PORT,
    dead_letter_path: join(deployed.folder, 'dead_letters.jsonl'),
    grace_ms: 500,
    log: () => undefined,
    ...options,
  });
  t.teardown(() => consumer.stop());
  return consumer;
}

const handler: Handler = async () => 'OK';

for (const [where, options] of [
  ['in this process', { handlers: { 1: handler } }],
  ['in workers', { handler_modules: { 1: STALL_ONCE }, nproc: 2 }],
] as const) {
  test(`queues that are added to the configuration are served, ${where}`, async (t) => {
    const deployed = await deploy(t, { queue_infos: [fastPollingQueue(1, '0')] });
    const { store, configure } = deployed;
    const consumer = consumerOf(t, deployed, options);
    consumer.start();
    store.put(0, [queueItem('a')]);
    await store.until(() => store.acknowledged(0) === 1, 'the first queue is served');
    store.put(3, [queueItem('b')]);
    configure({ queue_infos: [fastPollingQueue(1, '0-3')] });
    await store.until(() => store.acknowledged(3) === 1, 'the new queue is served');
    t.deepEqual(consumer.queues.map(queueKey), ['1/1/0', '1/1/1', '1/1/2', '1/1/3']);
    t.is(consumer.config_state?.reload_failures, 0);
  });
}

test('reports the assigned queues and their progress in the status', async (t) => {
  const deployed = await deploy(t, { queue_infos: [fastPollingQueue(1, '0-1')] });
  const { store } = deployed;
  const release = gate();
  const slow: Handler = async () => {
    await release.opened;
    return 'OK';
  };
  const consumer = consumerOf(t, deployed, { handlers: { 1: slow }, grace_ms: 5_000 });
  const about = { ip: '127.0.0.1', port: CONSUMER_PORT, topic: 'test' };
  t.deepEqual(consumer.queues.map(queueKey), ['1/1/0', '1/1/1'], 'the assignment is known before the start');
  consumer.start();
  store.put(1, [queueItem('a'), queueItem('b')]);
  await until('both are in flight', () => consumer.progress.some(({ in_flight }) => in_flight === 2));
  const queue = { consumer_group: 1, store: 1, queue: 1, acknowledged: 0, fetched: 2, in_flight: 2 };
  like(t, consumerStatus(consumer, about), {
    identity: `127.0.0.1:${CONSUMER_PORT}`,
    counts: { handled: 0 },
    config: { reloads: 0, refused: null },
    queues: { 1: queue },
  });
  release.open();
  await store.until(() => store.acknowledged(1) === 2, 'both are acknowledged');
});

test('finishes and acknowledges the running items of a removed queue, then stops fetching from it', async (t) => {
  const deployed = await deploy(t, { queue_infos: [fastPollingQueue(1, '0-1')] });
  const { store, configure } = deployed;
  const release = gate();
  let began = false;
  const slow: Handler = async () => {
    began = true;
    await release.opened;
    return 'OK';
  };
  const consumer = consumerOf(t, deployed, { handlers: { 1: slow }, grace_ms: 5_000 });
  consumer.start();
  store.put(1, [queueItem('a')]);
  await until('the handler runs', () => began);
  configure({ queue_infos: [fastPollingQueue(1, '0')] });
  await until('the queue is not assigned', () => consumer.queues.length === 1);
  t.is(store.acknowledged(1), 0);
  release.open();
  await store.until(() => store.acknowledged(1) === 1, 'the running item is acknowledged');
  const last = store.gets.filter(({ queue_id }) => queue_id === 1).at(-1);
  t.is(last?.limit, 0, 'the last Get of the queue only acknowledges');
});

test('gives up some queues to an added consumer, and all queues once it is itself removed', async (t) => {
  const deployed = await deploy(t, { queue_infos: [fastPollingQueue(1, '0-19')] });
  const { configure } = deployed;
  const consumer = consumerOf(t, deployed, { handlers: { 1: handler } });
  consumer.start();
  t.is(consumer.queues.length, 20);
  const queue_infos = [fastPollingQueue(1, '0-19')];
  configure({ queue_infos, consumer_ports: [CONSUMER_PORT, CONSUMER_PORT + 1] });
  await until('the added consumer has some queues', () => consumer.queues.length < 20);
  t.true(consumer.queues.length > 0);
  configure({ queue_infos, consumer_ports: [CONSUMER_PORT + 1] });
  await until('the added consumer has all queues', () => consumer.queues.length === 0);
  t.is(consumer.config_state?.reload_failures, 0);
});

test('rejects an invalid configuration and keeps serving', async (t) => {
  const deployed = await deploy(t);
  const { configure, store } = deployed;
  const consumer = consumerOf(t, deployed, { handlers: { 1: handler } });
  consumer.start();
  configure({ consumer_groups: [] });
  await until('the reload has failed', () => consumer.config_state?.reload_failures === 1);
  store.put(0, [queueItem('a')]);
  await store.until(() => store.acknowledged(0) === 1, 'the queue is served');
  t.is(consumer.queues.length, 1);
});

test('keeps queues with their workers, and gives new ones to the workers with the fewest', (t) => {
  const queue = (queue_id: number) => ({ consumer_group_id: 1, store_id: 1, queue_id });
  const before = spreadQueues([0, 1, 2, 3].map(queue), 2);
  const after = respreadQueues([1, 2, 3, 4, 5].map(queue), before);
  t.deepEqual(
    after.map((share) => share.map(({ queue_id }) => queue_id)),
    [
      [2, 4, 5],
      [1, 3],
    ],
  );
  t.deepEqual(respreadQueues([queue(1)], []), [], 'without workers the result is empty');
});
