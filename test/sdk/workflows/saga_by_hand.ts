/** The saga of docs/reference/older-forms.md, which cancels its bookings in a `catch`. */
import type { Client, Queue, StepContext } from '../../../src/ts/client.js';

export interface Trip {
  readonly reference: string;
}

/** The services that sell the parts of a trip. Cancelling a part that is not booked does nothing. */
export interface Agency {
  book(part: string, trip: Trip, context: StepContext): Promise<void>;
  cancel(part: string, trip: Trip): Promise<void>;
}

export async function startTripsByHand(client: Client, agency: Agency): Promise<Queue<Trip>> {
  const trips = await client.createQueue<Trip>('trips');
  trips.work(
    async ({ body: trip, step }) => {
      const begun: string[] = [];
      try {
        for (const part of ['flight', 'hotel', 'car']) {
          // A call that has timed out may still have booked.
          begun.unshift(part);
          const options = { retry: { maxAttempts: 3 }, timeoutMs: 30_000 };
          await step.run(`book-${part}`, (context) => agency.book(part, trip, context), options);
        }
        await step.waitFor('paid');
      } catch (error) {
        for (const part of begun) {
          const options = { retry: { maxAttempts: 20 }, abortable: false };
          await step.run(`cancel-${part}`, () => agency.cancel(part, trip), options);
        }
        throw error;
      }
    },
    { onAbort: 'throw' },
  );
  return trips;
}
