/** Workers that fail to start, and parents that were started in unusual ways. */
import { spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { CONSUMER_PORT, deploy } from '../../../../support/deployment.js';
import { queueItem } from '../../../../support/items.js';
import { startWorkers } from '../../../../support/workers.js';

const SLOW_TO_LOAD = new URL('../../programs/slow_to_load.js', import.meta.url);

test.serial('a worker that hangs while it loads its module is replaced', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-load-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  process.env['PHXQUEUE_TEST_MARKER'] = join(folder, 'marker');
  const limits = { handler_deadline_ms: 500, handler_grace_ms: 0, silence_ms: 1_500 };
  const { store, lines } = await startWorkers(t, { nproc: 1, handler_modules: { 1: SLOW_TO_LOAD }, ...limits });
  store.put(0, [queueItem('a')]);
  await lines.match(/^error: killed a worker that did not load its handler modules in time worker=0 limit_ms=2000/);
  await store.until(() => store.acknowledged(0) === 1, 'the next worker has handled the item');
  t.pass();
});

test.serial('workers serve for a parent that was started with --input-type and -e', async (t) => {
  const { global_config_path, store } = await deploy(t);
  const handler_modules = { 1: new URL('../../../../../src/ts/consumer/handlers/simple.js', import.meta.url) };
  const options = { global_config_path, ip: '127.0.0.1', port: CONSUMER_PORT, handler_modules };
  const library = JSON.stringify(new URL('../../../../../src/ts/consumer/consumer.js', import.meta.url));
  const source = `import { Consumer } from ${library}; await new Consumer(${JSON.stringify(options)}).run();`;
  const parent = spawn(process.execPath, ['--input-type=module', '-e', source], { stdio: 'ignore' });
  t.teardown(() => void parent.kill('SIGKILL'));
  store.put(0, [queueItem('a')]);
  await store.until(() => store.acknowledged(0) === 1, 'a worker has handled the item');
  t.pass();
});

test.serial('a worker handles SIGUSR1, so that Node.js does not open its inspector', (t) => {
  const worker = JSON.stringify(new URL('../../../../../src/ts/consumer/workers/worker.js', import.meta.url));
  const source = `await import(${worker}); process.exit(process.listenerCount('SIGUSR1') === 1 ? 0 : 9);`;
  t.is(spawnSync(process.execPath, ['--input-type=module', '-e', source]).status, 0);
});
