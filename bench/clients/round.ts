/** The measurement that the Node.js programs in this folder share. */
import { setTimeout as delay } from 'node:timers/promises';

/** What the programs in this folder print about the time after their warm-up. */
export interface Round {
  readonly messages: number;
  readonly seconds: number;
  readonly cpu_s: number;
  /** The number of send requests, if the program counts them. */
  readonly sends?: number;
}

/** Repeats `cycle` in `concurrency` callers, and prints the `Round` as JSON. */
export async function printRound(
  { concurrency, warm_up_s, seconds }: Readonly<Record<'concurrency' | 'warm_up_s' | 'seconds', number>>,
  cycle: (caller: number) => Promise<void>,
): Promise<void> {
  let messages = 0;
  let is_running = true;
  const callers = Array.from({ length: concurrency }, async (_, caller) => {
    while (is_running) {
      await cycle(caller);
      messages += 1;
    }
  });
  await delay(1000 * warm_up_s);
  const [before, began_ms, cpu] = [messages, performance.now(), process.cpuUsage()];
  await delay(1000 * seconds);
  const { user, system } = process.cpuUsage(cpu);
  const elapsed_s = (performance.now() - began_ms) / 1000;
  const round: Round = { messages: messages - before, seconds: elapsed_s, cpu_s: (user + system) / 1e6 };
  is_running = false;
  await Promise.all(callers);
  console.log(JSON.stringify(round));
}
