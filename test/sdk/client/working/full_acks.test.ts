/** A handler calls `ack` while its follow-ups have no room, against a scripted server. */
import test from 'ava';
import type { Queue } from '../../../../src/ts/index.js';
import { Message } from '../../../../src/ts/sdk/api/message.js';
import { gate } from '../fixture.js';
import { type Judge, scripted } from '../scripted_worker.js';

/** Refuses the first acks of each message, as many as `counts` says. */
function refusing(counts: Record<string, number>): Judge {
  return (action, id) => {
    if (action !== 'ack') return undefined;
    counts[id] = (counts[id] ?? 0) - 1;
    return counts[id] >= 0 ? 'queue_full' : undefined;
  };
}

function ack(message: Message, queue: Queue): Promise<void> {
  message.sendOnAck(queue, 1);
  return message.ack({ result: 7 });
}

test('the ack waits for room, and the time of its handler stops', async (t) => {
  const [judge, acked, are_stopped] = [refusing({ a: 2 }), gate(), [] as boolean[]];
  let held: Message | undefined;
  const { client, offer, actions, errors, onError } = await scripted(t, (action, id) => {
    const asked_ms = performance.now();
    const restarted_ms = held && Message.leaseOf(held).handler.step_clock?.restartedMs(false);
    if (action === 'ack') are_stopped.push((restarted_ms ?? 0) >= asked_ms);
    return judge(action, id);
  });
  const queue = client.queue('q');
  offer('q', { id: 'a' });
  const handler = (message: Message): Promise<void> => {
    held = message;
    return ack(message, queue).then(acked.open);
  };
  queue.work(handler, { onError });
  await acked.opened;
  t.deepEqual(actions, ['ack a', 'ack a', 'ack a']);
  t.deepEqual(are_stopped, [false, true, true]);
  t.deepEqual(errors, ['queue_full a']);
});

test('the waiting acks of a batch keep their order', async (t) => {
  const { client, offer, actions, onError } = await scripted(t, refusing({ a: 3, b: 1 }));
  const [queue, acked] = [client.queue('q'), gate<unknown>()];
  offer('q', { id: 'a', key: 'k' }, { id: 'b', key: 'k' });
  const handler = (messages: Message[]) => Promise.all(messages.map((each) => ack(each, queue))).then(acked.open);
  queue.workBatch(handler, { perKey: 2, onError });
  await acked.opened;
  t.deepEqual(actions, ['ack a', 'ack b', 'ack a', 'ack a', 'ack a', 'ack b']);
});

test('close releases a batch whose handler waits for room', async (t) => {
  const { client, offer, actions } = await scripted(t, refusing({ a: Number.POSITIVE_INFINITY }));
  const [queue, refused] = [client.queue('q'), gate<unknown>()];
  offer('q', { id: 'a' }, { id: 'b' });
  const worker = queue.workBatch(([first]) => first && ack(first, queue), { onError: refused.open });
  await refused.opened;
  await worker.close();
  t.deepEqual(
    actions.filter((action) => action !== 'ack a'),
    ['release a', 'release b'],
  );
});

test('the worker takes over an ack that its handler has not awaited', async (t) => {
  const { client, offer, seen, errors, onError } = await scripted(t, refusing({ a: 2 }));
  const [queue, acked] = [client.queue('q'), gate<Promise<void>>()];
  offer('q', { id: 'a' });
  queue.work((message) => acked.open(ack(message, queue)), { onError });
  await acked.opened;
  const results = seen.filter(({ path }) => path.endsWith('/ack')).map(({ body }) => body.acks[0].result);
  t.deepEqual(results, ['7', '7', '7']);
  t.deepEqual(errors, ['queue_full a']);
});
