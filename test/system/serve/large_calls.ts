/** The largest valid requests of each shape, for the queue `large`. */
import { once } from 'node:events';
import { request as httpRequest, type IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import type { ExecutionContext } from 'ava';
import type { ServeProcess } from '../../../harness/serve_cluster.js';
import type { Received } from '../../serve/fixture.js';

export const MIB = 1024 * 1024;

/** A request that a test repeats. */
export interface Call {
  readonly method?: string;
  readonly path: string;
  readonly body?: Buffer;
  readonly headers?: Readonly<Record<string, string>>;
}

const json = (value: unknown): Buffer => Buffer.from(JSON.stringify(value));
export const batch = (count: number, message: object, queue = 'large'): Call => ({
  path: `/v1/queues/${queue}/messages`,
  body: json({ messages: Array(count).fill(message) }),
});
export const sqs = (action: string, input: object): Call => ({
  path: '/',
  headers: { 'x-amz-target': `AmazonSQS.${action}`, 'content-type': 'application/x-amz-json-1.0' },
  body: json({ QueueUrl: 'http://localhost/000000000000/large', ...input }),
});
export const largestBatch = (queue?: string): Call => batch(8, { body: 'x'.repeat(MIB) }, queue);
/** JSON needs six bytes for each of these characters. */
export const escapedBatch = (): Call => batch(5, { body: '\u0001'.repeat(MIB) });
export const headerBatch = (): Call =>
  batch(19, { body: '', headers: Object.fromEntries(Array.from({ length: 5_000 }, (_, at) => [at.toString(36), ''])) });
export const RECEIVE: Call = { path: '/v1/queues/large/receive', body: json({ max: 1_000, lease_ms: 600_000 }) };
export const LIST: Call = { method: 'GET', path: '/v1/queues/large/messages?limit=1000' };

/** Resolves once the head of the reply has arrived. The body stays unread. */
export async function begin(
  { url }: ServeProcess,
  { method = 'POST', path, body, headers }: Call,
): Promise<IncomingMessage> {
  const outgoing = httpRequest(url + path, { method, headers: { connection: 'keep-alive', ...headers }, agent: false });
  // A refusal can arrive, and the client close the connection, while the body is still being written.
  outgoing.on('socket', (socket) => socket.on('error', () => undefined));
  const [reply] = await once(outgoing.end(body), 'response');
  outgoing.on('error', () => undefined);
  return reply;
}

/** The status of a reply, with the throttling error of SQS as 429. */
export function statusOf({ statusCode = 0, headers }: IncomingMessage): number {
  return headers['x-amzn-query-error'] === 'RequestThrottled;Sender' ? 429 : statusCode;
}

/** Resolves to 200, to 429, or to the text of any other reply. Unless it `hangs_up`, a refused upload continues. */
export async function call(node: ServeProcess, each: Call, { hangs_up = false } = {}): Promise<number | string> {
  const reply = await begin(node, each);
  const { socket } = reply;
  const status = statusOf(reply);
  if (status !== 200 && status !== 429) return `${each.path}: ${status} ${await text(reply)}`;
  await once(reply.resume(), 'end');
  if (hangs_up) socket.destroy();
  return status;
}

/** Sends, receives and acknowledges one message of the queue `other`. The test fails if the node refuses a step. */
export async function useOtherQueue(t: ExecutionContext, { url }: ServeProcess, body = 'm'): Promise<void> {
  const post = async (route: string, fields: object): Promise<{ messages: Received[] }> => {
    const reply = await fetch(`${url}/v1/queues/other/${route}`, { method: 'POST', body: JSON.stringify(fields) });
    t.is(reply.status, 200, `${route}: ${reply.statusText}`);
    return (await reply.json()) as { messages: Received[] };
  };
  await post('messages', { messages: [{ body }] });
  const { messages } = await post('receive', { wait_ms: 60_000 });
  t.is(messages.length, 1);
  await post('ack', { receipts: messages.map(({ receipt }) => receipt) });
}
