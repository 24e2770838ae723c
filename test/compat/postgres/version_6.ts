/** The rows that version 6 of the schema adds: a blocked key, and messages with deadlines and the mode `once`. */
import type { ExecutionContext } from 'ava';
import type pg from 'pg';
import type * as Sdk from '../../../src/ts/client.js';
import type * as Postgres from '../../../src/ts/postgres.js';
import { committing } from '../../postgres/committed.js';
import { like } from '../../support/like.js';
import { PREFIX } from './recorded_rows.js';

const QUEUE = `${PREFIX}-blocked`;

/** Writes three rows that the relay will set aside: a conflict, one that is too large, and a later one of its key. */
export async function writeRefused(outbox: typeof Postgres.outbox, pool: pg.Pool, client: Sdk.Client): Promise<void> {
  const { send } = committing(outbox);
  await client.createQueue(QUEUE, { maxBytes: 1_000 });
  for (const body of ['pay', 'refund']) await send(pool, QUEUE, body, { dedupId: 'order' });
  for (const body of ['large'.padEnd(1_200), 'blocked']) await send(pool, QUEUE, body, { key: 'ada' });
}

/** Writes a further row of the blocked key, and two with deadlines. No relay may run afterwards. */
export async function writeUnsent(outbox: typeof Postgres.outbox, pool: pg.Pool): Promise<void> {
  const { send } = committing(outbox);
  await send(pool, QUEUE, 'unsent', { key: 'ada' });
  await send(pool, QUEUE, 'late', { startWithinMs: 1 });
  await send(pool, QUEUE, 'timely', { startWithinMs: 3_600_000 });
}

/** Checks a new queue after a relay has sent all rows to it. `relayAll` waits until that relay has nothing left. */
export async function assertBlockedKey(
  t: ExecutionContext,
  outbox: typeof Postgres.outbox,
  pool: pg.Pool,
  queue: Sdk.Queue<string>,
  relayAll: () => Promise<unknown>,
): Promise<void> {
  like(t, await outbox.failed(pool, { queue: queue.name }), [
    { code: 'dedup_conflict', message: { body: '"refund"' } },
    { code: 'message_too_large' },
    { code: 'earlier_send_failed', message: { body: '"blocked"' } },
    { code: 'earlier_send_failed', message: { body: '"unsent"' } },
  ]);
  await t.throwsAsync(queue.send('other', { dedupId: 'order' }), { code: 'dedup_conflict' });
  await pool.query("delete from phxqueue.failed where queue = $1 and code = 'dedup_conflict'", [queue.name]);
  await outbox.retry(pool, queue.name);
  await relayAll();
  const messages = await queue.receive({ max: 10, perKey: 10 });
  const bodies = (has_key: boolean): string[] =>
    messages.filter(({ key }) => Boolean(key) === has_key).map(({ body }) => body.trim());
  t.deepEqual(bodies(false), ['pay', 'timely']);
  t.deepEqual(bodies(true), ['large', 'blocked', 'unsent']);
}
