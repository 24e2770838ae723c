/** The reader of a receiver's reply, with the events of undici or the bytes of a receiver that the test chooses. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import type { Dispatcher } from 'undici';
import { AddressFilter } from '../../../src/ts/gateway/push/address_filter.js';
import { WebhookClient } from '../../../src/ts/gateway/push/webhook_client.js';
import { ReplyReader, type WebhookReply } from '../../../src/ts/gateway/push/webhook_reply.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { like } from '../../support/like.js';

function startReader() {
  const [replies, aborts] = [[] as WebhookReply[], [] as string[]];
  const controller = { abort: ({ message }: Error) => void aborts.push(message) } as Dispatcher.DispatchController;
  const reader = new ReplyReader(60_000, 0, (reply) => replies.push(reply));
  reader.onRequestStart(controller);
  return { reader, controller, replies, aborts };
}

test('a long reply is cut off after 64 KiB, and only its start is kept', async (t) => {
  const { reader, controller, replies, aborts } = startReader();
  reader.onResponseStart(controller, 500, {});
  for (let count = 0; count < 65; count += 1) reader.onResponseData(controller, Buffer.alloc(1024, 'b'));
  t.deepEqual(aborts, [], 'the parser may still complete the reply');
  await setImmediate();
  t.deepEqual(aborts, ['the reply is too long']);
  like(t, replies, [{ status: 500 }]);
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
  like(t, replies, [{ status: 0, summary: 'connection reset' }]);
});

/** Returns a function that pushes a message to a receiver on loopback, which answers with the given bytes. */
async function rawReceiver(t: ExecutionContext): Promise<(answer: string) => Promise<WebhookReply>> {
  let next = '';
  const server = createServer((socket) => {
    socket.on('error', () => undefined).on('data', (data) => data.includes('POST /') && socket.write(next));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  const given = { url, concurrency: 1, timeout_ms: 60_000, credentials: { secret: `whsec_${'A'.repeat(32)}` } };
  const client = new WebhookClient(
    decode('PushAssignment', Buffer.alloc(0)),
    decode('PushSettings', encode('PushSettings', given)),
    new AddressFilter({ allow: [], has_keys: false, cluster_addresses: [], cluster_ports: [] }),
  );
  t.teardown(() => {
    client.close();
    server.close();
  });
  const message = { id: '1', key: '', body: Buffer.alloc(1), attempt: 1, first_received_at_ms: 1 };
  return (answer) => {
    next = answer;
    return new Promise((resolve) => client.post(message, Date.now(), resolve));
  };
}

const END = 'Content-Length: 0\r\n\r\n';

test('the status decides although the headers are too long or malformed', async (t) => {
  const push = await rawReceiver(t);
  const headers = [`X-A: ${'a'.repeat(70_000)}`, 'X-A: b\r\n c', 'Content-Length: 0', 'X-A: b\nX-B: c'];
  for (const header of headers) {
    t.is((await push(`HTTP/1.1 200 OK\r\n${header}\r\n${END}`)).status, 200, header.slice(0, 20));
  }
  t.is((await push(`HTTP/1.1 410\r\nX-A: b\r\n c\r\n${END}`)).status, 410);
});

test('a reply without a final status does not get that of an earlier reply', async (t) => {
  const push = await rawReceiver(t);
  for (const answer of ['nonsense\r\n\r\n', 'HTTP/1.1 103 Hints\r\nX-A: b\r\n c\r\n\r\n']) {
    await push(`HTTP/1.1 200 OK\r\n${END}`);
    t.is((await push(answer)).status, 0, answer);
  }
  await push('HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nX-A: b\r\n\r\n');
  // undici reuses a connection only in the next turn of the event loop.
  await setImmediate();
  t.is((await push('nonsense\r\n\r\n')).status, 0, 'after a trailer');
  t.regex((await push('HTTP/1.1 101 Switching\r\n\r\n')).summary, /another protocol/);
});

test('Retry-After counts behind long headers, and with dates in the form of asctime', async (t) => {
  const push = await rawReceiver(t);
  const dates = 'Date: Tue, 01 Jan 2030 00:00:00 GMT\r\nRetry-After: Tue Jan  1 00:00:09 2030';
  t.is((await push(`HTTP/1.1 429 Busy\r\nX-A: ${'a'.repeat(20_000)}\r\n${dates}\r\n${END}`)).retry_after_ms, 9_000);
});
