/** Books each message once with Kysely. */

import { CamelCasePlugin, Kysely, PostgresDialect, sql } from 'kysely';
import pg from 'pg';
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const pool = new pg.Pool({ connectionString: url });
  // Kysely hides its pool from the claim. Without these listeners, a broken connection would end the process.
  pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}));
  const dialect = new PostgresDialect({ pool });
  const db = new Kysely<{ bookings: { note: string } }>({ dialect, plugins: [new CamelCasePlugin()] });
  return {
    db,
    migrate: () => sql.raw(outbox.installSql).execute(db),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx.insertInto('bookings').values({ note: message.body }).execute();
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => db.destroy(),
  };
}
