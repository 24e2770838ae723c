/** Purge, cancel and abort of waiting messages. */
import assert from 'node:assert/strict';
import { Readback } from '../readback.js';
import { assertCounts, type Context, createQueue, request, tolerate, type Workload } from '../workload.js';

/** What is discarded during a pause never reaches a handler, and frees its key for the message behind it. */
export async function discards(context: Context): Promise<Workload> {
  const open = await createQueue(context, 'discards');
  const send = async (body: string): Promise<string> => (await open().send(body, { key: 'a' })).id;
  return {
    rest_ms: 2_000,
    async cycle(token) {
      await open().group().pause();
      const readback = new Readback(context);
      const purged = await send('discarded');
      const filter = context.random.pick([{ key: 'a' }, {}]);
      const { count } = await request<{ count: number }>(
        context,
        'POST',
        'queues/discards/groups/default/purge',
        filter,
      );
      assert.equal(count, 1);
      const [cancelled, aborted] = await Promise.all([send('discarded'), send('discarded')]);
      const kept = await send(token);
      await request(context, 'DELETE', `queues/discards/messages/${cancelled}`).catch(tolerate('message_not_found'));
      await readback.unlessDropped(() => open().abort(aborted));
      await open().group().resume();
      assert.equal(await readback.result(open(), kept), token);
      await readback.assertOutcome(open(), purged, 'purged');
      await readback.assertOutcome(open(), aborted, 'aborted');
      await assert.rejects(open().get(cancelled), { code: 'message_not_found' });
      assert.equal(context.deliveries.of('discards/default').get('discarded'), undefined);
    },
    check: (cycles) => assertCounts(open(), { sent: 4 * cycles, acknowledged: cycles, discarded: 3 * cycles }),
  };
}
