import { Gauge, type Registry } from 'prom-client';
import { now } from '../../sdk/base/clock.js';
import { inTime } from '../connections.js';
import { type Queryable, runQuery } from '../database.js';
import { type OutboxStatus, status } from './status.js';

/** A scrape waits this long for the database. It may first wait for another scrape, and Prometheus gives up after 10 s. */
const READ_MS_MAX = 4_000;
/** The gauges of one scrape may be collected one after the other, so they reuse a reading for this long after its end. */
const REUSE_MS = 1_000;

/** One query of the status. Its rows are undefined if the database has not answered. */
interface Reading {
  readonly rows: Promise<OutboxStatus[] | undefined>;
  /** The gauges that have used it. A gauge that comes again belongs to a later scrape. */
  readonly gauges: Set<object>;
  ended_ms?: number;
}

const GAUGES: readonly (readonly [name: string, help: string, read: (row: OutboxStatus) => number])[] = [
  ['lag_seconds', 'Age of the oldest outbox row that the cluster has not confirmed', ({ lagMs }) => lagMs / 1_000],
  ['waiting_rows', 'Outbox rows that the cluster has not confirmed', ({ waiting }) => waiting],
  ['failed_rows', 'Outbox rows that are set aside in the table phxqueue.failed', ({ failed }) => failed],
];

/** Registers the metrics of the PostgreSQL outbox. Each scrape reads them from the database, with one query. */
export function outboxMetrics(registry: Registry, pool: Queryable): void {
  const registers = [registry];
  let latest: Reading | undefined;
  const read = (gauge: object): Reading['rows'] => {
    const is_over = latest?.ended_ms !== undefined && (latest.gauges.has(gauge) || now() > latest.ended_ms + REUSE_MS);
    if (latest === undefined || is_over) latest = startReading(pool);
    latest.gauges.add(gauge);
    return latest.rows;
  };
  new Gauge({
    name: 'phxqueue_outbox_up',
    help: '1 if the outbox could be read from its database, and otherwise 0',
    registers,
    async collect() {
      this.set((await read(this)) === undefined ? 0 : 1);
    },
  });
  for (const [name, help, readValue] of GAUGES) {
    new Gauge({
      name: `phxqueue_outbox_${name}`,
      help,
      labelNames: ['queue'],
      registers,
      async collect() {
        const rows = (await read(this)) ?? [];
        this.reset();
        for (const row of rows) this.labels(row.queue).set(readValue(row));
      },
    });
  }
}

/** A database that is down or silent must not fail the scrape of the application's other metrics. */
function startReading(pool: Queryable): Reading {
  const database: Queryable = { query: (text, values) => runQuery(pool, text, values, READ_MS_MAX) };
  // The limit of the query excludes the wait for a connection, and the pool may set a longer one.
  const rows = inTime(status(database), READ_MS_MAX).catch(() => undefined);
  const reading: Reading = {
    rows: rows.finally(() => {
      reading.ended_ms = now();
    }),
    gauges: new Set(),
  };
  return reading;
}
