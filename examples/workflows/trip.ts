/** A saga: a trip gets all three bookings and its payment. If it is aborted or refused, its bookings are cancelled. */
import type { Client, Queue } from 'phxqueue/client';

export interface Trip {
  readonly reference: string;
}

/** The services that sell the parts of a trip. */
export interface Agency {
  /** Books once for each key. It throws a `NonRetryableError` if the part is sold out. */
  book(part: string, trip: Trip, idempotencyKey: string): Promise<void>;
  /** Cancels the booking that was made under this key, and does nothing if there is none. */
  cancel(part: string, bookingKey: string): Promise<void>;
}

export async function startTrips(client: Client, agency: Agency): Promise<Queue<Trip>> {
  const trips = await client.createQueue<Trip>('trips');
  trips.work(async ({ body: trip, step }) => {
    for (const part of ['flight', 'hotel', 'car']) {
      await step.run(part, ({ idempotencyKey }) => agency.book(part, trip, idempotencyKey), {
        undo: ({ actionKey }) => agency.cancel(part, actionKey),
        retry: { maxAttempts: 10 },
      });
    }
    await step.waitFor('paid');
  });
  return trips;
}
