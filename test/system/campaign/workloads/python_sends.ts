/** The Python client as a sender. The handler `errand` in ../workers/worker.py makes the calls. */
import assert from 'node:assert/strict';
import { Readback } from '../readback.js';
import { assertCounts, type Context, createQueue, type Workload } from '../workload.js';

/** However often an errand runs, it stores one delayed message, reads its result, and sends one follow-up. */
export async function pythonSends(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'errands');
  const openSent = await createQueue(context, 'from-python', { dedupWindowMs: 86_400_000 });
  return {
    rest_ms: 1_500,
    async cycle(token) {
      const readback = new Readback(context);
      const { id } = await open().send(token);
      const { is_duplicate, result, outcome } = (await readback.result(open(), id)) as Record<string, unknown>;
      assert.equal(is_duplicate, true);
      await readback.assertRelayed(result, 'from-python', token);
      await readback.assertRelayed(outcome, 'from-python', token, 'acknowledged');
    },
    async check(cycles) {
      await assertCounts(open(), { sent: cycles });
      await assertCounts(openSent(), { sent: 2 * cycles });
    },
  };
}
