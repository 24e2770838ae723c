/** Books each message once with the SQL functions, which any language can call. */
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
        const { rows } = await tx.query('select phxqueue.claim($1, $2, $3)', [
          message.queue,
          message.group,
          message.inboxId,
        ]);
        if (rows[0].claim) {
          await tx.query('insert into bookings (note) values ($1)', [message.body]);
          await tx.query("select phxqueue.send('receipts', to_json($1::text))", [message.body]);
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
