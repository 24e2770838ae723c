/** Tests in-process schedulers over real connections. They elect their leader through a real lock server. */

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { Registry } from 'prom-client';
import { freePorts } from '../../harness/free_ports.js';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { loadSchedulerConf } from '../../src/ts/config/server/server_conf.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { scheduler_events } from '../../src/ts/scheduler/events.js';
import { type Scheduler, startScheduler } from '../../src/ts/scheduler/scheduler_server.js';
import { capturedExchanges } from '../fixtures/wire.js';
import { LockCluster, TOPIC_ID } from '../lock/lock_fixture.js';
import { HOST } from '../paxos/transport/sockets.js';
import { like } from '../support/like.js';
import { RawConnection, type RawReply, request } from '../support/raw_connection.js';

/** A lease that outlasts every test. */
const LONG_S = 600;
const CONSUMERS = [8001, 8002, 8003];

interface Setting {
  readonly cluster: LockCluster;
  readonly ports: readonly number[];
  readonly conf: (index: number) => string;
  readonly json: (name: string, value: unknown) => Promise<void>;
  readonly lines: string[];
}

/** Writes the configuration of schedulers that share one IP address, without starting them. */
async function configure(
  t: ExecutionContext,
  options: { readonly schedulers: number; readonly locks?: boolean; readonly topic?: Record<string, unknown> },
): Promise<Setting> {
  const { schedulers, locks = true, topic = {} } = options;
  const long_lease = { lock_paxos_master_lease: 5_000 };
  const cluster = locks
    ? await LockCluster.start(t, { replicas: 1, topic: long_lease })
    : await LockCluster.prepare(t, { replicas: 1 });
  const path = (name: string): string => join(cluster.folder, name);
  const json = (name: string, value: unknown): Promise<void> => writeFile(path(name), JSON.stringify(value));
  const ports = await freePorts(schedulers);
  await json('schedulers.conf', { scheduler: { addrs: ports.map((port) => ({ ip: HOST, port })) } });
  await json('consumers.conf', { consumers: CONSUMERS.map((port) => ({ addr: { ip: HOST, port }, scale: 1000 })) });
  await json('scheduled_topic.conf', {
    topic: { topic_id: TOPIC_ID, handle_ids: [1], scheduler_lock_lease_time_s: LONG_S, ...topic },
    queue_infos: [{ queue_info_id: 1, ranges: ['0-9'] }],
    pubs: [{ pub_id: 1, consumer_group_ids: [1], queue_info_ids: [1] }],
    consumer_groups: [{ consumer_group_id: 1 }],
  });
  const info = {
    topic_id: TOPIC_ID,
    topic_name: 'test',
    topic_config_path: path('scheduled_topic.conf'),
    store_config_path: path('store.conf'),
    consumer_config_path: path('consumers.conf'),
    scheduler_config_path: path('schedulers.conf'),
    ...(locks ? { lock_config_path: path('lock.conf') } : {}),
  };
  await json('scheduled.conf', { topic_infos: [info] });
  for (const [i, port] of ports.entries()) {
    const server = `[Server]\nBindIP = ${HOST}\nPort = ${port}\n[Admin]\nPort = 0\n`;
    const scheduler = `[Scheduler]\nTopic = test\nPhxQueueGlobalConfigPath = ${path('scheduled.conf')}\n`;
    await writeFile(path(`scheduler.${i}.conf`), server + scheduler);
  }
  return { cluster, ports, json, conf: (index) => path(`scheduler.${index}.conf`), lines: [] };
}

async function start(t: ExecutionContext, { conf, lines }: Setting, index: number): Promise<Scheduler> {
  const scheduler = await startScheduler(loadSchedulerConf(conf(index)), {
    logger: lineLogger((_level, line) => lines.push(`${index} ${line}`)),
    registry: new Registry(),
    onFatal: (error) => t.fail(String(error)),
  });
  t.teardown(() => scheduler.close());
  return scheduler;
}

async function ask(t: ExecutionContext, port: number, consumer: number, topic_id = TOPIC_ID): Promise<RawReply> {
  const connection = await RawConnection.open(port);
  t.teardown(() => connection.close());
  const addr = { ip: HOST, port: consumer, paxos_port: 0 };
  const body = encode('GetAddrScaleRequest', { topic_id, addr, load_info: { cpu: 10, proc_used_ratio: 0 } });
  return connection.exchange(request('scheduler/GetAddrScale', body));
}

function resultOf(reply: RawReply): number {
  return Number(reply.headers.get('x-phxrpc-result'));
}

function scalesOf(reply: RawReply): (readonly [number | undefined, number])[] {
  return decode('GetAddrScaleResponse', reply.body).addr_scales.map(({ addr, scale }) => [addr?.port, scale]);
}

test('answers captured C++ consumer requests with the same bytes as the C++ scheduler', async (t) => {
  const setting = await configure(t, { schedulers: 1, locks: false });
  const scheduler = await start(t, setting, 0);
  const [port = 0] = setting.ports;
  t.true(scheduler.leads, 'a single scheduler needs no lock');
  t.is(resultOf(await ask(t, port, 8001)), RetCode.NOT_READY);
  t.is(resultOf(await ask(t, port, 8003)), RetCode.NOT_READY);
  const captured = capturedExchanges().filter(({ uri, result }) => uri.includes('/scheduler/') && result === 0);
  t.deepEqual(
    captured.map(({ uri }) => uri.slice(uri.lastIndexOf('/') + 1)),
    ['PHXEcho', 'GetAddrScale'],
  );
  for (const { uri, request: bytes, response_body } of captured) {
    const connection = await RawConnection.open(port);
    t.teardown(() => connection.close());
    const reply = await connection.exchange(bytes);
    t.is(resultOf(reply), RetCode.OK, uri);
    t.deepEqual(Buffer.from(reply.body), response_body, uri);
  }
});

test('rejects and logs requests from an unknown topic or consumer', async (t) => {
  const setting = await configure(t, { schedulers: 1, locks: false });
  await start(t, setting, 0);
  const [port = 0] = setting.ports;
  t.is(resultOf(await ask(t, port, 8001, 7)), RetCode.RANGE_TOPIC);
  t.is(resultOf(await ask(t, port, 9999)), RetCode.RANGE_CONSUMER);
  t.true(setting.lines.some((line) => /unconfigured .* topic_id=1000 consumer=\S+:9999$/.test(line)));
});

test.serial('publishes leadership changes and balancing rounds', async (t) => {
  const [leads, rounds]: [boolean[], unknown[]] = [[], []];
  t.teardown(scheduler_events.lead.subscribe((lead) => leads.push(lead.leads)));
  t.teardown(scheduler_events.round.subscribe((round) => rounds.push(round)));
  const setting = await configure(t, { schedulers: 1 });
  const scheduler = await start(t, setting, 0);
  await setting.cluster.until('a round is published', () => rounds.length > 0);
  t.deepEqual(rounds[0], { topic_name: 'test', died: [], revived: [], reweighed: 0 });
  await scheduler.close();
  t.deepEqual(leads, [true, false]);
});

test('one of two schedulers on a machine leads, and the other takes over as soon as it stops', async (t) => {
  const setting = await configure(t, { schedulers: 2 });
  const first = await start(t, setting, 0);
  await setting.cluster.until('the first scheduler leads', () => first.leads);
  const second = await start(t, setting, 1);
  const [first_port = 0, second_port = 0] = setting.ports;
  await setting.cluster.until('the second scheduler has tried the lock', () => second.ready().ok);
  t.false(second.leads);
  t.is(resultOf(await ask(t, second_port, 8001)), RetCode.NOT_MASTER);
  for (const consumer of CONSUMERS) await ask(t, first_port, consumer);
  t.deepEqual(
    scalesOf(await ask(t, first_port, 8001)),
    CONSUMERS.map((consumer) => [consumer, 1000]),
  );

  const page = await fetch(`http://${HOST}:${first.admin_port}/status`);
  const status: unknown = await page.json();
  like(t, status, { leads: true, leader: 'elected', topics: { test: { ready: true } } });

  await first.close();
  // The lease lasts ten minutes, so this succeeds only if the first scheduler released the lock.
  await setting.cluster.until('the second scheduler leads', () => second.leads);
  t.is(resultOf(await ask(t, second_port, 8001)), RetCode.NOT_READY);
});

test('the configured leader leads without a lock, and a reload can change it', async (t) => {
  const setting = await configure(t, { schedulers: 2, locks: false, topic: {} });
  const [first_port = 0, second_port = 0] = setting.ports;
  const name = (port: number): Promise<void> =>
    setting.json('scheduled_topic.conf', {
      topic: { topic_id: TOPIC_ID, handle_ids: [1], scheduler_master_ip: HOST, scheduler_master_port: port },
      queue_infos: [{ queue_info_id: 1, ranges: ['0-9'] }],
      pubs: [{ pub_id: 1, consumer_group_ids: [1], queue_info_ids: [1] }],
      consumer_groups: [{ consumer_group_id: 1 }],
    });
  await t.throwsAsync(start(t, setting, 0), { code: 'CONFIG', message: /no lock servers to elect a leader/ });
  await name(first_port);
  const first = await start(t, setting, 0);
  const second = await start(t, setting, 1);
  t.deepEqual([first.leads, second.leads], [true, false]);
  await name(second_port);
  await setting.cluster.until('the second scheduler leads', () => second.leads && !first.leads);
});

test('a scheduler is not ready while the lock servers are down, and leads once they are back', async (t) => {
  const setting = await configure(t, { schedulers: 1 });
  await setting.cluster.haltAll();
  const scheduler = await start(t, setting, 0);
  t.false(scheduler.ready().ok, 'it is not ready before a lock server has answered');
  await setting.cluster.until('it reports the connection error', () => /ECONNREFUSED/.test(scheduler.ready().reason));
  t.false(scheduler.leads);
  await setting.cluster.startAll();
  await setting.cluster.until('it leads', () => scheduler.leads);
  t.true(scheduler.ready().ok);
});

test('a scheduler that is removed from the configuration resigns', async (t) => {
  const setting = await configure(t, { schedulers: 2 });
  const first = await start(t, setting, 0);
  await setting.cluster.until('the first scheduler leads', () => first.leads);
  const second = await start(t, setting, 1);
  await setting.json('schedulers.conf', { scheduler: { addrs: [{ ip: HOST, port: setting.ports[1] }] } });
  await setting.cluster.until('the second scheduler leads', () => second.leads);
  t.false(first.leads);
  t.true(setting.lines.some((line) => line.startsWith('0 this scheduler was removed from the configuration')));
});

test('refuses to start if the configured leader is not a listed scheduler', async (t) => {
  const named = { scheduler_master_ip: HOST, scheduler_master_port: 1 };
  const setting = await configure(t, { schedulers: 1, locks: false, topic: named });
  await t.throwsAsync(start(t, setting, 0), {
    code: 'CONFIG',
    message: /127\.0\.0\.1:1 is not a scheduler of the topic/,
  });
});
