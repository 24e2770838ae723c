/** The three modes of deduplication. */
import assert from 'node:assert/strict';
import { Readback } from '../readback.js';
import { assertCounts, type Context, createQueue, type Workload } from '../workload.js';

/** Outlasts the campaign, so a message with this delay runs only when the workload says so. */
const DAY_MS = 86_400_000;

/** A duplicate gets its original's id, and only the last of a debounced series runs. */
export async function dedup(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'dedup', { dedupWindowMs: DAY_MS });

  async function withinWindow(token: string): Promise<void> {
    const readback = new Readback(context);
    const { id } = await open().send(token, { dedupId: token });
    assert.equal(await readback.result(open(), id), token);
    assert.deepEqual(await open().send('duplicate', { dedupId: token }), { id, duplicate: true });
  }

  // All cycles use one dedupId, so each also checks that the previous one has freed it.
  async function whilePending(token: string): Promise<void> {
    const options = { dedupId: 'pending', dedupMode: 'pending', delayMs: DAY_MS } as const;
    const readback = new Readback(context);
    const { id } = await open().send(token, options);
    assert.deepEqual(await open().send('duplicate', options), { id, duplicate: true });
    await open().reschedule(id, { delayMs: 0 });
    assert.equal(await readback.result(open(), id), token);
  }

  async function debounced(token: string): Promise<void> {
    const options = { dedupId: 'debounced', dedupMode: 'replace' } as const;
    const readback = new Readback(context);
    const { id } = await open().send('replaced', { delayMs: DAY_MS, ...options });
    await open().send('replaced', { delayMs: DAY_MS, ...options });
    const last = await open().send(token, { delayMs: 100, ...options });
    assert.equal(await readback.result(open(), id, last.id), token);
  }

  return {
    rest_ms: 1_500,
    async cycle(id) {
      await Promise.all([withinWindow(`${id}/window`), whilePending(`${id}/pending`), debounced(`${id}/replace`)]);
    },
    check: (cycles) => assertCounts(open(), { sent: 5 * cycles, acknowledged: 3 * cycles, discarded: 2 * cycles }),
  };
}
