/** A real scheduler moves queues between running consumers, according to the load reports that they send it. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { Registry } from 'prom-client';
import { freePorts } from '../../../harness/free_ports.js';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { loadSchedulerConf } from '../../../src/ts/config/server/server_conf.js';
import { busyPercent } from '../../../src/ts/consumer/assignment/assignment.js';
import { Consumer } from '../../../src/ts/consumer/consumer.js';
import { startScheduler } from '../../../src/ts/scheduler/scheduler_server.js';
import { deploy, fastPollingQueue } from '../../support/deployment.js';
import { until } from '../../support/waiting.js';

const HOST = '127.0.0.1';
const PORTS = [8001, 8002];

test('moves the queues of a consumer that stops to the others, and back when it returns', async (t) => {
  const quick = {
    scheduler_get_scale_interval_s: 1,
    // The test would give up before the scheduler missed any reports.
    scheduler_hash_keep_time_s: 3_600,
    scheduler_load_balance_interval_s: 1,
  };
  const options = {
    topic: quick,
    queue_infos: [fastPollingQueue(1, '0-9')],
    consumer_groups: [{ consumer_group_id: 1, use_dynamic_scale: 1, skip_lock: 1 }],
  };
  const { folder, global_config_path, configure } = await deploy(t, options);
  configure({ ...options, consumer_ports: PORTS });
  const [port = 0] = await freePorts(1);
  const scheduler_config_path = join(folder, 'etc', 'scheduler.conf');
  const global = JSON.parse(readFileSync(global_config_path, 'utf8'));
  writeFileSync(
    global_config_path,
    JSON.stringify({ topic_infos: [{ ...global.topic_infos[0], scheduler_config_path }] }),
  );
  writeFileSync(scheduler_config_path, JSON.stringify({ scheduler: { addrs: [{ ip: HOST, port }] } }));
  const conf_path = join(folder, 'scheduler_server.conf');
  const server = `[Server]\nBindIP = ${HOST}\nPort = ${port}\n[Scheduler]\nTopic = test\n`;
  writeFileSync(conf_path, `${server}PhxQueueGlobalConfigPath = ${global_config_path}\n`);
  const scheduler = await startScheduler(loadSchedulerConf(conf_path), {
    logger: SILENT_LOGGER,
    registry: new Registry(),
    onFatal: (error) => t.fail(String(error)),
  });
  t.teardown(() => scheduler.close());

  const consume = (own: number): Consumer => {
    const handlers = { 1: async () => 'OK' as const };
    const consumer = new Consumer({ global_config_path, ip: HOST, port: own, handlers, log: () => undefined });
    t.teardown(() => consumer.stop());
    consumer.start();
    return consumer;
  };
  const first = consume(8001);
  const second = consume(8002);
  const [mine, others] = [first.queues.length, second.queues.length];
  t.true(mine > 0 && others > 0);
  t.is(mine + others, 10);
  await second.stop();
  await until('the first consumer has all queues', () => first.queues.length === 10);
  const again = consume(8002);
  await until(
    'each consumer has its original number of queues',
    () => first.queues.length === mine && again.queues.length === others,
  );
  t.pass();
});

test('reports the percentage of workers that have items in flight', (t) => {
  const queue = (queue_id: number) => ({ consumer_group_id: 1, store_id: 1, queue_id });
  const at = (queue_id: number, in_flight: number) => {
    return {
      ...queue(queue_id),
      acknowledged: null,
      fetched: null,
      in_flight,
      waits_for_lock: false,
      standby: false,
      error: null,
      blocked_by: null,
    };
  };
  t.is(busyPercent([at(0, 3), at(1, 0), at(2, 1)], [[queue(0), queue(2)], [queue(1)]]), 50);
  t.is(busyPercent([at(0, 3)], []), 100);
  t.is(busyPercent([], []), 0);
});
