/** Books each message once with Prisma 8. */

import { defineContract, postgres15, postgresDriver } from '@prisma/orm-postgres/contract-builder';
import postgres from '@prisma/orm-postgres/runtime';
import pg from 'pg';
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';

const contract = defineContract({ requiredCapabilities: [...postgres15, ...postgresDriver] }, () => ({ models: {} }));

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const pool = new pg.Pool({ connectionString: url });
  const db = postgres({ contract, pg: pool });
  return {
    db,
    migrate: () => outbox.install(pool),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx.execute(tx.raw.sql`insert into bookings (note) values (${message.body})`.affectedCount().build());
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => pool.end(),
  };
}
