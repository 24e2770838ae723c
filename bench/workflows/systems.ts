/** The systems of the `workflows` benchmark. Each confirms a write once it is on disk. */
import { execFileSync, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { freePorts } from '../../harness/free_ports.js';
import { PostgresServer } from '../../harness/postgres.js';
import { ServeCluster } from '../../harness/serve_cluster.js';
import { connect, type Queue, type RunOptions } from '../../src/ts/index.js';
import { withCleanup } from '../common/cleanup.js';

const PACKAGES = { dbos: '@dbos-inc/dbos-sdk@5.3.0', bullmq: 'bullmq@6.9.0', ioredis: 'ioredis@6.2.0' };
/** The names of the steps of a workflow. Each step returns 1. */
export const STEPS = ['a', 'b', 'c', 'd', 'e'];

/** Runs `count` workflows or children, `concurrency` at a time. Resolves to the sum of their values once all have ended. */
export type Run = (count: number, concurrency: number) => Promise<number>;

/** A system, with the workloads that it offers. */
export interface System {
  readonly name: string;
  readonly steps?: Run;
  readonly 'fan-in'?: Run;
}

/** Starts a system, calls `use`, and stops the system. */
export type Starter = (use: (system: System) => Promise<void>) => Promise<void>;

/** Installs the peers' packages into a folder, because they are no dependencies of this project. */
export function installPeers(folder: string): void {
  const flags = ['--silent', '--no-audit', '--ignore-scripts', '--prefix', folder];
  execFileSync('npm', ['install', ...flags, ...Object.values(PACKAGES)], { cwd: folder, stdio: 'inherit' });
}

/** `phxqueue serve` with its default settings. */
export function phxqueue(nodes: number): Starter {
  return async (use) => {
    const cluster = await ServeCluster.start({ nodes });
    await withCleanup(
      () => cluster.close(),
      async () => {
        const client = await connect(cluster.urls);
        const newQueue = () => client.createQueue<number>(randomUUID(), { keepResults: true });
        const [flows, parents, children] = [await newQueue(), await newQueue(), await newQueue()];
        const steps = stepsOn(flows);
        const fanIn: Run = async (count, concurrency) => {
          const parent = parents.work(async ({ step }) => {
            await step.spawn(
              'children',
              children,
              Array.from({ length: count }, () => ({ body: 1 })),
            );
            let sum = 0;
            for await (const { result = 0 } of (await step.join<number>('all')).children()) sum += result;
            return sum;
          });
          const child = children.work(({ body }) => body, { concurrency });
          const sum = await parents.result((await parents.send(0)).id);
          await Promise.all([parent.close(), child.close()]);
          return Number(sum);
        };
        await use({ name: `PhxQueue, ${nodes === 1 ? 'one node' : `${nodes} nodes`}`, steps, 'fan-in': fanIn }).finally(
          () => client.close(),
        );
      },
    );
  };
}

/** Runs workflows of five steps in a queue. Each step gets `options`. */
export function stepsOn(flows: Queue<number>, options?: RunOptions): Run {
  return async (count, concurrency) => {
    const ended = new EventEmitter().setMaxListeners(0);
    const worker = flows.work(
      async ({ body, step }) => {
        const sum = await sumOfSteps((name) => step.run(name, () => 1, options));
        ended.emit(String(body), sum);
        return sum;
      },
      { concurrency },
    );
    const call = async (at: number): Promise<number> =>
      (await Promise.all([once(ended, String(at)), flows.send(at)]))[0][0];
    // Closing waits for the last acks.
    return sumOfCalls(count, concurrency, call).finally(() => worker.close());
  };
}

/** DBOS on PostgreSQL, both with their default settings. The caller runs the workflow itself, without a queue. */
export function dbos(folder: string): Starter {
  return async (use) => {
    const { DBOS } = createRequire(join(folder, 'index.js'))('@dbos-inc/dbos-sdk');
    const server = await PostgresServer.start();
    await withCleanup(
      () => server.close(),
      async () => {
        const workflow = DBOS.registerWorkflow(() => sumOfSteps((name) => DBOS.runStep(async () => 1, { name })), {
          name: 'steps',
        });
        DBOS.setConfig({ name: 'bench', systemDatabaseUrl: server.url(), runAdminServer: false, logLevel: 'error' });
        await DBOS.launch();
        const steps: Run = (count, concurrency) => sumOfCalls(count, concurrency, workflow);
        await use({ name: PACKAGES.dbos, steps }).finally(() => DBOS.shutdown());
      },
    );
  };
}

/** BullMQ's flows on Redis with `appendfsync always`. */
export function bullmq(folder: string): Starter {
  return async (use) => {
    const { FlowProducer, Worker } = createRequire(join(folder, 'index.js'))('bullmq');
    const [port] = await freePorts(1);
    const settings = { bind: '127.0.0.1', port, dir: folder, save: '', appendonly: 'yes', appendfsync: 'always' };
    const redis = spawn(
      'redis-server',
      Object.entries(settings).flatMap(([name, value]) => [`--${name}`, String(value)]),
    );
    const exited = once(redis, 'exit');
    const connection = { host: settings.bind, port };
    const fanIn: Run = async (count, concurrency) => {
      const sumUp = async (job: { getChildrenValues(): Promise<Record<string, number>> }): Promise<number> =>
        Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value, 0);
      const [flows, parent] = [new FlowProducer({ connection }), new Worker('parents', sumUp, { connection })];
      const child = new Worker('children', async ({ data }: { data: number }) => data, { connection, concurrency });
      const children = Array.from({ length: count }, () => ({ name: 'child', queueName: 'children', data: 1 }));
      const [[, sum]] = await Promise.all([
        once(parent, 'completed'),
        flows.add({ name: 'parent', queueName: 'parents', children }),
      ]);
      await Promise.all([flows.close(), parent.close(), child.close()]);
      return sum;
    };
    await withCleanup(
      async () => redis.kill() && exited,
      async () => {
        await new Promise((resolve, reject) => {
          createInterface({ input: redis.stdout }).on('line', (line) => /Ready to accept/.test(line) && resolve(line));
          exited.then(() => reject(new Error('redis-server did not start')), reject);
        });
        await use({ name: PACKAGES.bullmq, 'fan-in': fanIn });
      },
    );
  };
}

async function sumOfSteps(runStep: (name: string) => Promise<number>): Promise<number> {
  let sum = 0;
  for (const name of STEPS) sum += await runStep(name);
  return sum;
}

async function sumOfCalls(count: number, concurrency: number, call: (at: number) => Promise<number>): Promise<number> {
  const numbers = new Array(count).keys();
  const caller = async (): Promise<number> => {
    let sum = 0;
    for (const at of numbers) sum += await call(at);
    return sum;
  };
  return (await Promise.all(Array.from({ length: concurrency }, caller))).reduce((sum, each) => sum + each, 0);
}
