/** Books each message once with pg. */
import pg from 'pg';
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const db = new pg.Pool({ connectionString: url });
  return {
    db,
    migrate: () => outbox.install(db),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx.query('insert into bookings (note) values ($1)', [message.body]);
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => db.end(),
  };
}
