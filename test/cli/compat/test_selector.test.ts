import { spawnSync } from 'node:child_process';
import { resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig, type StoreConfig } from '../../../src/ts/config/global_config.js';
import { Selector } from '../../../src/ts/producer/routing/selector.js';
import { deploy } from '../../support/deployment.js';

function run(...args: readonly string[]) {
  const { status, stdout, stderr } = spawnSync(process.execPath, [resolve('bin/test_selector_main'), ...args]);
  return { status, stdout: String(stdout), stderr: String(stderr) };
}

async function stores(t: ExecutionContext, producer_retry_switch_store: number) {
  const { global_config_path } = await deploy(t, { stores: 3, topic: { producer_retry_switch_store } });
  const selector = new Selector(
    loadGlobalConfig(global_config_path).requireTopic('test', { file: 'test', key: 'topic' }),
  );
  const tried = new Set<StoreConfig>();
  const lines = [0, 1, 2].map((attempt) => {
    const { store } = selector.choose({ pub_id: 1, count: 0, uin: 123n }, 0, attempt, tried);
    tried.add(store);
    return `0 ${store.store_id}\n`;
  });
  return { global_config_path, expected: lines.join('') };
}

test('it says where the producer goes, with retries that switch stores and without', async (t) => {
  for (const switches of [0, 1]) {
    const { global_config_path, expected } = await stores(t, switches);
    const args = ['-f', global_config_path, '-t', '1000', '-p', '1', '-u', '123', ...(switches === 1 ? ['-r'] : [])];
    t.deepEqual(run(...args), { status: 0, stdout: expected, stderr: '' });
  }
});

test('what is missing or unknown is said', async (t) => {
  const { global_config_path } = await deploy(t);
  const wrong: [RegExp, string[]][] = [
    [/-u: a whole number is needed/, ['-t', '1000', '-p', '1']],
    [/-u: above/, ['-t', '1000', '-p', '1', '-u', `${2n ** 64n}`]],
    [/no topic 7/, ['-t', '7', '-p', '1', '-u', '1']],
    [/no pub 7/, ['-t', '1000', '-p', '7', '-u', '1']],
  ];
  for (const [message, args] of wrong) {
    const { status, stderr } = run('-f', global_config_path, ...args);
    t.deepEqual([status, message.test(stderr)], [1, true], stderr);
  }
  t.regex(run('--help').stdout, /^test_selector_main: /);
});
