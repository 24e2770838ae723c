/** Large bodies. They fill segments, so that faults also meet rotations, checkpoints and state transfers. */
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { assertCounts, type Context, createQueue, eventually, type Workload } from '../workload.js';

const BODY_BYTES = 900_000;

const digestOf = (body: string): string => createHash('sha256').update(body).digest('hex');

/** Each body arrives intact. */
export async function bulk(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'bulk', { historyMs: 0, keepResults: false });
  const received = new Map<string, string>();
  open().work(({ id, body }) => void received.set(id, digestOf(body)), { onError: () => undefined });
  return {
    rest_ms: 500,
    async cycle() {
      const body = randomBytes(BODY_BYTES / 2).toString('hex');
      const { id } = await open().send(body);
      await eventually(`${id} is delivered`, () => received.has(id));
      assert.equal(received.get(id), digestOf(body));
    },
    check: (cycles) => assertCounts(open(), { sent: cycles }),
  };
}
