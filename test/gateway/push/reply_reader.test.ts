/** The reader of a receiver's reply, with the events of undici in an order that the test chooses. */
import test from 'ava';
import type { Dispatcher } from 'undici';
import { ReplyReader, type WebhookReply } from '../../../src/ts/gateway/push/webhook_reply.js';

function startReader() {
  const [replies, aborts] = [[] as WebhookReply[], [] as string[]];
  const controller = { abort: ({ message }: Error) => void aborts.push(message) } as Dispatcher.DispatchController;
  const reader = new ReplyReader(60_000, 0, (reply) => replies.push(reply));
  reader.onRequestStart(controller);
  return { reader, controller, replies, aborts };
}

test('a long reply is cut off after 64 KiB, and only its start is kept', (t) => {
  const { reader, controller, replies, aborts } = startReader();
  reader.onResponseStart(controller, 500, {});
  for (let count = 0; count < 65; count += 1) reader.onResponseData(controller, Buffer.alloc(1024, 'b'));
  t.deepEqual(aborts, ['the reply is too long']);
  t.like(replies, [{ status: 500 }]);
  t.true((replies[0]?.body.length ?? 0) < 64 * 1024);
});

test('a request ends once, whatever follows its cancellation', (t) => {
  const { reader, controller, replies, aborts } = startReader();
  reader.cancel('first');
  reader.cancel('second');
  reader.onResponseStart(controller, 204, {});
  reader.onResponseEnd();
  t.deepEqual([replies.map(({ summary }) => summary), aborts], [['first'], ['first']]);
});

test('an interim status is no outcome', (t) => {
  const { reader, controller, replies } = startReader();
  reader.onResponseStart(controller, 103, {});
  reader.onResponseError(controller, new Error('connection reset'));
  t.like(replies, [{ status: 0, summary: 'connection reset' }]);
});
