/** The shop's background work: charges, e-mails and the nightly report. Any number of these programs may run. */
import { once } from 'node:events';
import { NonRetryableError } from 'phxqueue/client';
import { inbox } from 'phxqueue/postgres';
import { client, emails, orders, pool, reports, shipments } from './shop.js';

const CARD_LIMIT_CENTS = 100_000;

// The booking commits once, and the two follow-up messages are stored once, wherever this program crashes.
orders.work(
  inbox.once(pool, async (message, tx) => {
    const order = message.body;
    const book =
      'insert into bookings (order_id, cents) select $1, cents from products where name = $2 returning cents';
    const [{ cents }] = (await tx.query(book, [order.id, order.product])).rows;
    // Any error rolls the booking back. This one also skips the retries.
    if (cents > CARD_LIMIT_CENTS) throw new NonRetryableError('the card was declined');
    message.sendOnAck(emails, { to: order.customer, text: `We have charged ${cents} cents for order ${order.id}.` });
    message.sendOnAck(shipments, order);
  }),
  { concurrency: 10 },
);

// An e-mail is outside every transaction, so a crash before the ack can repeat it.
emails.work(({ body }) => console.log(`e-mail to ${body.to}: ${body.text}`), { concurrency: 100 });

await reports.schedule('nightly', { cron: '0 3 * * *', timezone: 'Europe/Berlin', body: null });
reports.work(async (message) => {
  const sum = "select coalesce(sum(cents), 0) as cents from bookings where booked_at > now() - interval '1 day'";
  const [{ cents }] = (await pool.query(sum)).rows;
  message.sendOnAck(emails, { to: 'accounting', text: `The shop has booked ${cents} cents in the last day.` });
});

await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')]);
await client.close(); // waits for the running handlers
await pool.end();
