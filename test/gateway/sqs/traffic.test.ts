import { once } from 'node:events';
import test from 'ava';
import { Registry } from 'prom-client';
import type { GatewayContext } from '../../../src/ts/gateway/api/route.js';
import { requestMetrics } from '../../../src/ts/gateway/process/request_metrics.js';
import { like } from '../../support/like.js';
import { RawConnection } from '../../support/raw_connection.js';
import { until } from '../../support/waiting.js';
import { addGateway, shareGateway } from '../fixture.js';
import { codeOf, FIFO, newQueue, sqsClient } from './fixture.js';

const MIB = 1024 * 1024;
const api = shareGateway();

/** Starts another gateway, whose context the test can observe. */
async function addObservedGateway(t: Parameters<typeof addGateway>[0], in_flight_bytes_max = 256 * MIB) {
  let context!: GatewayContext;
  const observe = (_app: unknown, each: GatewayContext): void => {
    context = each;
  };
  const { gateway } = await addGateway(t, api.cluster, { plugins: [observe], limits: { in_flight_bytes_max } });
  return { gateway, context, sqs: sqsClient(gateway.url) };
}

function requestText(operation: string, body: string, headers = 'Host: localhost', length = body.length): string {
  return `POST / HTTP/1.1\r\n${headers}\r\nX-Amz-Target: AmazonSQS.${operation}\r\nContent-Length: ${length}\r\n\r\n${body}`;
}

test('without keys, refuses a foreign Host or Origin', async (t) => {
  const cases = [
    ['Host: localhost', 200],
    ['Host: rebound.example', 403],
    ['Host: localhost\r\nOrigin: http://page.example', 403],
  ] as const;
  for (const [headers, status] of cases) {
    const connection = await RawConnection.open(api.gateway.port);
    connection.send(requestText('ListQueues', '{}', headers));
    t.regex((await connection.reply()).status_line, new RegExp(` ${status} `), headers);
    connection.socket.destroy();
  }
});

test('a client that hangs up during a long poll takes no message', async (t) => {
  const { gateway, context } = await addObservedGateway(t);
  const { QueueUrl, name, send, next } = await newQueue(sqsClient(api.url));
  const connection = await RawConnection.open(gateway.port);
  connection.send(requestText('ReceiveMessage', JSON.stringify({ QueueUrl, WaitTimeSeconds: 20 })));
  await until('it waits', async () => (await api.call('GET', `/v1/queues/${name}`)).body.groups[0].workers > 0);
  connection.socket.destroy();
  await send('a');
  await until('the request has ended', () => context.traffic.bytes === 0);
  t.is((await next()).Attributes?.ApproximateReceiveCount, '1');
});

test('a client that hangs up before its reply is written costs no attempt', async (t) => {
  const { gateway, context } = await addObservedGateway(t);
  const { QueueUrl, send, next } = await newQueue(sqsClient(api.url));
  await send('a');
  const connection = await RawConnection.open(gateway.port);
  const lease = context.client.lease.bind(context.client);
  const leased = new Promise<number>((resolve) => {
    context.client.lease = async (name, options) => {
      const leases = await lease(name, options);
      connection.socket.destroy();
      if (options.signal !== undefined) await once(options.signal, 'abort');
      resolve(leases?.reply.messages.length ?? 0);
      return leases;
    };
  });
  connection.send(requestText('ReceiveMessage', JSON.stringify({ QueueUrl })));
  t.is(await leased, 1);
  t.is((await next()).Attributes?.ApproximateReceiveCount, '1');
});

test('a late release for a client that hung up leaves the messages that a repeated attempt has returned', async (t) => {
  const { gateway, context } = await addObservedGateway(t);
  const { QueueUrl, send, next, counts } = await newQueue(sqsClient(api.url), FIFO);
  await send('a', 'group');
  const connection = await RawConnection.open(gateway.port);
  const lease = context.client.lease.bind(context.client);
  const attempt = { ReceiveRequestAttemptId: 'attempt' };
  const repeated = new Promise((resolve) => {
    context.client.lease = async (name, options) => {
      const leases = await lease(name, options);
      connection.socket.destroy();
      if (options.signal !== undefined) await once(options.signal, 'abort');
      resolve((await next(attempt)).Body);
      return leases;
    };
  });
  connection.send(requestText('ReceiveMessage', JSON.stringify({ QueueUrl, ...attempt })));
  t.is(await repeated, 'a');
  await until('the request has ended', () => context.traffic.bytes === 0);
  t.deepEqual(await counts(), [0, 1, 0]);
});

test('throttles while too many bytes are in flight, and recovers', async (t) => {
  const { gateway, context, sqs } = await addObservedGateway(t, MIB);
  const { send, counts } = await newQueue(sqs);
  const connection = await RawConnection.open(gateway.port);
  connection.send(requestText('SendMessage', ' '.repeat(MIB * 0.75), undefined, MIB));
  await until('the bytes are in flight', () => context.traffic.bytes > MIB * 0.75);
  t.is(await codeOf(send('x'.repeat(MIB / 2))), 'RequestThrottled');
  connection.socket.destroy();
  await until('the request has ended', () => context.traffic.bytes === 0);
  await send('x'.repeat(MIB / 2));
  t.deepEqual(await counts(), [1, 0, 0]);
});

test('a gateway that closes ends a long poll with an empty reply', async (t) => {
  const { gateway, sqs } = await addObservedGateway(t);
  const { name, receive } = await newQueue(sqs);
  const polled = receive({ WaitTimeSeconds: 20 });
  await until('it waits', async () => (await api.call('GET', `/v1/queues/${name}`)).body.groups[0].workers > 0);
  await gateway.close();
  t.deepEqual(await polled, []);
});

test('a full queue fails a whole batch with an error that the SDK retries', async (t) => {
  const QueueUrl = `${api.url}/000000000000/${await api.newQueue({ max_bytes: 1_000 })}`;
  const sqs = sqsClient(api.url, { maxAttempts: 2 });
  const Entries = [{ Id: 'a', MessageBody: 'x'.repeat(600) }];
  await sqs.sendMessageBatch({ QueueUrl, Entries });
  like(t, await t.throwsAsync(sqs.sendMessageBatch({ QueueUrl, Entries })), {
    name: 'RequestThrottled',
    $metadata: { attempts: 2 },
  });
});

test('counts its requests under the route "sqs"', async (t) => {
  const registry = new Registry();
  const { url } = await addGateway(t, api.cluster, { plugins: [requestMetrics(registry)] });
  await sqsClient(url).listQueues({});
  await until('the request is counted', async () => (await registry.metrics()).includes('requests_total{'));
  t.regex(await registry.metrics(), /^phxqueue_api_requests_total\{route="sqs",status="200"\} 1$/m);
});
