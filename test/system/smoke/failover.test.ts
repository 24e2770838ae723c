/** The shortest failover of real nodes, under both clients. The long tests kill each node, under more load. */
import test, { type ExecutionContext } from 'ava';
import { HAS_PYTHON, PYTHON } from '../../../harness/python.js';
import { open, range } from '../../sdk/client/fixture.js';
import { Run, startCluster } from '../../support/processes.js';
import { until } from '../../support/waiting.js';

const KEYS = 10;
const PHASE_MESSAGES = 100;

/** Sends and handles numbered messages. `finish` asserts that each was stored and handled once, in its key's order. */
interface Load {
  progress(): Promise<void>;
  finish(): Promise<void>;
}

async function nodeLoad(t: ExecutionContext, urls: string[]): Promise<Load> {
  const client = await open(t, urls, { failoverMs: 5_000 });
  const queue = await client.createQueue<number>('orders', { partitions: 4, leaseMs: 60_000 });
  const handled = range(KEYS).map((): number[] => []);
  queue.work(({ key, body }) => void handled[Number(key)]?.push(body), { concurrency: KEYS });
  let is_sending = true;
  const sending = Promise.all(
    handled.map(async (bodies, key) => {
      let sent = 0;
      for (; is_sending; sent += 1) {
        await queue.send(sent, { key: String(key) });
        await until('the worker keeps up', () => sent - bodies.length < 5);
      }
      return sent;
    }),
  );
  return {
    async progress() {
      const goal = handled.flat().length + PHASE_MESSAGES;
      await Promise.race([sending, until('the load makes progress', () => handled.flat().length >= goal)]);
    },
    async finish() {
      is_sending = false;
      const counts = await sending;
      const total = counts.reduce((sum, count) => sum + count);
      await until('all are acknowledged', async () => ((await queue.group().info()).acknowledged ?? 0) >= total);
      t.deepEqual(handled, counts.map(range));
      t.is((await queue.info()).sent, total);
    },
  };
}

function pythonLoad(t: ExecutionContext, urls: string[]): Load {
  const run = new Run(PYTHON, ['-u', 'clients/python/tests/keyed_load.py', ...urls], { input: null });
  t.teardown(() => run.child.kill('SIGKILL'));
  let phases = 0;
  return {
    progress() {
      phases += 1;
      run.child.stdin.write('\n');
      return run.prints(`phase ${phases}\n`);
    },
    async finish() {
      run.child.stdin.end();
      t.regex((await run.succeeded()).stdout, /^\d+ messages, each once and in order$/m);
    },
  };
}

test(`kill -9 of a node loses, repeats and reorders nothing for ${HAS_PYTHON ? 'both clients' : 'the SDK'}`, async (t) => {
  const { nodes, urls } = await startCluster(t, { nodes: 3 });
  const loads = [await nodeLoad(t, urls), ...(HAS_PYTHON ? [pythonLoad(t, urls)] : [])];
  await Promise.all(loads.map((load) => load.progress()));
  // Both clients start at the first URL.
  await nodes[0]?.kill();
  await Promise.all(loads.map((load) => load.progress()));
  await Promise.all(loads.map((load) => load.finish()));
});
