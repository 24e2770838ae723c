/** Dead letters, redrives and replays. */
import assert from 'node:assert/strict';
import {
  assertCounts,
  type Context,
  createQueue,
  eventually,
  outcomeOf,
  PATIENT,
  request,
  tolerate,
  type Workload,
} from '../workload.js';

/** A message dies after its own number of attempts, and each redrive brings it back once, under its id. */
export async function deadLetters(context: Context, name: string, deadLetterQueue: string | null): Promise<Workload> {
  if (deadLetterQueue !== null) await createQueue(context, deadLetterQueue);
  const open = await createQueue(context, name, { deadLetterQueue });
  const repaired = new Set<string>();
  let redriven = 0;
  open().work(({ id }) => assert(repaired.has(id), 'a planned failure'), { onError: () => undefined });
  return {
    rest_ms: 1_500,
    async cycle(token) {
      const { id } = await open().send(token, { retry: { maxAttempts: 2 } });
      assert.equal(await outcomeOf(open(), id), 'dead_lettered');
      repaired.add(id);
      // Expired leases can make it a dead letter again.
      await eventually(`${id} is acknowledged after a redrive`, async () => {
        const path = `queues/${name}/dead-letters/redrive`;
        const redrive = request<{ count: number }>(context, 'POST', path, { all: true });
        // It is refused while the dead letter cannot reach the dead-letter queue.
        redriven += (await redrive.catch(tolerate('queue_in_use')))?.count ?? 0;
        return (await outcomeOf(open(), id)) === 'acknowledged';
      });
    },
    check: (cycles) => assertCounts(open(), { sent: cycles, deadLettered: redriven }),
  };
}

/** A replay delivers the messages since its time again, and takes effect once. */
export async function replays(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'replays');
  return {
    rest_ms: 1_500,
    async cycle(token) {
      const first = await open().send(`${token}/first`, { key: 'key' });
      const last = await open().send(`${token}/last`, { key: 'key' });
      await open().result(last.id, PATIENT);
      const { sentAt: since } = await open().get(first.id);
      const { count } = await request<{ count: number }>(context, 'POST', 'queues/replays/groups/default/replay', {
        since,
      });
      assert.equal(count, 2);
      assert.equal(await open().result(last.id, PATIENT), `${token}/last`);
      const ids = context.deliveries.of('replays/default').get(`${token}/first`) ?? [];
      assert(ids.length >= 2, `${first.id} was not delivered again`);
    },
    check: (cycles) => assertCounts(open(), { sent: 2 * cycles, acknowledged: 4 * cycles }),
  };
}
