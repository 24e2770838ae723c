/** The Python client as a sender. The handler `errand` in ../workers/worker.py makes the calls. */
import assert from 'node:assert/strict';
import { assertCounts, type Context, createQueue, PATIENT, type Workload } from '../workload.js';

/** However often an errand runs, it stores one delayed message, reads its result, and sends one follow-up. */
export async function pythonSends(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'errands');
  const openSent = await createQueue(context, 'from-python', { dedupWindowMs: 86_400_000 });
  return {
    rest_ms: 1_500,
    async cycle(token) {
      const { id } = await open().send(token);
      assert.deepEqual(await open().result(id, PATIENT), {
        is_duplicate: true,
        result: token,
        outcome: 'acknowledged',
      });
    },
    async check(cycles) {
      await assertCounts(open(), { sent: cycles });
      await assertCounts(openSent(), { sent: 2 * cycles });
    },
  };
}
