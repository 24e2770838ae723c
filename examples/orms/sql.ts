/** Books each message once with the SQL functions, which any language can call. */
import { randomUUID } from 'node:crypto';
import pg from 'pg';
import type { Message } from 'phxqueue/client';
import { outbox } from 'phxqueue/postgres';

const CLAIM = `select phxqueue.claim($1, $2, $3),
  set_config('phxqueue.claims', concat(current_setting('phxqueue.claims', true), $4::text), true)`;
const CHECK = "select strpos(current_setting('phxqueue.claims', true), $1) > 0 as is_intact";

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
        const marker = randomUUID();
        const { rows } = await tx.query(CLAIM, [message.queue, message.group, message.inboxId, marker]);
        if (rows[0].claim) {
          await tx.query('insert into bookings (note) values ($1)', [message.body]);
          await tx.query("select phxqueue.send('receipts', to_json($1::text))", [message.body]);
          const check = await tx.query(CHECK, [marker]);
          if (!check.rows[0].is_intact) throw new Error('the claim was rolled back');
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
