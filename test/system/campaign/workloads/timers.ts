/** Delays and schedules. */

import assert from 'node:assert/strict';
import { Readback } from '../readback.js';
import { stretched } from '../slowdown.js';
import { assertCounts, type Context, createQueue, eventually, type Workload } from '../workload.js';

const EVERY_MS = 5_000;

/** A delayed message runs, and not before it is due. */
export async function delays(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'delays');
  return {
    rest_ms: 1_000,
    async cycle(token) {
      const deliverAt = Date.now() + context.random.integer(500, 3_000);
      const readback = new Readback(context);
      const { id } = await open().send(token, { deliverAt });
      const early_ms = deliverAt - Number(await readback.result(open(), id));
      assert(early_ms <= 0, `${id} ran ${early_ms} ms before it was due`);
    },
    check: (cycles) => assertCounts(open(), { sent: cycles }),
  };
}

/** A schedule that makes up for missed runs sends exactly one message for each run, in order. */
export async function schedules(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'ticks', { partitions: 2 });
  const runs = (): number[] => [...context.deliveries.of('ticks/default').keys()].map(Date.parse);
  const everyMs = stretched(EVERY_MS);
  await open().schedule('tick', { everyMs, missed: 'all', body: 'tick' });
  return {
    rest_ms: EVERY_MS,
    async cycle() {
      const before = runs().length;
      await eventually('the schedule has run again', () => runs().length > before);
    },
    stop: () => open().unschedule('tick'),
    async check() {
      const [first = 0, ...later] = runs();
      for (const [at, run] of later.entries()) assert.equal(run, first + (at + 1) * everyMs);
      await assertCounts(open(), { sent: 1 + later.length });
    },
  };
}
