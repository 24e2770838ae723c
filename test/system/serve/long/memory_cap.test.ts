/** Three nodes under the kernel's memory limit, with more large messages than they can take. */
import type { ServeProcess } from '../../../../harness/serve_cluster.js';
import { connect } from '../../../../src/ts/index.js';
import { cappedLauncher, cgroupTest, peakBytes } from '../../../support/memory_cgroup.js';
import { startCluster } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';
import { QueueTraffic, type Shape } from './large_traffic.js';

// This file needs an idle machine, because its load takes every processor.

const MIB = 1024 * 1024;
/** In each phase, the cluster confirms this much. */
const PHASE_BYTES = 200 * MIB;
/** A phase awaits this much at a time, because nodes of 256 MiB confirm just 1 to 3 MiB a second on two cores. */
const STEP_BYTES = 50 * MIB;
const BATCHES = { body_bytes: 64 * 1024, batch: { send: 100, receive: 100 }, senders: 15, workers: 15 };
const BODIES = { body_bytes: MIB, batch: { send: 1, receive: 10 }, senders: 50, workers: 15 };
const LARGE: readonly Shape[] = [
  { queue: 'json-batches', encoding: 'json', ...BATCHES },
  { queue: 'protobuf-batches', encoding: 'protobuf', ...BATCHES },
  { queue: 'json-bodies', encoding: 'json', ...BODIES },
  { queue: 'protobuf-bodies', encoding: 'protobuf', ...BODIES },
];
const SMALL: Shape = {
  queue: 'small',
  encoding: 'json',
  body_bytes: 100,
  batch: { send: 1, receive: 10 },
  senders: 1,
  workers: 1,
};

for (const mib of [256, 512, 1_024]) {
  cgroupTest(`three nodes of ${mib} MiB survive large sends and receives, and lose no message`, async (t) => {
    t.timeout(10 * TEST_TIMEOUT_MS);
    const cluster = await startCluster(t, {
      nodes: 3,
      args: ['--memory', `${mib}MiB`],
      launcher: cappedLauncher(t, mib * MIB),
    });
    const client = await connect(cluster.urls, { timeoutMs: TEST_TIMEOUT_MS });
    for (const { queue } of [...LARGE, SMALL]) await client.createQueue(queue, { leaseMs: 5_000, maxAttempts: 100 });
    await client.close();

    let serving: readonly ServeProcess[] = cluster.nodes;
    const urls = (): string[] => serving.map(({ url }) => url);
    const large = LARGE.map((shape) => new QueueTraffic(shape, urls));
    const small = new QueueTraffic(SMALL, urls);
    const all = [...large, small];
    t.teardown(() => {
      for (const each of all) each.close();
    });
    const peaks = (): number[] => cluster.nodes.map(({ pid }) => Math.ceil(peakBytes(pid) / MIB));
    const survive = (what: string, isDone: () => boolean | Promise<boolean>): Promise<void> =>
      until(what, () => {
        const dead = cluster.nodes.find(({ running }) => !running);
        if (dead !== undefined) throw new Error(`the node ${dead.url} died before ${what}`);
        return isDone();
      });
    const logPeaks = (what: string): void => t.log(`${what}: peaks of ${peaks().join(', ')} MiB`);
    const confirmedBytes = (): number =>
      large.reduce((sum, { confirmed, shape }) => sum + confirmed * shape.body_bytes, 0);
    const runPhase = async (what: string): Promise<void> => {
      const [start_bytes, small_count] = [confirmedBytes(), small.received.size + 5];
      for (let bytes = STEP_BYTES; bytes <= PHASE_BYTES; bytes += STEP_BYTES) {
        await survive(what, () => confirmedBytes() >= start_bytes + bytes);
      }
      await survive('the small queue has delivered', () => small.received.size >= small_count);
      logPeaks(what);
    };

    for (const each of all) each.startSenders();
    small.startWorkers();
    await runPhase('a backlog has grown');
    for (const each of large) each.startWorkers();
    await runPhase('workers have joined the senders');

    const stopped = cluster.node(2);
    serving = cluster.nodes.slice(0, 2);
    // These clients have no timeout, so a request to the stopped node would hold up the small queue's one sender or worker.
    const [sent, received] = [small.confirmed, small.received.size];
    await survive('the small queue has left one node', () => small.confirmed > sent && small.received.size > received);
    stopped.signal('SIGSTOP');
    await runPhase('a stopped node has fallen behind');
    stopped.signal('SIGCONT');
    serving = cluster.nodes;
    await runPhase('that node has run again');
    await Promise.all(all.map((each) => each.stopSenders()));
    await survive(
      'it has caught up',
      async () => (await fetch(`${stopped.url}/readyz`).catch(() => undefined))?.ok === true,
    );
    await survive('every confirmed message has arrived', () => all.every(({ missing }) => missing.length === 0));
    logPeaks('every confirmed message has arrived');

    // A node times out a request that it reads too late, and tells the client to retry. The stopped node may do so, and
    // so may any node of 256 MiB, which collects garbage so often that a large upload can take a minute.
    const timeout = mib > 256 ? `408 from ${stopped.url}/` : '408 from ';
    const isUnexpected = (fault: string): boolean => !fault.startsWith(timeout);
    for (const { shape, confirmed, faults } of all) {
      t.true(confirmed > 0, `${shape.queue} has taken messages`);
      t.deepEqual(faults.filter(isUnexpected), []);
    }
    t.is(small.refused, 0);
    // Resident memory includes the program's files, which the kernel can drop. At 256 MiB, that puts it above the limit.
    if (mib > 256) t.true(Math.max(...peaks()) <= mib);
  });
}
