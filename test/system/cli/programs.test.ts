/** Runs `consumer_main` and `test_producer_echo_main` (the echo program, which enqueues one item) as processes. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { deploy } from '../../support/deployment.js';
import { until } from '../../support/waiting.js';
import { consumerMain, Program } from './programs_setup.js';

test('the consumer server prints and logs the item that the echo program enqueues', async (t) => {
  const deployed = await deploy(t);
  const { folder, store, global_config_path } = deployed;
  const consumer = consumerMain(t, deployed);
  const [, admin_port] = await consumer.match(/serves 1 queues in 2 workers, admin port 127\.0\.0\.1:(\d+)/);

  const echo = new Program(t, 'test_producer_echo_main', ['-f', global_config_path], folder);
  t.is(await echo.exitCode(), 0);
  const [, text] = /^produce echo "([A-Za-z0-9]{10})" succeeded!\n$/.exec(echo.output) ?? [];
  t.truthy(text, echo.output + echo.errors);
  const line = `consume echo "${text}" succeeded! consumer_group_id 1 store_id 1 queue_id 0 item_uin 0`;
  await consumer.match(new RegExp(`^${line.replace('?', '\\?')}$`, 'm'));
  await store.until(() => store.acknowledged(0) === 1, 'the item is acknowledged');

  const page = async (path: string): Promise<Response> => fetch(`http://127.0.0.1:${admin_port}${path}`);
  t.is((await page('/healthz')).status, 200);
  // There are two workers and one queue. The worker without a queue may still be starting.
  await until('the consumer is ready', async () => (await page('/readyz')).ok);
  t.is((await page('/readyz')).status, 200);
  const metrics = await (await page('/metrics')).text();
  t.regex(metrics, /^phxqueue_consumer_items_handled_total [01]$/m);
  t.regex(metrics, /^phxqueue_consumer_workers 2$/m);

  consumer.child.kill('SIGTERM');
  t.is(await consumer.exitCode(), 0, consumer.errors);
  const log = readFileSync(join(folder, 'log', 'consumer_main.INFO'), 'utf8');
  t.true(log.includes(`INFO: ${line}\n`));
  t.regex(
    log,
    /INFO: Dequeue ret 0 topic 1000 consumer_group_id 1 store_id 1 queue_id 0 size 1 prev_cursor_id 0 next_cursor_id 1\n/,
  );
});
