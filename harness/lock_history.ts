/**
 * Checks in the demo that a queue has one owner at a time. Handlers print the fencing token of the queue's lock and the
 * start and end time of each item, and `LockHistory` looks for overlaps.
 */
import type { HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';

const LINE = /^queue (\d+) token (\d+) from (\d+) to (\d+)$/;

/** Runs `handle`, and prints the queue, the fencing token and the start and end time. */
export async function withTokenTrace(
  { queue_id, fence_token }: HandlerContext,
  handle: () => Promise<HandlerResult>,
): Promise<HandlerResult> {
  // This clock is the same for all processes of the machine.
  const began_ns = process.hrtime.bigint();
  const result = await handle();
  process.stdout.write(`queue ${queue_id} token ${fence_token} from ${began_ns} to ${process.hrtime.bigint()}\n`);
  return result;
}

/** The time span in which items of a queue were handled under one fencing token. */
interface HoldingPeriod {
  readonly token: bigint;
  readonly consumers: Set<number>;
  began_ns: bigint;
  ended_ns: bigint;
}

/** Collects the lines that `withTokenTrace` prints, and finds violations of exclusive queue ownership. */
export class LockHistory {
  readonly #queues = new Map<string, Map<string, HoldingPeriod>>();

  /** Records a line of consumer output. Ignores all lines but those of `withTokenTrace`. */
  note(line: string, consumer: number): void {
    const [, queue, token, from, to] = LINE.exec(line) ?? [];
    if (queue === undefined || token === undefined || from === undefined || to === undefined) return;
    const periods = this.#queues.get(queue) ?? new Map<string, HoldingPeriod>();
    this.#queues.set(queue, periods);
    const [began_ns, ended_ns] = [BigInt(from), BigInt(to)];
    const period = periods.get(token) ?? { token: BigInt(token), consumers: new Set<number>(), began_ns, ended_ns };
    periods.set(token, period);
    period.consumers.add(consumer);
    if (began_ns < period.began_ns) period.began_ns = began_ns;
    if (ended_ns > period.ended_ns) period.ended_ns = ended_ns;
  }

  /** The number of holding periods, over all queues. */
  get count(): number {
    return [...this.#queues.values()].reduce((sum, periods) => sum + periods.size, 0);
  }

  /** Describes each case in which a queue had two owners at once, or was served without a lock. */
  get violations(): string[] {
    return [...this.#queues].flatMap(([queue, periods]) => {
      const by_token = [...periods.values()].sort((a, b) => (a.token < b.token ? -1 : 1));
      return by_token.flatMap(({ token, consumers, began_ns }, i) => {
        const before = by_token[i - 1];
        if (token === 0n) return [`queue ${queue} was served without a lock`];
        if (consumers.size > 1) return [`queue ${queue}: token ${token} was used by several consumers`];
        if (before === undefined || before.ended_ns <= began_ns) return [];
        return [`queue ${queue}: an item was handled under token ${before.token} after one under ${token}`];
      });
    });
  }
}
