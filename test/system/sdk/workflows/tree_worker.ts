/** A worker that sums a range of numbers as a tree of workflows. Its argument is the list of URLs. */
import { setTimeout as delay } from 'node:timers/promises';
import { connect, type Message } from '../../../../src/ts/client.js';

/** The `count` numbers from `first` on. `fan_outs` has the number of children at each further level. */
export interface Range {
  readonly first: number;
  readonly count: number;
  readonly fan_outs: readonly number[];
}

// The test's end closes this pipe, so that no worker outlives it.
process.stdin.on('end', () => process.exit(1)).resume();
const client = await connect(process.argv[2] ?? '', { timeoutMs: 0 });
const [branches, leaves] = [client.queue<Range>('branches'), client.queue<Range>('leaves')];

async function sum({ body: { first, count, fan_outs }, step }: Message<Range>): Promise<number> {
  const [fan_out, ...rest] = fan_outs;
  if (fan_out === undefined) return step.run('read', () => delay(100, first));
  // The branches start at different times, so that the faults meet spawns as well as joins.
  await step.sleep('stagger', rest.length === 0 ? 4 * first : 1);
  const size = count / fan_out;
  const parts = Array.from({ length: fan_out }, (_, n) => ({ first: first + n * size, count: size, fan_outs: rest }));
  await step.spawn(
    'parts',
    rest.length === 0 ? leaves : branches,
    parts.map((body) => ({ body })),
  );
  let total = 0;
  for await (const { result = 0 } of (await step.join<number>('all')).children()) total += result;
  return total;
}

for (const queue of [branches, leaves]) queue.work(sum, { concurrency: 15 });
