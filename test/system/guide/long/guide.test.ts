/**
 * Checks the examples for the deployment from files. The tests extract the programs and JSON settings from the pages,
 * compile them with the documented tsconfig.json, and run them in an application folder against real stores.
 * test/system/lock_client/guide.test.ts runs the lock example.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test from 'ava';
import { DeadLetters } from '../../../../src/ts/producer/dead_letter_client.js';
import { LENIENT_PROPOSE_LIMITS, NO_LEADER_BALANCING } from '../../../support/topic_settings.js';
import { prepare } from '../../cluster/fixture.js';
import { application, LEASE_MS, Program, settings } from '../guide_setup.js';

function readJson(path: string): Record<string, unknown> {
  return JSON.parse(readFileSync(path, 'utf8'));
}

test.serial('all producer and consumer examples work against a cluster with the documented retry chain', async (t) => {
  const topic = { ...LENIENT_PROPOSE_LIMITS, ...NO_LEADER_BALANCING };
  const { cluster, producer } = await prepare(t, { consumers: 1, lease_ms: LEASE_MS, topic });
  const topic_path = join(cluster.folder, 'etc', 'topicconfig.conf');
  writeFileSync(topic_path, JSON.stringify({ ...readJson(topic_path), ...settings('queue_infos') }));
  for (const store of cluster.stores) store.start();
  await cluster.ready();
  const { port } = cluster.consumerIdentity(0);
  const folder = await application(t, cluster.folder, port);
  const run = (...args: readonly string[]): Program => new Program(t, folder, args);

  const first = run('producer.js');
  t.is(await first.exitCode(), 0, first.output);
  t.regex(first.output, /^store 1, queue \d, cursor 1\n$/);
  const careful = run('careful_producer.js');
  t.is(await careful.exitCode(), 0, careful.output);
  t.is(careful.output, 'enqueued\n');

  // The handler rejects these two items, so each becomes a dead letter after four attempts.
  for (const buffer of ['unpaid', 'broken']) await producer.enqueue({ pub_id: 1, handle_id: 7, buffer });
  const consumer = run('--import', './watch.js', 'consumer.js');
  await consumer.prints('42: paid 3.50, attempt 1', '42: paid 4.50, attempt 1', 'handler 7 returned OK');
  const dead_letters = new DeadLetters({ global_config_path: cluster.global_config_path });
  t.teardown(() => dead_letters.close());
  // Listing can fail during a change of master.
  await consumer.until(async () => (await dead_letters.list(1).catch(() => [])).length === 2);
  await consumer.prints('unpaid, attempt 4', 'broken, attempt 4', 'handler 7 returned ERROR');
  t.false(consumer.output.includes('attempt 5'));
  t.is(await consumer.stop(), 0);

  const dead = run('dead_letters.js');
  t.is(await dead.exitCode(), 0, dead.output);
  t.regex(dead.output, /^unpaid, 4 attempts: .+$/m);
  t.regex(dead.output, /^broken, 4 attempts: .+$/m);
  t.deepEqual(await dead_letters.list(1), []);

  const line = { pub_id: 1, handle_id: 7, uin: '9', client_id: '', consumer_group_id: 1, buffer_type: 0 };
  const buffer_base64 = Buffer.from('paid from a file').toString('base64');
  writeFileSync(join(folder, 'letters.jsonl'), `${JSON.stringify({ ...line, buffer_base64 })}\n`);
  const file = run('enqueue_file.js', 'letters.jsonl');
  t.is(await file.exitCode(), 0, file.output);
  const second_consumer = run('consumer.js');
  await second_consumer.prints('9: paid from a file', 'unpaid');
  t.is(await second_consumer.stop(), 0);

  const orders = run('orders.js');
  t.is(await orders.exitCode(), 0, orders.output);
  t.regex(orders.output, /^(queue \d\n){2}$/);
  const workers = run('workers.js');
  await workers.prints('Zoë orders 50 articles, trace a1b2', 'Zoë orders 0 articles, trace a1b2');
  t.is(await workers.stop(), 0);

  const server_path = join(cluster.folder, 'etc', 'consumer_server.0.conf');
  const server_conf = readJson(server_path);
  const consumer_section = { ...Object(server_conf['consumer']), ...Object(settings('consumer')['consumer']) };
  writeFileSync(server_path, JSON.stringify({ ...server_conf, consumer: consumer_section }));
  mkdirSync(join(folder, 'log'));
  const again = run('orders.js');
  t.is(await again.exitCode(), 0, again.output);
  const server = run(resolve('bin/consumer_main'), '-c', 'etc/consumer_server.0.conf');
  await server.prints('Zoë orders 50 articles, trace a1b2');
  t.is(await server.stop(), 0);
});
