/** Books each message once with Drizzle on Postgres.js. */

import { pgTable, text } from 'drizzle-orm/pg-core';
import { drizzle } from 'drizzle-orm/postgres-js';
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';

const bookings = pgTable('bookings', { note: text().notNull() });

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const db = drizzle(url);
  return {
    db,
    migrate: () => db.execute(outbox.installSql),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx.insert(bookings).values({ note: message.body });
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => db.$client.end(),
  };
}
