/** Workers in processes of their own, which block their event loops until a test lets them continue. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import type { Client, Queue } from '../../../../src/ts/client.js';
import { newName } from '../../../sdk/client/fixture.js';
import { scratchFolder } from '../../../support/folders.js';
import { Run } from '../../../support/processes.js';
import { assertEventually, TEST_TIMEOUT_MS } from '../../../support/waiting.js';

/** The lease of a test's queue. */
export const LEASE_MS = 2_000;

/** Makes a queue in which any expiry gives a dead letter, and the means to run its worker. */
export async function setUp(t: ExecutionContext, client: Client, urls: string | string[], further: object = {}) {
  const settings = { leaseMs: LEASE_MS, maxAttempts: 1, ...further };
  const queue = await client.createQueue<string>(newName(), settings);
  const folder = scratchFolder(t);
  const gate = join(folder, 'gate');
  /** In `work`, `handle` prints its message, and blocks if the body is "block". The end of the input closes the client. */
  const source = (work: string, options = '{}'): string => `
    import { existsSync, readFileSync, writeSync } from 'node:fs';
    import { connect } from 'phxqueue/client';
    const sleep = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
    const handle = ({ body, attempt }) => {
      writeSync(1, body + ' ' + attempt + '\\n');
      for (let left = ${TEST_TIMEOUT_MS}; left > 0 && body === 'block' && !existsSync(${JSON.stringify(gate)}); left -= 20) sleep(20);
    };
    connect(${JSON.stringify(urls)}, ${options}).then((client) => {
      const queue = client.queue('${queue.name}');
      process.stdin.resume().on('end', () => client.close());
      ${work};
    });`;
  const node = (args: readonly string[], env: Record<string, string> = {}): Run => {
    const run = new Run(process.execPath, args, { input: null, env });
    t.teardown(() => void run.child.kill('SIGKILL'));
    return run;
  };
  const unblock = (): void => writeFileSync(gate, '');
  return {
    queue,
    folder,
    source,
    node,
    unblock,
    start: (work: string, options?: string): Run => node(['--input-type=module', '--eval', source(work, options)]),
    /** Waits until the worker blocks, and then until a later and longer lease has expired by the cluster's clock. */
    async outlast(worker: Run): Promise<void> {
      await worker.prints('block 1');
      const clock = await client.createQueue<string>(newName(), { leaseMs: 1.5 * settings.leaseMs, maxAttempts: 1 });
      await clock.send('expires');
      await clock.receive({ waitMs: 10_000 });
      await assertEnds(t, clock, 0, 1);
    },
    /** Asserts that nothing has expired, that all messages are then acknowledged, and that the process ends by itself. */
    async finish(worker: Run, count: number): Promise<void> {
      t.is((await queue.group().info()).dead, 0);
      unblock();
      await assertEnds(t, queue, count, 0);
      worker.child.stdin.end();
      await worker.succeeded();
    },
  };
}

/** Asserts that the queue comes to have these numbers of acknowledged messages and of dead letters. */
export function assertEnds(t: ExecutionContext, queue: Queue<string>, ...counts: [number, number]): Promise<void> {
  const read = async (): Promise<unknown> => {
    const { acknowledged, dead } = await queue.group().info();
    return [acknowledged, dead];
  };
  return assertEventually(t, read, counts);
}
