/** Books each message once with Prisma 7. */
import { PrismaPg } from '@prisma/adapter-pg';
import type { Message } from 'phxqueue/client';
import { inbox, outbox } from 'phxqueue/postgres';
import { PrismaClient } from './generated/client.js';

/** Connects to a database. `migrate` installs the schema `phxqueue`, and `book` is a handler for `queue.work`. */
export function open(url: string) {
  const db = new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) });
  return {
    db,
    migrate: () => db.$executeRawUnsafe(outbox.installSql),
    book: (message: Message<string>) =>
      inbox.claim(db, message, async (tx) => {
        await tx.booking.create({ data: { note: message.body } });
        await outbox.send(tx, 'receipts', message.body);
      }),
    close: () => db.$disconnect(),
  };
}
