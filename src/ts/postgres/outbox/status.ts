/** What an operator sees of the outbox. It needs no running relay. */

import { checkRange } from '../../sdk/base/limits.js';
import { OptionReader } from '../../sdk/base/options.js';
import { checkQueryable, isEncodingError, type Queryable, selectRows } from '../database.js';
import { checkQueueName } from '../schema/schema.js';

const LISTED_ROWS_MAX = 1_000;

/** The outbox rows of one queue. The view `phxqueue.status` has the same figures. */
export interface OutboxStatus {
  readonly queue: string;
  /** The committed rows that the cluster has not confirmed yet, including aborts and signals. */
  readonly waiting: number;
  /** The age of the oldest waiting row, or 0. */
  readonly lagMs: number;
  /** The rows that are set aside. */
  readonly failed: number;
}

/** A row that the relay has set aside in the table `phxqueue.failed`. */
export interface FailedRow {
  readonly queue: string;
  /**
   * The message as the HTTP API takes it. The row of an abort or a signal has the field `abort` or `signal`, and its
   * selector. It is null if the code is `no_longer_kept`, or if it is not valid text.
   */
  readonly message: Readonly<Record<string, unknown>> | null;
  /** The code of the cluster's refusal, such as `queue_not_found`, `message_too_large` or `message_not_found`. */
  readonly code: string;
  readonly error: string;
  readonly failedAt: Date;
}

/** Options of `outbox.failed`. */
export interface FailedOptions {
  /** @default all queues */
  readonly queue?: string | undefined;
  /**
   * The most rows to return, up to 1,000.
   * @default 100
   */
  readonly max?: number | undefined;
}

const FAILED_OPTIONS = new OptionReader<FailedOptions>('outbox.failed', { queue: 'value', max: 'number' });

/** See `Outbox.status`. */
export async function status(database: Queryable): Promise<OutboxStatus[]> {
  checkQueryable('outbox.status', database);
  return selectRows(database, 'select queue, waiting, lag_ms as "lagMs", failed from phxqueue.status order by queue');
}

/** See `Outbox.failed`. */
export async function failed(database: Queryable, options: FailedOptions = {}): Promise<FailedRow[]> {
  checkQueryable('outbox.failed', database);
  const { queue, max = 100 } = FAILED_OPTIONS.read(options);
  // An object, such as a `Queue`, would match no row, as if nothing had failed.
  if (typeof queue === 'object') checkQueueName(queue);
  checkRange('max', max, 1, LISTED_ROWS_MAX);
  const list = (message: string): Promise<FailedRow[]> => {
    const select = `select queue, ${message} as message, code, error, failed_at as "failedAt" from phxqueue.failed
      where $1::text is null or queue = $1 order by created_at, id limit $2`;
    return selectRows(database, select, [queue ?? null, max]);
  };
  // An older schema lacks the function, so only a listing that has failed uses it.
  const rows = await list('message').catch((error: unknown) =>
    isEncodingError(error) ? list('case when phxqueue.is_utf8(message::text) then message end') : Promise.reject(error),
  );
  return rows.map((row) => ({ ...row, failedAt: new Date(row.failedAt) }));
}

/** See `Outbox.retry`. */
export async function retry(database: Queryable, queue: string): Promise<number> {
  checkQueryable('outbox.retry', database);
  checkQueueName(queue);
  const [row] = await selectRows<{ count: number }>(database, 'select phxqueue.retry($1) as count', [queue]);
  return row?.count ?? 0;
}
