import test from 'ava';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import type { Topic } from '../../../src/ts/config/schema.js';
import { WorkerLimits } from '../../../src/ts/consumer/workers/worker_limits.js';
import { deploy } from '../../support/deployment.js';

const MEBIBYTE = 1024 * 1024;

async function topicOf(t: Parameters<typeof deploy>[0], keys: Readonly<Record<string, number>>): Promise<Topic> {
  const { global_config_path } = await deploy(t, { topic: keys });
  const location = { file: global_config_path, key: 'topic' };
  return loadGlobalConfig(global_config_path, { onWarning: () => undefined }).requireTopic('test', location).topic
    .topic;
}

test('reports exceeded memory and age limits, which are staggered by worker index', async (t) => {
  const topic = await topicOf(t, {
    consumer_max_mem_size_mb_per_proc: 100,
    consumer_max_loop_per_proc: 10,
    consumer_lock_interval_s: 2,
  });
  const first = new WorkerLimits(topic, 0);
  t.is(first.exceeded(100 * MEBIBYTE, 20), null);
  t.is(first.exceeded(101 * MEBIBYTE, 0), 'holds 101 MiB, more than 100');
  t.is(first.exceeded(0, 21), 'has run for 21 s, longer than 20');
  const tenth = new WorkerLimits(topic, 10);
  t.is(tenth.exceeded(110 * MEBIBYTE, 22), null);
  t.is(tenth.exceeded(111 * MEBIBYTE, 0), 'holds 111 MiB, more than 110');
  // The stagger repeats every 20 workers.
  t.not(new WorkerLimits(topic, 20).exceeded(101 * MEBIBYTE, 0), null);
});

test('treats a limit of 0 as disabled', async (t) => {
  const topic = await topicOf(t, { consumer_max_mem_size_mb_per_proc: 0, consumer_max_loop_per_proc: 0 });
  t.is(new WorkerLimits(topic, 0).exceeded(1e12, 1e9), null);
});
