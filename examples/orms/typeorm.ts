/** Books each message once with TypeORM. */

import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';
import { DataSource, EntitySchema } from 'typeorm';

const Booking = new EntitySchema<{ id: number; note: string }>({
  name: 'bookings',
  columns: { id: { type: Number, primary: true, generated: true }, note: { type: String } },
});

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export async function open(url: string) {
  const db = await new DataSource({ type: 'postgres', url, entities: [Booking] }).initialize();
  return {
    db,
    migrate: () => db.query(outbox.installSql),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx.insert(Booking, { note: message.body });
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => db.destroy(),
  };
}
