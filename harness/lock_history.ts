/**
 * Who had a queue when, by the tokens of its lock: handlers print the token and the time of each item that they handle, and the
 * account of all of them must show one holder of a queue at a time. For the demonstration.
 */
import type { HandlerContext, HandlerResult } from '../src/ts/consumer/handler.js';

const LINE = /^queue (\d+) token (\d+) from (\d+) to (\d+)$/;

/** Handles an item, and prints when that was and under which token. */
export async function underToken(
  { queue_id, fence_token }: HandlerContext,
  handle: () => Promise<HandlerResult>,
): Promise<HandlerResult> {
  // This clock is the same for all processes of the machine.
  const began_ns = process.hrtime.bigint();
  const result = await handle();
  process.stdout.write(`queue ${queue_id} token ${fence_token} from ${began_ns} to ${process.hrtime.bigint()}\n`);
  return result;
}

/** All items that were handled under one token. */
interface Tenure {
  readonly token: bigint;
  readonly consumers: Set<number>;
  began_ns: bigint;
  ended_ns: bigint;
}

/** See the head of this file. */
export class QueueTenures {
  readonly #queues = new Map<string, Map<string, Tenure>>();

  /** Takes a line that a consumer printed; lines of other kinds are ignored. */
  note(line: string, consumer: number): void {
    const [, queue, token, from, to] = LINE.exec(line) ?? [];
    if (queue === undefined || token === undefined || from === undefined || to === undefined) return;
    const tenures = this.#queues.get(queue) ?? new Map<string, Tenure>();
    this.#queues.set(queue, tenures);
    const [began_ns, ended_ns] = [BigInt(from), BigInt(to)];
    const tenure = tenures.get(token) ?? { token: BigInt(token), consumers: new Set<number>(), began_ns, ended_ns };
    tenures.set(token, tenure);
    tenure.consumers.add(consumer);
    if (began_ns < tenure.began_ns) tenure.began_ns = began_ns;
    if (ended_ns > tenure.ended_ns) tenure.ended_ns = ended_ns;
  }

  /** How many there were, of all queues. */
  get count(): number {
    return [...this.#queues.values()].reduce((sum, tenures) => sum + tenures.size, 0);
  }

  /** Queues that two had at a time, or whose items were handled without a lock; each with what is wrong. */
  get violations(): string[] {
    return [...this.#queues].flatMap(([queue, tenures]) => {
      const by_token = [...tenures.values()].sort((a, b) => (a.token < b.token ? -1 : 1));
      return by_token.flatMap(({ token, consumers, began_ns }, i) => {
        const before = by_token[i - 1];
        if (token === 0n) return [`queue ${queue} was served without a lock`];
        if (consumers.size > 1) return [`queue ${queue}: token ${token} was that of several consumers`];
        if (before === undefined || before.ended_ns <= began_ns) return [];
        return [`queue ${queue}: an item was handled under token ${before.token} after one under ${token}`];
      });
    });
  }
}
