/** One round of plain HTTP requests. Each caller sends, receives and acknowledges one message at a time. */
import { Pool } from 'undici';
import { printRound } from './round.js';

const [api, url = '', ...numbers] = process.argv.slice(2);
const [concurrency = 0, size = 0, warm_up_s = 0, seconds = 0] = numbers.map(Number);
const pool = new Pool(url.split(',')[0] ?? '', { connections: concurrency });
const name = `cycle-${process.pid}`;
const body = 'x'.repeat(size);

async function request<T>(method: string, path: string, input: object, headers = {}): Promise<T> {
  const reply = await pool.request({ method, path, headers, body: JSON.stringify(input) });
  const text = await reply.body.text();
  if (reply.statusCode >= 300) throw new Error(`${path} failed: ${text}`);
  return JSON.parse(text || '{}');
}

function sqs<T>(action: string, input: object): Promise<T> {
  return request('POST', '/', input, {
    'content-type': 'application/x-amz-json-1.0',
    'x-amz-target': `AmazonSQS.${action}`,
  });
}

const path = `/v1/queues/${name}`;
const { QueueUrl } = await sqs<{ QueueUrl: string }>('CreateQueue', { QueueName: name });

async function httpCycle(): Promise<void> {
  await request('POST', `${path}/messages`, { messages: [{ body }] });
  const { messages } = await request<{ messages: { receipt: string }[] }>('POST', `${path}/receive`, { wait_ms: 5000 });
  await request('POST', `${path}/ack`, { receipts: messages.map(({ receipt }) => receipt) });
}

async function sqsCycle(): Promise<void> {
  await sqs('SendMessage', { QueueUrl, MessageBody: body });
  const reply = await sqs<{ Messages: { ReceiptHandle: string }[] }>('ReceiveMessage', {
    QueueUrl,
    WaitTimeSeconds: 5,
  });
  await sqs('DeleteMessage', { QueueUrl, ReceiptHandle: reply.Messages[0]?.ReceiptHandle });
}

await printRound({ concurrency, warm_up_s, seconds }, api === 'sqs' ? sqsCycle : httpCycle);
await sqs('DeleteQueue', { QueueUrl });
await pool.close();
