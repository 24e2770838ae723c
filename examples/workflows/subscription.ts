/** A subscription that is billed every 30 days, for any number of years, until the signal `cancel` arrives. */
import type { Client, Queue } from 'phxqueue/client';

const MONTH_MS = 30 * 86_400_000;

export interface Plan {
  readonly customer: string;
  readonly cents: number;
}

/** Charges a customer. It must act only once for each key. */
export type Bill = (plan: Plan, month: number, idempotencyKey: string) => Promise<void>;

export async function startSubscriptions(client: Client, bill: Bill): Promise<Queue<Plan>> {
  const plans = await client.createQueue<Plan>('plans');
  plans.work(async ({ body: plan, step }) => {
    const month: number = step.carried ?? 1;
    if (await step.waitForAny('month', ['cancel'], { timeoutMs: month === 1 ? 0 : MONTH_MS })) return;
    await step.run('bill', ({ idempotencyKey }) => bill(plan, month, idempotencyKey));
    await step.continueAsNew(month + 1);
  });
  return plans;
}
