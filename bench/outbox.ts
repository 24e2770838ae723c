/**
 * `npm run bench -- outbox`: from a PostgreSQL transaction to the handler, through the outbox and through pg-boss. The
 * systems share one database server, and take turns.
 */
import pg from 'pg';
import { POSTGRES, PostgresServer } from '../harness/postgres.js';
import type { CallStats } from './common/calls.js';
import { withCleanup } from './common/cleanup.js';
import type { Engine, Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import { withOutbox, withPgBoss } from './outbox/systems.js';
import type { Broker } from './peers/broker.js';
import { compareRounds } from './peers/comparison.js';
import { measureRound, type Workload } from './peers/workloads.js';

/** The connections on which the application commits. */
const CONNECTIONS = 10;

function workloadsOf(options: Options): Workload[] {
  const [common, rate_per_s] = [{ payload_bytes: 100, consumed: true }, options.number('rate')];
  return [
    // With fewer in flight, a worker that polls would starve the callers.
    { part: 'throughput', name: 'commit to handler', concurrency: options.number('window'), ...common },
    { part: 'latency', name: `commit to handler at ${rate_per_s}/s`, concurrency: 0, rate_per_s, ...common },
  ].filter(({ part }) => options.runs(part));
}

async function compare(own: Broker, peers: readonly Broker[], options: Options, engine: Engine): Promise<Row[]> {
  const [brokers, rows] = [[own, ...peers], [] as Row[]];
  for (const workload of workloadsOf(options)) {
    const results = new Map<Broker, CallStats[]>(brokers.map((broker) => [broker, []]));
    for (const broker of brokers) await measureRound(broker, workload, options.number('warm-up'));
    for (let round = 0; round < options.number('rounds'); round += 1) {
      const first = round % brokers.length;
      for (const broker of [...brokers.slice(first), ...brokers.slice(0, first)]) {
        progress(`outbox: ${engine}, ${workload.name}, round ${round + 1}, ${broker.name}`);
        results.get(broker)?.push(await measureRound(broker, workload, options.number('seconds')));
      }
    }
    const { name, payload_bytes, concurrency } = workload;
    const roundsOf = (broker: Broker) => ({ system: broker.name, stats: results.get(broker) ?? [] });
    const labels = { subject: 'outbox', engine, case: name, payload_bytes, concurrency };
    rows.push(...compareRounds(labels, roundsOf(own), peers.map(roundsOf)));
  }
  return rows;
}

await runSubject(
  {
    subject: 'outbox',
    about: 'Compares the outbox, its relay and one node with pg-boss, on one PostgreSQL server with default settings.',
    options: {
      ...{ engine: 'native', only: 'throughput,latency', window: '4000', rate: '200' },
      ...{ rounds: '3', seconds: '8', 'warm-up': '4' },
    },
    parts: ['throughput', 'latency'],
  },
  async (options) => {
    if (POSTGRES === undefined) throw new Error('this benchmark needs PostgreSQL: apt-get install postgresql');
    const rows: Row[] = [];
    for (const engine of options.engines) {
      const starting = PostgresServer.start();
      const measure = async (): Promise<Row[]> => {
        const url = (await starting).url();
        const pool = new pg.Pool({ connectionString: url, max: CONNECTIONS, idleTimeoutMillis: 0 });
        return withOutbox(url, pool, engine, (own) =>
          withPgBoss(url, pool, (peers) => compare(own, peers, options, engine)),
        ).finally(() => pool.end());
      };
      rows.push(...(await withCleanup(() => starting.then((server) => server.close()), measure)));
    }
    return rows;
  },
);
