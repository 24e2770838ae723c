/**
 * `npm run bench -- peers`: the same workloads on PhxQueue, RabbitMQ quorum queues and NATS JetStream. All clusters run
 * at once and take turns, so that machine noise affects them alike.
 */
import type { CallStats } from './common/calls.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import { NO_COST, NO_LATENCIES, type Row } from './common/row.js';
import { type Broker, findProgram } from './peers/broker.js';
import { compareRounds } from './peers/comparison.js';
import { IDLE_CASE, measureIdle } from './peers/idle.js';
import { withNats } from './peers/nats.js';
import { withPhxQueue } from './peers/phxqueue.js';
import { withQueueClient } from './peers/queue_client.js';
import { withRabbitMq } from './peers/rabbitmq.js';
import { measureRound, WORKLOADS, type Workload } from './peers/workloads.js';

const PEERS = [
  { program: 'rabbitmq-server', start: withRabbitMq, install: 'micromamba install -c conda-forge rabbitmq-server' },
  { program: 'nats-server', start: withNats, install: 'go install github.com/nats-io/nats-server/v2@latest' },
];
const PARTS = [...WORKLOADS.map(({ part }) => part), 'idle', 'direct'];
/** The workloads of the part `direct`, which compares the SDK with `QueueClient` on one cluster. */
const DIRECT_WORKLOADS = WORKLOADS.filter(({ part }) => part === 'single' || part === 'cycle');
/** The idle workers are measured for this many times `--seconds`. By default that covers many of their heartbeats. */
const IDLE_FACTOR = 8;
/** The warm-up rounds of a workload without batches. A JIT compiler needs thousands of calls on each node. */
const UNBATCHED_WARM_UPS = 3;

interface Run {
  readonly options: Options;
  readonly engine: Engine;
}

/** Calls `use` with the running clusters of the peers that are installed. */
function withPeers<T>([peer, ...rest]: typeof PEERS, use: (brokers: readonly Broker[]) => Promise<T>): Promise<T> {
  if (peer === undefined) return use([]);
  const program = findProgram(peer.program);
  if (program === undefined) {
    console.error(`${peer.program} skipped: it is not on the PATH. To install it: ${peer.install}`);
    return withPeers(rest, use);
  }
  progress(`peers: starting ${peer.program}`);
  return peer.start(program, (broker) => withPeers(rest, (others) => use([broker, ...others])));
}

async function warmUp(broker: Broker, workload: Workload, seconds: number): Promise<void> {
  // At a low rate a round warms up nothing, and the other workloads run the same code.
  if (workload.length !== undefined) return;
  const rounds = workload.concurrency > 1 ? 1 : UNBATCHED_WARM_UPS;
  for (let round = 0; round < rounds; round += 1) await measureRound(broker, workload, seconds);
}

async function compare(own: Broker, peers: readonly Broker[], workload: Workload, { options, engine }: Run) {
  const brokers = [own, ...peers];
  const results = new Map<Broker, CallStats[]>(brokers.map((broker) => [broker, []]));
  for (let round = 0; round < options.number('rounds'); round += 1) {
    // The order rotates, because a system may still be cleaning up when the next one starts.
    const first = round % brokers.length;
    for (const broker of [...brokers.slice(first), ...brokers.slice(0, first)]) {
      progress(`peers: ${engine}, ${workload.name}, round ${round + 1}, ${broker.name}`);
      results.get(broker)?.push(await measureRound(broker, workload, options.number('seconds')));
    }
  }
  const { name, payload_bytes, concurrency } = workload;
  const roundsOf = (broker: Broker) => ({ system: broker.name, stats: results.get(broker) ?? [] });
  const labels = { subject: 'peers', engine, case: name, payload_bytes, concurrency };
  return compareRounds(labels, roundsOf(own), peers.map(roundsOf));
}

/** Warms up all systems, and then compares them in each workload. */
async function compareAll(own: Broker, peers: readonly Broker[], workloads: readonly Workload[], run: Run) {
  for (const broker of [own, ...peers]) {
    progress(`peers: warming up ${broker.name}`);
    for (const workload of workloads) await warmUp(broker, workload, run.options.number('warm-up'));
  }
  const rows: Row[] = [];
  for (const workload of workloads) rows.push(...(await compare(own, peers, workload, run)));
  return rows;
}

/** Relates the memory in the first workload to that of RabbitMQ. */
function memoryRows(rows: readonly Row[]): Row[] {
  const [own, rabbit] = [rows[0], rows.find(({ system }) => system?.startsWith('RabbitMQ'))];
  if (!own?.store_rss_mib || !rabbit?.store_rss_mib) return [];
  const { subject, engine, payload_bytes, concurrency, store_rss_mib } = own;
  const labels = { subject, engine, case: 'memory of the largest node', payload_bytes, concurrency, failed: 0 };
  const details = { of_rabbitmq: store_rss_mib / rabbit.store_rss_mib };
  return [{ ...labels, ...NO_LATENCIES, ...NO_COST, items_per_s: null, store_rss_mib, details }];
}

/** These rows name no system, which keeps them out of the published comparison with other queues. */
async function directRows(own: Broker, direct: Broker, run: Run): Promise<Row[]> {
  const rows = await compareAll(own, [direct], DIRECT_WORKLOADS, run);
  return rows.map(({ system, details, ...row }) =>
    details === undefined
      ? { ...row, case: `${row.case}, ${system}` }
      : { ...row, case: `${row.case}, SDK`, details: { of_queue_client: Number(details['rate_of_best_peer']) } },
  );
}

async function idleRow(own: Broker, { options, engine }: Run): Promise<Row> {
  progress(`peers: ${engine}, ${IDLE_CASE}`);
  const { cpu_percent, rss_mib } = await measureIdle(own, IDLE_FACTOR * options.number('seconds'));
  const labels = { subject: 'peers', engine, case: IDLE_CASE, payload_bytes: 100, concurrency: 0, failed: 0 };
  return {
    ...labels,
    ...NO_LATENCIES,
    ...NO_COST,
    items_per_s: null,
    store_rss_mib: rss_mib,
    details: { cpu_percent },
  };
}

await runSubject(
  {
    subject: 'peers',
    about: 'Compares PhxQueue with the RabbitMQ and NATS servers on the PATH, each with three durable replicas.',
    options: { engine: 'native', only: PARTS.join(), checkout: '', rounds: '3', seconds: '2.5', 'warm-up': '2.5' },
    parts: PARTS,
  },
  async (options) => {
    const workloads = WORKLOADS.filter(({ part }) => options.runs(part));
    const checkout = options.text('checkout');
    const rows: Row[] = [];
    for (const engine of options.engines) {
      const run = { options, engine };
      const against = (peers: readonly Broker[]) =>
        withPhxQueue(engine, (own) => compareAll(own, peers, workloads, run));
      if (workloads.length > 0) {
        const compared = await (checkout === null
          ? withPeers(PEERS, against)
          : withPhxQueue(engine, (other) => against([other]), checkout));
        rows.push(...compared, ...memoryRows(compared));
      }
      if (options.runs('idle')) rows.push(await withPhxQueue(engine, (own) => idleRow(own, run)));
      if (options.runs('direct')) {
        const measured = await withPhxQueue(engine, (own, cluster) =>
          withQueueClient(cluster, (direct) => directRows(own, direct, run)),
        );
        rows.push(...measured);
      }
    }
    return rows;
  },
);
