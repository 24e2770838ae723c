import { writeFileSync } from 'node:fs';
import test, { type ExecutionContext } from 'ava';
import { Registry } from 'prom-client';
import { freePorts } from '../../../harness/free_ports.js';
import { lineLogger, SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import type { TopicFiles } from '../../../src/ts/config/global_config.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { loadSchedulerConf } from '../../../src/ts/config/server/server_conf.js';
import { assignQueues } from '../../../src/ts/consumer/assignment/assignment.js';
import { DynamicWeights } from '../../../src/ts/consumer/assignment/dynamic_weights.js';
import { MachineLoad } from '../../../src/ts/consumer/assignment/machine_load.js';
import { PhxError } from '../../../src/ts/errors.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { MasterClient, type MasterResponse } from '../../../src/ts/rpc/client/master_client.js';
import { Scheduler } from '../../../src/ts/scheduler/scheduler_server.js';
import { temporaryFolder, writeFiles } from '../../config/files.js';

const HOST = '127.0.0.1';
const CONSUMERS = [8001, 8002, 8003];
const OWN = { ip: HOST, port: 8001 };

/** Configures three consumers, one scheduler, and twenty queues for a consumer group with dynamic weights. */
async function configure(t: ExecutionContext): Promise<{ folder: string; port: number; files: TopicFiles }> {
  const folder = temporaryFolder(t);
  const [port = 0] = await freePorts(1);
  const path = (name: string): string => `${folder}/${name}`;
  const info = {
    topic_id: 1000,
    topic_name: 'test',
    topic_config_path: path('topic.conf'),
    store_config_path: path('store.conf'),
    consumer_config_path: path('consumer.conf'),
    scheduler_config_path: path('scheduler.conf'),
  };
  writeFiles(folder, {
    'global.conf': { topic_infos: [info] },
    'topic.conf': {
      topic: { topic_id: 1000 },
      queue_infos: [{ queue_info_id: 1, ranges: ['0-19'] }],
      pubs: [{ pub_id: 1, queue_info_ids: [1], consumer_group_ids: [1] }],
      consumer_groups: [{ consumer_group_id: 1, use_dynamic_scale: 1, skip_lock: 1 }],
    },
    'store.conf': { stores: [{ store_id: 1, addrs: [{ ip: HOST, port: 5100, paxos_port: 5101 }], scale: 100 }] },
    'consumer.conf': { consumers: CONSUMERS.map((own) => ({ addr: { ip: HOST, port: own }, scale: 1000 })) },
    'scheduler.conf': { scheduler: { addrs: [{ ip: HOST, port }] } },
  });
  const files = loadGlobalConfig(path('global.conf')).requireTopic('test', { file: 'test', key: 'topic' });
  return { folder, port, files };
}

/** Creates weights whose fake scheduler returns `answers` in order, and is unreachable after that. */
function scriptedWeights(files: TopicFiles, answers: (() => MasterResponse)[]) {
  const log: string[] = [];
  const clock = { now_ms: 0 };
  let changes = 0;
  const weights = new DynamicWeights({
    own: OWN,
    files: () => files,
    load: () => ({ cpu: 10, proc_used_ratio: 0 }),
    schedulers: {
      call: async () => {
        const answer = answers.shift();
        if (answer === undefined) throw new PhxError('RPC_CONNECT', 'connection refused');
        return answer();
      },
    },
    onChange: () => {
      changes += 1;
    },
    logger: lineLogger((level, line) => void log.push(`${level} ${line}`)),
    now_ms: () => clock.now_ms,
  });
  return { weights, log, clock, changes: () => changes };
}

function answer(...scales: number[]): () => MasterResponse {
  const addr_scales = scales.map((scale, i) => ({ addr: { ip: HOST, port: CONSUMERS[i] ?? 0 }, scale }));
  const body = encode('GetAddrScaleResponse', { addr_scales });
  return () => ({ result: RetCode.OK, body, addr: { ip: HOST, port: 1, paxos_port: 0 } });
}

function refusal(result: number): () => MasterResponse {
  return () => ({ result, body: new Uint8Array(0), addr: { ip: HOST, port: 1, paxos_port: 0 } });
}

test('keeps the last weights while no scheduler answers, and falls back to the configured ones after ten minutes', async (t) => {
  const { files } = await configure(t);
  const { weights, log, clock, changes } = scriptedWeights(files, [refusal(RetCode.NOT_MASTER), answer(500, 0, 1000)]);
  const weight = (port: number): number => weights.weightOf({ ip: HOST, port }, 777);
  await weights.poll();
  t.is(weight(8001), 777);
  t.regex(log.join(), /weights=configured error="answered with 10102/);
  await weights.poll();
  t.deepEqual([weight(8001), weight(8002), weight(8003), weight(8004)], [500, 0, 1000, 777]);
  t.is(weights.error, null);
  clock.now_ms = 599_000;
  await weights.poll();
  t.is(weight(8001), 500);
  t.is(weights.error, 'connection refused');
  clock.now_ms = 600_000;
  await weights.poll();
  t.is(weight(8001), 777);
  t.is(changes(), 2);
});

test('keeps the weights when the scheduler is not ready yet', async (t) => {
  const { files } = await configure(t);
  const answers = [answer(500, 0, 1000), refusal(RetCode.NOT_READY), answer(500, 0, 1000)];
  const { weights, changes } = scriptedWeights(files, answers);
  for (let i = 0; i < 3; i += 1) await weights.poll();
  t.is(weights.weightOf(OWN, 777), 500);
  t.is(weights.error, null);
  t.is(changes(), 1);
});

test('assigns queues by the dynamic weights in consumer groups that ask for them', async (t) => {
  const { files } = await configure(t);
  const { weights } = scriptedWeights(files, [answer(1000, 0, 1000)]);
  await weights.poll();
  const weightOf = weights.weightOf.bind(weights);
  const [first, second, third] = files.consumers.map((own) => assignQueues(files, own, weightOf).length);
  t.is(second, 0);
  t.is((first ?? 0) + (third ?? 0), 20, 'every queue has an owner');
  t.true(files.consumers.every((own) => assignQueues(files, own).length > 0));
});

test('receives the weights from a real scheduler', async (t) => {
  const { folder, port, files } = await configure(t);
  const server = `[Server]\nBindIP = ${HOST}\nPort = ${port}\n[Scheduler]\nTopic = test\n`;
  writeFileSync(`${folder}/server.conf`, `${server}PhxQueueGlobalConfigPath = ${folder}/global.conf\n`);
  const conf = loadSchedulerConf(`${folder}/server.conf`);
  const options = {
    logger: SILENT_LOGGER,
    registry: new Registry(),
    onFatal: (error: unknown) => t.fail(String(error)),
  };
  const scheduler = new Scheduler(conf, loadGlobalConfig(`${folder}/global.conf`), options);
  t.teardown(() => scheduler.close());
  await scheduler.start();
  const client = new RpcClient();
  t.teardown(() => client.close());
  const all = CONSUMERS.map((own) => {
    return new DynamicWeights({
      own: { ip: HOST, port: own },
      files: () => files,
      load: () => ({ cpu: 10, proc_used_ratio: 0 }),
      schedulers: new MasterClient(client),
      onChange: () => undefined,
      logger: SILENT_LOGGER,
    });
  });
  for (const weights of [...all, ...all]) await weights.poll();
  for (const weights of all) {
    t.is(weights.error, null);
    t.is(weights.weightOf(OWN, 777), 1000);
  }
});

test('measures the CPU load since the previous call', (t) => {
  const times = { user: 0, nice: 0, sys: 0, idle: 0, irq: 0 };
  const load = new MachineLoad(() => [{ times }]);
  t.is(load.percent(), 0);
  times.user += 30;
  times.sys += 15;
  times.idle += 55;
  t.is(load.percent(), 45);
  times.idle += 10;
  t.is(load.percent(), 0);
});
