/** `npm run bench -- moves`: what the move of a backlog costs its own queue and the others, and what an idle store costs. */
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { ServeCluster, type ServeProcess } from '../harness/serve_cluster.js';
import { addStore, startFirstNode } from '../harness/serve_stores.js';
import type { MovesJson } from '../src/ts/gateway/api/queues/move_routes.js';
import { connect } from '../src/ts/sdk/client.js';
import { textCodec } from '../src/ts/sdk/formats/body.js';
import { Transport } from '../src/ts/sdk/transport/transport.js';
import { withCleanup } from './common/cleanup.js';
import { endProgress, fixed, printTable, progress } from './common/output.js';
import { usageOf } from './common/usage.js';

const USAGE = `usage: npm run bench -- moves [--messages N] [--nodes N] [--seconds N] [--idle]

  --messages N   the backlog, in messages of 1 KiB (100000)
  --nodes N      the nodes of each of the two stores: 1, 3 or 5 (3)
  --seconds N    the length of the measurements before and after the move (10)
  --idle         measure only the CPU use of a store without queues`;
const TIMEOUT_MS = 120_000;
const MOVE_MS_MAX = 1_800_000;
/** After this time, a new store has balanced its masters, and a source has written a checkpoint. */
const SETTLE_MS = 75_000;
const MIB = 2 ** 20;

const { values } = parseArgs({
  options: {
    messages: { type: 'string', default: '100000' },
    nodes: { type: 'string', default: '3' },
    seconds: { type: 'string', default: '10' },
    idle: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});
const [messages, nodes, period_ms] = [Number(values.messages), Number(values.nodes), 1_000 * Number(values.seconds)];

/** The mean share of a core that some nodes use during one period, in percent. */
async function cpuPercent(processes: readonly ServeProcess[]): Promise<number> {
  const read = async (): Promise<number> =>
    (await Promise.all(processes.map(({ pid }) => usageOf(pid)))).reduce((sum, each) => sum + (each?.cpu_s ?? 0), 0);
  const before = await read();
  await delay(period_ms);
  return (100_000 * ((await read()) - before)) / period_ms / processes.length;
}

/** The size of a node's log and of its queues' state, in MiB. */
async function sizesOf({ url }: ServeProcess): Promise<string> {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  const total = (name: string): number =>
    [...metrics.matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm'))].reduce(
      (sum, [, value]) => sum + Number(value),
      0,
    );
  return ['phxqueue_log_disk_bytes', 'phxqueue_log_live_bytes', 'phxqueue_queue_memory_bytes']
    .map((name) => fixed(total(name) / MIB, 1))
    .join(', ');
}

async function measure(cluster: ServeCluster): Promise<string[][]> {
  if (nodes === 1) await startFirstNode(cluster);
  const added = await addStore(cluster, nodes);
  if (values.idle) {
    await delay(SETTLE_MS);
    return [['% of a core for each node of an idle store', fixed(await cpuPercent(added), 2)]];
  }
  const client = await connect(cluster.urls, { timeoutMs: TIMEOUT_MS });
  const prober = await connect(cluster.urls, { timeoutMs: TIMEOUT_MS });
  const transport = new Transport(cluster.urls, { timeoutMs: TIMEOUT_MS });
  await client.createQueue('moved', { stores: [1], maxBytes: 0 });
  for (const store of [1, 2]) await client.createQueue(`other-${store}`, { stores: [store], historyMs: 0 });
  const moved = prober.queue('moved', { codec: textCodec });
  for (let sent = 0; sent < messages; sent += 1_000) {
    progress(`backlog: ${sent}`);
    await moved.sendBatch(Array(Math.min(1_000, messages - sent)).fill({ body: 'x'.repeat(1_024) }));
  }
  const sizes_before = await sizesOf(cluster.node(0));

  let [is_running, cycles, wait_ms] = [true, 0, 0];
  const cycle = async (store: number): Promise<void> => {
    for (const queue = client.queue(`other-${store}`, { codec: textCodec }); is_running; cycles += 1) {
      await queue.sendBatch(Array(10).fill({ body: 'x' }));
      await Promise.all((await queue.receive({ max: 10 })).map((message) => message.ack()));
    }
  };
  const probe = async (): Promise<void> => {
    for (; is_running; await delay(20)) {
      const began_ms = performance.now();
      await moved.send('probe');
      wait_ms = Math.max(wait_ms, performance.now() - began_ms);
    }
  };
  const load = Promise.all([cycle(1), cycle(2), probe()]);
  const during = async (
    name: string,
    work: Promise<unknown>,
  ): Promise<Record<'seconds' | 'rate' | 'wait_ms', number>> => {
    progress(name);
    [cycles, wait_ms] = [0, 0];
    const began_ms = performance.now();
    await Promise.race([work, load]);
    const seconds = (performance.now() - began_ms) / 1_000;
    return { seconds, rate: cycles / seconds, wait_ms };
  };
  const move = async (): Promise<void> => {
    await transport.request('POST', '/v1/queues/moved/move', { body: { stores: [2] } });
    const until_ms = performance.now() + MOVE_MS_MAX;
    while ((await transport.request<MovesJson>('GET', '/v1/cluster/moves')).moves.length > 0) {
      if (performance.now() > until_ms) throw new Error('the move does not end');
      await delay(200);
    }
    const { placement } = await transport.request<{ placement: number[] }>('GET', '/v1/queues/moved');
    if (placement[0] !== 2) throw new Error('the move was cancelled');
  };
  await during('warm-up', delay(2 * period_ms));
  const before = await during('before', delay(period_ms));
  const moving = await during('moving', move());
  const after = await during('after', delay(period_ms));
  is_running = false;
  await load;
  await Promise.all([client.close(), prober.close(), transport.close(), delay(SETTLE_MS)]);
  return [
    ['seconds of the move', fixed(moving.seconds, 1)],
    // The send that the freeze holds up may end just after the move.
    [
      'longest send in ms: before, with the move',
      `${fixed(before.wait_ms, 0)}, ${fixed(Math.max(moving.wait_ms, after.wait_ms), 0)}`,
    ],
    [
      'rate of other queues: of that before, of that after',
      [before, after].map(({ rate }) => fixed(moving.rate / rate, 2)).join(', '),
    ],
    ['MiB of log files, live log and state on a source node, before', sizes_before],
    ['the same afterwards', await sizesOf(cluster.node(0))],
  ];
}

if (values.help) console.log(USAGE);
else {
  const cluster = await ServeCluster.start({ nodes: nodes === 1 ? 0 : nodes });
  const rows = await withCleanup(
    () => cluster.close(),
    () => measure(cluster),
  );
  endProgress();
  printTable([`${messages} messages, ${nodes} nodes in each store`, ''], rows);
}
