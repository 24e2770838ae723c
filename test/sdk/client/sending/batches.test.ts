/** A batch worker with several messages of one key, against a scripted server. */
import test from 'ava';
import { assertEventually } from '../../../support/waiting.js';
import { gate } from '../fixture.js';
import { scripted } from '../scripted_worker.js';

const OF_ONE_KEY = ['a', 'b', 'c'].map((id) => ({ id, key: 'k' }));
const OPTIONS = { size: 3, perKey: 3 };

test('a batch that returns acknowledges no message of a key after one that it has nacked', async (t) => {
  const { client, offer, actions, sees } = await scripted(t);
  offer('q', ...OF_ONE_KEY);
  client.queue('q').workBatch(([, second]) => second?.nack(), OPTIONS);
  await sees('release c');
  await sees('ack a');
  t.deepEqual(actions.toSorted(), ['ack a', 'nack b', 'release c']);
});

for (const [refused, expected] of [
  ['a', []],
  ['b', [['a']]],
] as const) {
  test(`a batch ends before the message "${refused}" of a key, which cannot be decoded`, async (t) => {
    const { client, offer, sees, onError } = await scripted(t);
    const decode = (bytes: Uint8Array): string => {
      const id = JSON.parse(Buffer.from(bytes).toString());
      if (id === refused) throw new Error('malformed');
      return id;
    };
    const batches: unknown[] = [];
    offer('q', ...OF_ONE_KEY);
    const queue = client.queue('q', { codec: { encode: (text: string) => Buffer.from(text), decode } });
    queue.workBatch((messages) => void batches.push(messages.map(({ body }) => body)), { ...OPTIONS, onError });
    await sees('release c');
    t.deepEqual(batches, [...expected]);
  });
}

test('onError gets every message of a key in a batch that fails', async (t) => {
  const { client, offer, sees, errors, onError } = await scripted(t);
  offer('q', ...OF_ONE_KEY);
  client.queue('q').workBatch(() => Promise.reject({ code: 'down' }), { ...OPTIONS, onError });
  await sees('release c');
  t.deepEqual(errors, ['down a', 'down b', 'down c']);
});

test('a worker that closes during a batch calls onDeadLetter for a later message of a key', async (t) => {
  const { client, offer } = await scripted(t);
  const [closing, dead] = [gate<Promise<void>>(), [] as string[]];
  offer('q', ...OF_ONE_KEY);
  const worker = client.queue('q').workBatch(
    ([, second]) => {
      closing.open(worker.close());
      return second?.nack({ dead: true });
    },
    { ...OPTIONS, onDeadLetter: (_, { id }) => dead.push(id) },
  );
  await closing.opened;
  t.deepEqual(dead, ['b']);
});

test('the release of a message behind a failed one of its key is repeated after an outage', async (t) => {
  const outage = [502];
  const { client, offer, actions, onError } = await scripted(t, (action) =>
    action === 'release' ? outage.pop() : undefined,
  );
  offer('q', { id: 'a', key: 'k' }, { id: 'behind', key: 'k' });
  client.queue('q').work(() => Promise.reject(new Error('down')), { perKey: 2, concurrency: 2, onError });
  const settlements = () => actions.filter((action) => !action.startsWith('extend'));
  await assertEventually(t, settlements, ['nack a', 'release behind', 'release behind']);
});

test('a nack that is given an error stores it as the reason', async (t) => {
  const { client, offer, sees, seen } = await scripted(t);
  offer('q', { id: 'a' });
  client.queue('q').work((message) => message.nack(new Error('card declined') as object));
  await sees('nack a');
  t.regex(seen.find(({ path }) => path.endsWith('/nack'))?.body.reason, /card declined/);
});
