/** A step with an undo, and a worker with a version, start no action on a cluster that cannot record them. */
import test from 'ava';
import { PHXQUEUE } from '../../../../harness/serve_cluster.js';
import type { Step, WorkOptions } from '../../../../src/ts/index.js';
import { newName, open } from '../../../sdk/client/fixture.js';
import { like } from '../../../support/like.js';
import { startCluster } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { loadRelease } from '../released_programs.js';

test.serial('undos and versions need an upgrade of a cluster of release 0.7.0', async (t) => {
  const released = await loadRelease(t, '0.7.0');
  const cluster = await startCluster(t, { nodes: 0 });
  const node = await cluster.newNode();
  let actions = 0;
  const act = () => ++actions;
  const uses: [(step: Step) => unknown, WorkOptions][] = [
    [(step) => step.run('charge', act, { undo: act }), {}],
    [(step) => step.run('charge', act), { version: 1 }],
  ];
  // The second program keeps the feature level of the first.
  for (const program of [released.program, PHXQUEUE]) {
    node.program = program;
    await node.start([]).ready();
    for (const transport of ['auto', 'http'] as const) {
      const client = await open(t, [...cluster.urls], { transport });
      for (const [use, options] of uses) {
        const queue = await client.createQueue(newName(), { maxAttempts: 1 });
        const errors: unknown[] = [];
        queue.work(({ step }) => use(step), { onError: (error) => errors.push(error), ...options });
        await queue.send(1);
        await until('the worker reports an error', () => errors.length > 0);
        like(t, errors[0], { code: 'upgrade_required' });
        t.regex(String(errors[0]), /feature level 8/);
      }
      // Earlier releases ignored these two options.
      const plain = await client.createQueue<number>(newName(), { keepResults: true });
      await plain.cancel((await plain.send(0)).id, { force: true });
      plain.work(({ body }) => body, { version: 1, onError: (error) => t.fail(String(error)) });
      t.is(await plain.result((await plain.send(1)).id, { timeoutMs: TEST_TIMEOUT_MS }), 1);
      await client.close();
    }
    await node.stop();
  }
  t.is(actions, 0);
});
