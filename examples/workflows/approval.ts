/** An expense that waits six days for its approval, with a reminder after two days and after four. */
import type { Client, Queue } from 'phxqueue/client';

const TWO_DAYS_MS = 2 * 86_400_000;

export interface Expense {
  readonly manager: string;
  readonly cents: number;
}

export interface Office {
  notify(subject: string, expense: Expense): Promise<void>;
  pay(expense: Expense, idempotencyKey: string): Promise<void>;
}

export async function startApprovals(client: Client, office: Office): Promise<Queue<Expense>> {
  const expenses = await client.createQueue<Expense>('expenses', { keepResults: true });
  expenses.work(async ({ body: expense, step }) => {
    for (const subject of ['request', 'reminder', 'last-reminder']) {
      await step.run(subject, () => office.notify(subject, expense));
      const answer = await step.waitForAny(`answer-to-${subject}`, ['approved', 'rejected'], {
        timeoutMs: TWO_DAYS_MS,
      });
      if (answer?.name === 'approved')
        await step.run('pay', ({ idempotencyKey }) => office.pay(expense, idempotencyKey));
      if (answer !== undefined) return answer.name;
    }
    return 'expired';
  });
  return expenses;
}
