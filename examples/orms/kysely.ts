/** Books each message once with Kysely. */

import { CamelCasePlugin, Kysely, PostgresDialect, sql } from 'kysely';
import pg from 'pg';
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const dialect = new PostgresDialect({ pool: new pg.Pool({ connectionString: url }) });
  const db = new Kysely<{ bookings: { note: string } }>({ dialect, plugins: [new CamelCasePlugin()] });
  return {
    db,
    migrate: () => sql.raw(outbox.installSql).execute(db),
    book: (message: Message<string>) =>
      db.transaction().execute((tx) =>
        inbox.claim(tx, message, async () => {
          await tx.insertInto('bookings').values({ note: message.body }).execute();
          await outbox.send(tx, 'receipts', message.body);
        }),
      ),
    close: () => db.destroy(),
  };
}
