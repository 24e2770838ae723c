/** Workers that fail to start, and parents that were started in unusual ways. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { workerLaunch } from '../../../src/ts/consumer/workers/worker_launch.js';
import { temporaryFolder } from '../../config/files.js';
import { queueItem } from '../../support/items.js';
import { startWorkers } from '../../support/workers.js';

for (const [how, exec_path] of [
  ['throws', 'node\0'],
  ['reports an error', '/nonexistent/node'],
] as const) {
  test.serial(`a worker is started again if fork ${how}`, async (t) => {
    const { execPath } = process;
    process.execPath = exec_path;
    const { store, lines } = await startWorkers(t, { nproc: 1 }).finally(() => {
      process.execPath = execPath;
    });
    await lines.match(/^error: worker exited worker=0/);
    store.put(0, [queueItem('a')]);
    await store.until(() => store.acknowledged(0) === 1, 'the next worker has handled the item');
    t.pass();
  });
}

test('a failing import is the reason why the consumer is not ready, until a worker starts', async (t) => {
  const module = join(temporaryFolder(t), 'handler.mjs');
  writeFileSync(module, "import 'not-installed';");
  const { consumer, lines } = await startWorkers(t, { nproc: 1, handler_modules: { 1: module } });
  await lines.match(/worker cannot start/);
  t.regex(consumer.not_ready_reason ?? '', /^a worker cannot start: .*'not-installed'.*$/);
  writeFileSync(module, "export default async () => 'OK';");
  await lines.match(/worker is ready/);
  t.is(consumer.not_ready_reason, null);
});

test("a worker inherits Node.js options, except those that concern only the parent's program", (t) => {
  const kept = ['--import', './trace.js', '--max-old-space-size=64', '--enable-source-maps'];
  const dropped = [
    ['-e', 'run()'],
    ['-p', '-e', 'run()'],
    ['--eval=run()'],
    ['--input_type', 'module'],
    ['--inspect-brk=9229'],
    ['--test', '--test-name-pattern', 'a'],
    ['--experimental-test-coverage'],
    ['--watch', '--watch-path', 'src'],
  ];
  for (const args of dropped) t.deepEqual(workerLaunch([...args, ...kept, ...args], {}).execArgv, kept);
  const env = {
    NODE_OPTIONS: '--inspect-brk --require "./my --test dir/a.js"',
    NODE_TEST_CONTEXT: 'child-v8',
    WATCH_REPORT_DEPENDENCIES: '1',
    HOME: '/home',
  };
  t.deepEqual(workerLaunch([], env).env, { NODE_OPTIONS: '--require "./my --test dir/a.js"', HOME: '/home' });
});
