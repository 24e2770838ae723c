import { Gauge, type Registry } from 'prom-client';
import type { Queryable } from './database.js';
import { type OutboxStatus, status } from './status.js';

const GAUGES: readonly (readonly [name: string, help: string, read: (row: OutboxStatus) => number])[] = [
  ['lag_seconds', 'Age of the oldest outbox row that the cluster has not confirmed', ({ lagMs }) => lagMs / 1_000],
  ['waiting_rows', 'Outbox rows that the cluster has not confirmed', ({ waiting }) => waiting],
  ['failed_rows', 'Outbox rows that are set aside in the table phxqueue.failed', ({ failed }) => failed],
];

/** Registers the metrics of the PostgreSQL outbox. Each scrape reads them from the database, with one query. */
export function outboxMetrics(registry: Registry, pool: Queryable): void {
  const registers = [registry];
  let reading: Promise<OutboxStatus[] | undefined> | undefined;
  // A database that is down must not fail the scrape of the application's other metrics.
  const read = (): Promise<OutboxStatus[] | undefined> => {
    reading ??= status(pool)
      .catch(() => undefined)
      .finally(() => {
        reading = undefined;
      });
    return reading;
  };
  new Gauge({
    name: 'phxqueue_outbox_up',
    help: '1 if the outbox could be read from its database, and otherwise 0',
    registers,
    async collect() {
      this.set((await read()) === undefined ? 0 : 1);
    },
  });
  for (const [name, help, readValue] of GAUGES) {
    new Gauge({
      name: `phxqueue_outbox_${name}`,
      help,
      labelNames: ['queue'],
      registers,
      async collect() {
        const rows = (await read()) ?? [];
        this.reset();
        for (const row of rows) this.labels(row.queue).set(readValue(row));
      },
    });
  }
}
