/** Books each message once with Knex. */
import knex from 'knex';
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const db = knex({ client: 'pg', connection: url });
  return {
    db,
    migrate: () => db.raw(outbox.installSql),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx('bookings').insert({ note: message.body });
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => db.destroy(),
  };
}
