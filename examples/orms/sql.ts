/** Books each message once with the SQL functions, which any language can call. */
import { randomUUID } from 'node:crypto';
import pg from 'pg';
import type { Message } from 'phxqueue/client';
import { outbox } from 'phxqueue/postgres';

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const db = new pg.Pool({ connectionString: url });
  return {
    db,
    migrate: () => db.query(outbox.installSql),
    async book(message: Message<string>) {
      const tx = await db.connect();
      try {
        await tx.query('begin');
        const claim = [message.queue, message.group, message.inboxId, randomUUID()];
        const begun = await tx.query('select phxqueue.begin_claim($1, $2, $3, $4) as is_new', claim);
        if (begun.rows[0].is_new) {
          await tx.query('insert into bookings (note) values ($1)', [message.body]);
          await tx.query("select phxqueue.send('receipts', to_json($1::text))", [message.body]);
          const finished = await tx.query('select phxqueue.finish_claim($1, $2, $3, $4) as outcome', claim);
          if (finished.rows[0].outcome === 'rolled_back') throw new Error('the claim was rolled back');
        }
        await tx.query('commit');
      } catch (error) {
        await tx.query('rollback');
        throw error;
      } finally {
        tx.release();
      }
    },
    close: () => db.end(),
  };
}
