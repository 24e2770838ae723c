/** Fills a queue that has `strict_order` with blocked keys, for a benchmark and a test. */
import { assert } from '../src/ts/errors.js';
import type { Transport } from '../src/ts/sdk/transport/transport.js';

const BATCH = 1_000;

/** Gives each of `keys` keys a dead letter and `waiting` later messages. A body is the number of a message in its key. */
export async function blockKeys(api: Transport, queue: string, keys: number, waiting: number): Promise<void> {
  const post = <Reply>(action: string, body: object): Promise<Reply> =>
    api.request<Reply>('POST', `/v1/queues/${queue}/${action}`, { body });
  for (let number = 0; number <= waiting; number += 1) {
    for (let first = 0; first < keys; first += BATCH) {
      const length = Math.min(BATCH, keys - first);
      const messages = Array.from({ length }, (_, at) => ({ key: `blocked-${first + at}`, body: String(number) }));
      await post('messages', { messages });
    }
  }
  for (let left = keys; left > 0; ) {
    const { messages } = await post<{ messages: { receipt: string }[] }>('receive', { max: BATCH, wait_ms: 20_000 });
    assert(messages.length > 0, 'the first message of each key is delivered');
    await post('nack', { receipts: messages.map(({ receipt }) => receipt), dead: true, reason: 'the bank is down' });
    left -= messages.length;
  }
}
