/** What limits.test.ts shares with its long cases. */
import { type Message, Replica, TestQueue } from './fixture.js';

/** A queue with `count` copies of a message. It has no second replica, which would be too slow. */
export function largeQueue(
  count: number,
  message: Message = { body: 'm' },
  settings = {},
  replica = new Replica(),
): TestQueue {
  const queue = new TestQueue(settings, undefined, replica);
  queue.replica.twin = null;
  for (let left = count; left > 0; left -= 1_000) queue.send(Array(Math.min(left, 1_000)).fill(message));
  return queue;
}
