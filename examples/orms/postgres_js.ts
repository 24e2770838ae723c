/** Books each message once with Postgres.js. */
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';
import postgres from 'postgres';

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const db = postgres(url);
  return {
    db,
    migrate: () => db.unsafe(outbox.installSql),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx`insert into bookings (note) values (${message.body})`;
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => db.end(),
  };
}
