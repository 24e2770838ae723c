/** What a process gets while it holds suspects. The fixture restores a snapshot at each command. */
import test from 'ava';
import { bodies, keyed, LEASE_MS, TestQueue } from './fixture.js';

const jobs = (count: number): string[] => Array.from({ length: count }, (_, at) => `job ${at}`);

/** Leases all messages and lets their leases expire, several times. */
function crash(queue: TestQueue, times: number): void {
  for (let left = times; left > 0; left -= 1) {
    while (queue.receive().length > 0);
    queue.tick(LEASE_MS);
  }
}

for (const [max_attempts, crashes, count] of [
  [5, 2, 20],
  [5, 3, 15],
  [5, 4, 0],
  [4, 2, 15],
  [3, 2, 0],
  [0, 3, 15],
  [0, 4, 0],
] as const) {
  test(`with max_attempts ${max_attempts} and ${crashes} crashes, ${count} of 20 suspects join another one`, (t) => {
    const queue = new TestQueue({ max_attempts });
    queue.send(jobs(20));
    crash(queue, crashes);
    queue.send(['fresh']);
    for (const _repetition of [1, 2])
      t.deepEqual(bodies(queue.receive({ suspects_held: 1, request_id: 'r' })), [...jobs(count), 'fresh']);
    t.deepEqual(bodies(queue.receive()), jobs(20).slice(count, count + 1));
  });
}

test('a last attempt joins no suspect, and keeps its place in its key and its lane', (t) => {
  for (const lane of [{}, { tenant: 'one', priority: 7 }]) {
    const queue = new TestQueue();
    const retry = { max_attempts: 1, backoff_min_ms: -1, backoff_max_ms: -1 };
    const messages = keyed('a1!', 'a2', 'b1', 'b2!', 'b3', 'c1!', 'd1');
    queue.send(messages.map((each) => ({ ...each, ...lane, ...(each.body.endsWith('!') && { retry }) })));
    const shared = queue.receive({ suspects_held: 1, per_key: 3 });
    t.deepEqual(bodies(shared), ['b1', 'd1']);
    t.deepEqual(queue.receive({ suspects_held: 1 }), []);
    queue.ack(shared);
    t.deepEqual(bodies(queue.receive({ per_key: 3 })), ['a1!', 'a2', 'b2!', 'b3', 'c1!']);
  }
});
