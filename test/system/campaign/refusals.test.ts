import test from 'ava';
import { PhxQueueError, type Queue, type SendOptions } from '../../../src/ts/client.js';
import { like } from '../../support/like.js';
import { waitingForSpace } from './refusals.js';

/** A queue whose first send is refused with an unknown outcome. */
function fullOnce(code = 'store_full') {
  const dedup_ids: unknown[] = [];
  const send = async (_body: string, { dedupId }: SendOptions) => {
    dedup_ids.push(dedupId);
    if (dedup_ids.length === 1) throw new PhxQueueError(code, 'full', { outcomeUnknown: true });
    return { id: 'stored', duplicate: true };
  };
  return { dedup_ids, queue: waitingForSpace({ send } as unknown as Queue<string>, 120_000) };
}

test('a workload repeats a send of unknown outcome under the same dedupId', async (t) => {
  const { queue, dedup_ids } = fullOnce();
  like(t, await queue.send('body'), { id: 'stored' });
  t.is(typeof dedup_ids[0], 'string');
  t.deepEqual(dedup_ids, [dedup_ids[0], dedup_ids[0]]);
});

test('a workload repeats a send that is refused for overload', async (t) => {
  like(t, await fullOnce('overloaded').queue.send('body'), { id: 'stored' });
});

test('a workload learns of the unknown outcome of a send that replaces another', async (t) => {
  const { queue } = fullOnce();
  await t.throwsAsync(queue.send('body', { dedupId: 'one', dedupMode: 'replace' }), { code: 'store_full' });
});
