/** Runs the largest workflows on a real node under a cap of 1 GiB, or with the least `--memory`. A second queue must keep working. */
// This file needs the shipped programs, because it measures their memory.

import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import type { ServeProcess } from '../../../../harness/serve_cluster.js';
import { CHILD_DETAILS_BYTES_MAX, CHILDREN_MAX } from '../../../../src/ts/common/queue_api/api_limits.js';
import { connect } from '../../../../src/ts/index.js';
import { DECLARED_STEPS_MAX } from '../../../../src/ts/protocol/queues/workflows.js';
import { like } from '../../../support/like.js';
import { capMemory, cappedTest } from '../../../support/memory_cap.js';
import { startCluster } from '../../../support/processes.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { until } from '../../../support/waiting.js';

const CAP_BYTES = 2 ** 30;
const MEMORY_BYTES_MIN = 128 * 2 ** 20;
const TIMEOUT_MS = 20 * 60_000;
const RESULT = 'x'.repeat(70);

/** Starts a capped node. `beside` runs some work while it uses another queue, and logs the node's costs. */
async function startCapped(t: ExecutionContext, memory_bytes = CAP_BYTES) {
  t.timeout(TIMEOUT_MS);
  const { nodes, urls } = await startCluster(t, { args: ['--memory', String(memory_bytes)] });
  const [node] = nodes as [ServeProcess];
  const cap = () => capMemory(node, CAP_BYTES);
  const read = (file: string) => readFileSync(`/proc/${node.pid}/${file}`, 'utf8');
  cap();
  const client = await connect(urls);
  t.teardown(() => client.close());
  const other = await client.createQueue<number>('other', { keepResults: true });
  other.work(({ body }) => body);

  async function beside<Result>(title: string, work: Promise<Result>): Promise<Result> {
    let [is_done, slowest_ms] = [false, 0];
    const start_ms = performance.now();
    const done = work.finally(() => {
      is_done = true;
    });
    for (let round = 0; !is_done && round < TIMEOUT_MS / 100; round += 1) {
      const since_ms = performance.now();
      t.is(await other.result((await other.send(round)).id), round);
      slowest_ms = Math.max(slowest_ms, performance.now() - since_ms);
      await Promise.race([done, delay(100)]);
    }
    const [user, system] = read('stat').split(') ')[1]?.split(' ').slice(11) ?? [];
    const [cpu_s, peak_mib] = [
      (Number(user) + Number(system)) / 100,
      Number(/VmHWM:\s+(\d+)/.exec(read('status'))?.[1]) >> 10,
    ];
    const took_s = Math.round((performance.now() - start_ms) / 1_000);
    t.log(
      `${title}: ${took_s} s, ${cpu_s} s of CPU, peak ${peak_mib} MiB, other queue at most ${Math.round(slowest_ms)} ms`,
    );
    return done;
  }

  async function restart(): Promise<void> {
    await node.kill();
    node.start();
    cap();
    await node.ready();
  }
  return { client, beside, restart };
}

// store/named/workflows/children.test.ts reaches the limits of children and of their results without that many messages.
for (const count of IS_SOAK ? [CHILDREN_MAX / 10, CHILDREN_MAX] : [30_000]) {
  cappedTest(`a parent joins ${count} children with results`, async (t) => {
    const { client, beside } = await startCapped(t);
    const [parents, children] = [
      await client.createQueue('parents', { keepResults: true }),
      await client.createQueue('children'),
    ];
    function* messages() {
      for (let body = 0; body < count; body += 1) yield { body };
    }
    children.work(() => RESULT, { concurrency: 1_000 });
    parents.work(async ({ step }) => {
      await step.spawn('children', children, messages());
      const joined = await step.join('all');
      let [listed, results] = [0, 0];
      for await (const { index, result } of joined.children()) {
        listed += Number(index === listed);
        results += Number(result === RESULT);
      }
      const refusal = await step.spawn('one more', children, [{ body: 0 }]).then(
        () => null,
        ({ code }) => code,
      );
      return { acknowledged: joined.acknowledged, listed, results, refusal };
    });
    const { id } = await parents.send(null);
    t.deepEqual(await beside('the whole workflow', parents.result(id, { timeoutMs: TIMEOUT_MS })), {
      acknowledged: count,
      listed: count,
      results: Math.min(count, Math.floor(CHILD_DETAILS_BYTES_MAX / JSON.stringify(RESULT).length)),
      refusal: count === CHILDREN_MAX ? 'workflow_limit' : null,
    });
  });
}

for (const count of IS_SOAK ? [20_000, 200_000] : [20_000]) {
  cappedTest(`${count} sleeping workflows survive a restart, and wake together`, async (t) => {
    const { client, beside, restart } = await startCapped(t);
    const queue = await client.createQueue<number>('sleepers');
    // The margin lets all of them fall asleep first on a slow machine.
    const wake_at_ms = Date.now() + 20_000 + count;
    const [started, woken] = [new Set<number>(), new Set<number>()];
    let steps = 0;
    queue.work(
      async ({ body, step }) => {
        const recorded = await step.run('first', () => {
          steps += 1;
          return body;
        });
        started.add(body);
        await step.sleep('nap', Math.max(0, wake_at_ms - Date.now()));
        woken.add(recorded);
      },
      { concurrency: 1_000 },
    );
    const untilFull = async (set: Set<number>): Promise<void> => {
      for (let left = TIMEOUT_MS / 100; set.size < count && left > 0; left -= 1) await delay(100);
    };
    for (let sent = 0; sent < count; sent += 1_000)
      await queue.sendBatch(Array.from({ length: 1_000 }, (_, at) => ({ body: sent + at })));
    await beside('falling asleep', untilFull(started));
    await restart();
    t.log(`${count - woken.size} are asleep after the restart`);
    await delay(Math.max(0, wake_at_ms - Date.now()));
    await beside('waking', untilFull(woken));
    t.deepEqual([steps, woken.size], [count, count]);
  });
}

cappedTest('a workflow is refused its 3,001st step with an undo, and an abort undoes all the others', async (t) => {
  const { client, beside } = await startCapped(t, MEMORY_BYTES_MIN);
  const queue = await client.createQueue('orders', { stableKeys: true, keepResults: true });
  const actions: string[] = [];
  const undos: string[] = [];
  const errors: unknown[] = [];
  queue.work(
    async ({ step }) => {
      for (let at = 0; at <= DECLARED_STEPS_MAX; at += 1) {
        await step.run(String(at).padEnd(242, '.'), ({ idempotencyKey }) => actions.push(idempotencyKey), {
          undo: ({ actionKey }) => undos.push(actionKey),
        });
      }
    },
    { onError: (error) => errors.push(error) },
  );
  const { id } = await queue.send(null);
  const untilEnded = () => queue.result(id, { timeoutMs: TIMEOUT_MS }).catch(() => undefined);
  const status = async () => (await queue.get(id)).groups[0];
  await beside('the steps', untilEnded());
  like(t, await status(), { state: 'dead', undosPending: DECLARED_STEPS_MAX });
  like(t, errors, [{ code: 'workflow_limit' }]);
  await queue.abort(id);
  await beside('the undos', untilEnded());
  await until('the workflow is aborted', async () => (await status())?.outcome === 'aborted');
  t.is(new Set(actions).size, DECLARED_STEPS_MAX);
  t.deepEqual(undos, actions.reverse());
});
