import type { MessageAttributeValue, SendMessageCommandInput, SQS } from '@aws-sdk/client-sqs';
import test from 'ava';
import { Consumer } from 'sqs-consumer';
import { connect } from '../../../src/ts/index.js';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { shareGateway } from '../fixture.js';
import { bodiesOf, codeOf, FIFO, newQueue, refuses, sqsClient } from './fixture.js';

const MIB = 1024 * 1024;
const api = shareGateway();
let sqs: SQS;
test.serial.before(() => {
  sqs = sqsClient(api.url);
});

const text = (StringValue: string, DataType = 'String'): MessageAttributeValue => ({ DataType, StringValue });

test('a message keeps its body and attributes, and has the system attributes', async (t) => {
  const { QueueUrl, next, change, remove, counts } = await newQueue(sqs);
  const MessageAttributes = {
    'a.text': text('é'),
    'a.number': text('-1.5e3', 'Number.float'),
    bytes: { DataType: 'Binary', BinaryValue: Uint8Array.of(0, 255) },
  };
  const MessageBody = 'tab\t"quote" \u{1f600}';
  const MessageSystemAttributes = { AWSTraceHeader: text('Root=1') };
  const input = { QueueUrl, MessageBody, MessageAttributes, MessageSystemAttributes, MessageGroupId: 'tenant' };
  const sent = await sqs.sendMessage(input);
  t.regex(sent.MessageId ?? '', /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/);
  const first = await next({ MessageAttributeNames: ['All'] });
  like(t, first, { MessageId: sent.MessageId, Body: MessageBody, MD5OfMessageAttributes: sent.MD5OfMessageAttributes });
  t.deepEqual(first.MessageAttributes, MessageAttributes);
  const { SentTimestamp, ApproximateFirstReceiveTimestamp, ...rest } = first.Attributes ?? {};
  t.regex(`${SentTimestamp} ${ApproximateFirstReceiveTimestamp}`, /^\d{13} \d{13}$/);
  const expected = { SenderId: '000000000000', ApproximateReceiveCount: '1', AWSTraceHeader: 'Root=1' };
  t.deepEqual(rest, { MessageGroupId: 'tenant', ...expected });
  await change(first, 0);
  const names = { MessageSystemAttributeNames: [], AttributeNames: ['ApproximateReceiveCount' as 'All'] };
  const second = await next({ MessageAttributeNames: ['a.*'], ...names });
  t.deepEqual(Object.keys(second.MessageAttributes ?? {}), ['a.text', 'a.number']);
  t.not(second.MD5OfMessageAttributes, first.MD5OfMessageAttributes);
  t.deepEqual(second.Attributes, { ApproximateReceiveCount: '2' });
  t.not(second.ReceiptHandle, first.ReceiptHandle);
  await remove(second);
  t.deepEqual(await counts(), [0, 0, 0]);
});

test('the digest of attributes is that of SQS', async (t) => {
  const { QueueUrl } = await newQueue(sqs);
  const MessageAttributes = { timestamp: text('1493147359900', 'Number') };
  const sent = await sqs.sendMessage({ QueueUrl, MessageBody: 'a', MessageAttributes });
  t.is(sent.MD5OfMessageAttributes, '235c5c510d26fb653d073faed50ae77c');
});

test('refuses invalid messages and receives, and stores nothing', async (t) => {
  const { QueueUrl, counts, receive, send } = await newQueue(sqs, { MaximumMessageSize: '1024' });
  const eleven = Object.fromEntries(Array.from({ length: 11 }, (_, at) => [`a${at}`, text('x')]));
  const invalid: Partial<SendMessageCommandInput>[] = [
    { MessageBody: 'é'.repeat(513) },
    { MessageBody: 'x'.repeat(1_020), MessageAttributes: { a: text('x') } },
    { DelaySeconds: 901 },
    { DelaySeconds: -1 },
    { MessageDeduplicationId: 'a' },
    { MessageGroupId: 'a b' },
    { MessageAttributes: eleven },
    { MessageSystemAttributes: { AWSTraceHeader: text('1', 'Number') } },
    ...['AWS.x', 'amazon.x', '.a', 'a.', 'a..b', 'a b'].map((name) => ({ MessageAttributes: { [name]: text('x') } })),
    ...[text(''), text('\0'), text('x', 'Number'), text('x', 'Text'), text('x', 'Binary')].map((a) => ({
      MessageAttributes: { a },
    })),
  ];
  for (const input of invalid) {
    await refuses(t, 'InvalidParameterValue', sqs.sendMessage({ QueueUrl, MessageBody: 'a', ...input }), input);
  }
  await refuses(t, 'MissingParameter', send(''));
  for (const body of ['\0', '\uffff', '\ud800']) await refuses(t, 'InvalidMessageContents', send(body), body);
  const receives = [
    { MaxNumberOfMessages: 0 },
    { MaxNumberOfMessages: 11 },
    { WaitTimeSeconds: 21 },
    { VisibilityTimeout: -1 },
  ];
  for (const input of receives) await refuses(t, 'InvalidParameterValue', receive(input), input);
  t.deepEqual(await counts(), [0, 0, 0]);
});

test('carries a body of 1 MiB, and no more', async (t) => {
  const { send, next } = await newQueue(sqs);
  const body = '"'.repeat(MIB);
  await send(body);
  t.true((await next()).Body === body);
  await refuses(t, 'InvalidParameterValue', send(`${body}x`));
});

test('the entries of a batch fail one by one, and a malformed batch fails as a whole', async (t) => {
  const { QueueUrl, receive, counts } = await newQueue(sqs);
  const send = (ids: string[], bodyOf = (id: string) => id) =>
    sqs.sendMessageBatch({ QueueUrl, Entries: ids.map((Id) => ({ Id, MessageBody: bodyOf(Id) })) });
  await refuses(t, 'EmptyBatchRequest', send([]));
  await refuses(t, 'TooManyEntriesInBatchRequest', send([...'abcdefghijk']));
  await refuses(t, 'BatchEntryIdsNotDistinct', send(['a', 'a']));
  await refuses(t, 'InvalidBatchEntryId', send(['a.b']));
  await refuses(
    t,
    'BatchRequestTooLong',
    send(['a', 'b'], () => 'x'.repeat(MIB / 2 + 1)),
  );
  const sent = await send(['a', 'bad', 'c'], (id) => (id === 'bad' ? '\0' : id));
  like(t, sent, { Successful: [{ Id: 'a' }, { Id: 'c' }] });
  like(t, sent, { Failed: [{ Id: 'bad', Code: 'InvalidMessageContents', SenderFault: true }] });
  const [a, c] = (await receive()).map(({ Body, ReceiptHandle }) => ({ Id: Body, ReceiptHandle }));
  if (a === undefined || c === undefined) return t.fail('both messages arrive');
  const changes = [
    { ...a, VisibilityTimeout: 0 },
    { ...c, VisibilityTimeout: 43_201 },
  ];
  const changed = await sqs.changeMessageVisibilityBatch({ QueueUrl, Entries: changes });
  like(t, changed, { Successful: [{ Id: 'a' }], Failed: [{ Id: 'c', Code: 'InvalidParameterValue' }] });
  const deleted = await sqs.deleteMessageBatch({ QueueUrl, Entries: [{ Id: 'x', ReceiptHandle: 'x' }, c] });
  like(t, deleted, { Successful: [{ Id: 'c' }], Failed: [{ Id: 'x', Code: 'ReceiptHandleIsInvalid' }] });
  t.deepEqual(await counts(), [1, 0, 0]);
});

test('a delay holds a message back, and a long poll gets it', async (t) => {
  const { QueueUrl, send, receive, next, counts } = await newQueue(sqs, { DelaySeconds: '900' });
  await send('late');
  t.deepEqual(await receive(), []);
  const waiting = next();
  await sqs.sendMessage({ QueueUrl, MessageBody: 'soon', DelaySeconds: 1 });
  t.is((await waiting).Body, 'soon');
  t.deepEqual(await counts(), [0, 1, 1]);
});

test('a receive waits as long as the queue says unless it has its own time', async (t) => {
  const { name, send, receive } = await newQueue(sqs, { ReceiveMessageWaitTimeSeconds: '20' });
  const waiting = receive();
  await until('it waits', async () => (await api.call('GET', `/v1/queues/${name}`)).body.groups[0].workers > 0);
  t.deepEqual(await receive({ WaitTimeSeconds: 0 }), []);
  await send('a');
  t.deepEqual(bodiesOf(await waiting), ['a']);
});

test('on a standard queue, an expired handle deletes its message', async (t) => {
  const { send, next, change, remove, counts, untilVisible } = await newQueue(sqs);
  await send('a');
  const latest = await next();
  await change(latest, 1);
  await untilVisible(1);
  t.is(await codeOf(change(latest, 0)), 'ok');
  await remove(latest);
  await remove(latest);
  t.deepEqual(await counts(), [0, 0, 0]);
  await refuses(t, 'InvalidParameterValue', change(latest, 10));
});

test('on a standard queue, an expired handle hides its message again', async (t) => {
  const { send, next, change, counts, untilVisible } = await newQueue(sqs);
  await send('a');
  const latest = await next();
  await change(latest, 1);
  await untilVisible(1);
  await change(latest, 600);
  t.deepEqual(await counts(), [0, 1, 0]);
});

test('messages that a worker backs off with ChangeMessageVisibility keep coming in batches', async (t) => {
  const { send, receive, change, untilVisible } = await newQueue(sqs);
  for (const body of ['a', 'b', 'c']) await send(body);
  for (let round = 0; round < 3; round += 1) {
    await untilVisible(3);
    const messages = await receive({ MaxNumberOfMessages: 10, VisibilityTimeout: 600 });
    t.is(messages.length, 3);
    await Promise.all(messages.map((message) => change(message, 1)));
  }
});

test('refuses the handle of another queue, and an extension past 12 hours', async (t) => {
  const [queue, other] = await Promise.all([newQueue(sqs), newQueue(sqs)]);
  await queue.send('a');
  const message = await queue.next();
  await refuses(t, 'ReceiptHandleIsInvalid', other.remove(message));
  await refuses(t, 'ReceiptHandleIsInvalid', other.change(message));
  const hours_ago = (Date.now() - 11 * 3_600_000).toString(36);
  const aged = { ReceiptHandle: message.ReceiptHandle?.replace(/-\w+-/, `-${hours_ago}-`) ?? '' };
  await refuses(t, 'InvalidParameterValue', queue.change(aged, 3_601));
  t.is(await codeOf(queue.change(aged, 1_800)), 'ok');
});

test('a message group does not block on a standard queue', async (t) => {
  const { send, next } = await newQueue(sqs);
  await send('a', 'g');
  await send('b', 'g');
  t.deepEqual(bodiesOf([await next(), await next()]), ['a', 'b']);
});

test('a FIFO group gives nothing more while one of its messages is in flight', async (t) => {
  const { send, receive, remove } = await newQueue(sqs, FIFO);
  const numbers: (string | undefined)[] = [];
  for (const body of ['a1', 'a2', 'a3', 'b1']) numbers.push((await send(body, body[0])).SequenceNumber);
  t.deepEqual([...new Set(numbers)].sort(), numbers);
  const [a1, a2] = await receive({ MaxNumberOfMessages: 2 });
  like(t, a2, { Body: 'a2', Attributes: { MessageGroupId: 'a', SequenceNumber: numbers[1] } });
  t.deepEqual(bodiesOf(await receive()), ['b1']);
  await remove(a1);
  t.deepEqual(await receive(), []);
  await remove(a2);
  t.deepEqual(bodiesOf(await receive()), ['a3']);
});

test('the messages of a FIFO group come again in order after a visibility of 0', async (t) => {
  const { QueueUrl, send, receive, change } = await newQueue(sqs, FIFO);
  for (const body of 'abc') await send(body, 'g');
  const Entries = (await receive()).map(({ Body, ReceiptHandle }) => ({
    Id: Body,
    ReceiptHandle,
    VisibilityTimeout: 0,
  }));
  t.is((await sqs.changeMessageVisibilityBatch({ QueueUrl, Entries })).Successful?.length, 3);
  const again = await receive();
  t.deepEqual(
    again.map(({ Body, Attributes }) => `${Body}${Attributes?.ApproximateReceiveCount}`),
    ['a2', 'b2', 'c2'],
  );
  for (const message of again) await change(message, 0);
  t.deepEqual(bodiesOf(await receive()), ['a', 'b', 'c']);
});

test('on a FIFO queue, an expired handle is refused and an extended one is not', async (t) => {
  const { send, next, change, remove, counts, untilVisible } = await newQueue(sqs, FIFO);
  await send('a', 'g');
  const expired = await next({ VisibilityTimeout: 1 });
  await untilVisible(1);
  await refuses(t, 'InvalidParameterValue', remove(expired));
  const live = await next();
  await refuses(t, 'InvalidParameterValue', remove(expired));
  await change(live, 7_200);
  // This handle claims that its first timeout ended long ago.
  const extended = { ReceiptHandle: live.ReceiptHandle?.replace(/-.*/, '-1-1') ?? '' };
  await remove(extended);
  await remove(extended);
  t.deepEqual(await counts(), [0, 0, 0]);
});

test('deduplicates by id and by content, past a delete and until a purge', async (t) => {
  const { QueueUrl, send, next, remove, counts } = await newQueue(sqs, FIFO);
  const first = await send('a', 'g');
  const message = await next();
  const digest = 'ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb';
  t.is(message.Attributes?.MessageDeduplicationId, digest);
  await remove(message);
  like(t, await send('a', 'other'), { MessageId: first.MessageId, SequenceNumber: first.SequenceNumber });
  for (const MessageBody of 'ab') {
    await sqs.sendMessage({ QueueUrl, MessageBody, MessageGroupId: 'g', MessageDeduplicationId: 'id' });
  }
  t.deepEqual(await counts(), [1, 0, 0]);
  await sqs.purgeQueue({ QueueUrl });
  t.not((await send('a', 'g')).MessageId, first.MessageId);
});

test('deduplicates within a message group if the queue says so', async (t) => {
  const { QueueUrl, receive } = await newQueue(sqs, { FifoQueue: 'true', DeduplicationScope: 'messageGroup' });
  const valid = { QueueUrl, MessageBody: 'a', MessageGroupId: 'g', MessageDeduplicationId: 'i'.repeat(128) };
  for (const letter of 'gghh') await sqs.sendMessage({ ...valid, MessageGroupId: letter.repeat(128) });
  const ids = (await receive()).map(({ Attributes }) => Attributes?.MessageDeduplicationId);
  t.deepEqual(ids, [valid.MessageDeduplicationId, valid.MessageDeduplicationId]);
  await refuses(t, 'MissingParameter', sqs.sendMessage({ ...valid, MessageGroupId: undefined }));
  for (const input of [
    { MessageDeduplicationId: undefined },
    { MessageGroupId: 'g'.repeat(129) },
    { DelaySeconds: 1 },
  ]) {
    await refuses(t, 'InvalidParameterValue', sqs.sendMessage({ ...valid, ...input }), input);
  }
});

test('a repeated receive attempt gets the same messages and handles', async (t) => {
  const { send, receive, change } = await newQueue(sqs, FIFO);
  for (const body of 'ab') await send(body, body);
  for (const ReceiveRequestAttemptId of ['first-delivery', 'second-delivery']) {
    const messages = await receive({ ReceiveRequestAttemptId });
    t.is(messages.length, 2);
    t.deepEqual(await receive({ ReceiveRequestAttemptId, WaitTimeSeconds: 20 }), messages);
    t.deepEqual(await receive({ ReceiveRequestAttemptId: 'another' }), []);
    for (const message of messages) await change(message, 0);
  }
});

test('SQS and the HTTP API share their messages', async (t) => {
  const { QueueUrl, name, next } = await newQueue(sqs, FIFO);
  const path = `/v1/queues/${name}`;
  const input = { QueueUrl, MessageBody: '{"a":1}', MessageGroupId: 'g', MessageAttributes: { h: text('v') } };
  const { MessageId } = await sqs.sendMessage(input);
  const { messages } = (await api.call('POST', `${path}/receive`, {})).body;
  like(t, messages, [{ id: MessageId, body: '{"a":1}', key: 'g', headers: { h: 'v' } }]);
  const binary = { body_base64: '/w==', key: 'k', headers: { h: 'v' }, headers_base64: { b: '/g==' } };
  const { results } = (await api.call('POST', `${path}/messages`, { messages: [binary] })).body;
  const message = await next({ MessageAttributeNames: ['.*'] });
  like(t, message, { MessageId: results[0].id, Body: '/w==', Attributes: { MessageGroupId: 'k' } });
  t.deepEqual(message.MessageAttributes, {
    h: text('v'),
    b: { DataType: 'Binary', BinaryValue: Uint8Array.of(254) },
    'PhxQueue.BodyEncoding': text('base64'),
  });
});

test('SQS and the SDK share their messages', async (t) => {
  const { name, send, next } = await newQueue(sqs);
  const client = await connect(api.url);
  t.teardown(() => client.close());
  const queue = client.queue(name);
  await queue.send({ from: 'sdk' });
  t.is((await next()).Body, '{"from":"sdk"}');
  await send('{"from":"sqs"}');
  like(t, await queue.receive(), [{ body: { from: 'sqs' } }]);
});

test('sends to a pub, and receives from its lease group', async (t) => {
  const QueueUrl = `${api.url}/000000000000/pub-1`;
  await refuses(t, 'UnsupportedOperation', sqs.receiveMessage({ QueueUrl }));
  await api.call('PUT', '/v1/queues/pub-1/groups/default', {});
  await sqs.sendMessage({ QueueUrl, MessageBody: 'item' });
  t.deepEqual(bodiesOf((await sqs.receiveMessage({ QueueUrl, WaitTimeSeconds: 20 })).Messages ?? []), ['item']);
});

test('sqs-consumer handles every message, retries a failure and extends a slow job', async (t) => {
  const { QueueUrl, send, counts } = await newQueue(sqs, FIFO);
  for (const body of ['first', 'flaky', 'slow']) await send(body, 'g');
  const handled: string[] = [];
  const client = sqsClient(api.url);
  let [heartbeats, extensions] = [0, 0];
  client.middlewareStack.add((next, { commandName }) => async (request) => {
    const { VisibilityTimeout } = request.input as { VisibilityTimeout?: number };
    if (commandName !== 'ChangeMessageVisibilityCommand' || VisibilityTimeout === 0) return next(request);
    // The consumer's heartbeats continue while it settles a message, and would then fail. Only one gets through.
    if (handled.at(-1) !== 'slow 1' || ++heartbeats > 1) return { output: { $metadata: {} }, response: {} };
    const result = await next(request);
    extensions += 1;
    return result;
  });
  const consumer = Consumer.create({
    queueUrl: QueueUrl,
    sqs: client,
    visibilityTimeout: 3_600,
    heartbeatInterval: 1,
    terminateVisibilityTimeout: true,
    suppressFifoWarning: true,
    messageSystemAttributeNames: ['ApproximateReceiveCount'],
    async handleMessage(message) {
      handled.push(`${message.Body} ${message.Attributes?.ApproximateReceiveCount}`);
      if (handled.at(-1) === 'flaky 1') throw new Error('try again');
      if (message.Body === 'slow') await until('the consumer extends the job', () => extensions > 0);
      return message;
    },
  });
  const errors: string[] = [];
  consumer.on('error', (error) => errors.push(error.message));
  consumer.start();
  t.teardown(() => consumer.stop({ abort: true }));
  await until('the queue is empty', async () => (await counts()).every((count) => count === 0), 100);
  t.deepEqual(handled, ['first 1', 'flaky 1', 'flaky 2', 'slow 1']);
  t.deepEqual(errors, []);
});

test('the message groups of a standard queue take turns, and have no order', async (t) => {
  const { send, receive } = await newQueue(sqs);
  for (const body of ['large 1', 'large 2', 'large 3', 'small']) await send(body, body.split(' ')[0]);
  const messages = await receive({ MaxNumberOfMessages: 3 });
  t.deepEqual(bodiesOf(messages), ['large 1', 'small', 'large 2']);
  t.is(messages[1]?.Attributes?.MessageGroupId, 'small');
});

test('a FIFO queue refuses the expired handle of another queue', async (t) => {
  const [queue, other] = await Promise.all([newQueue(sqs, FIFO), newQueue(sqs, FIFO)]);
  await queue.send('a', 'g');
  const ReceiptHandle = (await queue.next()).ReceiptHandle?.replace(/-.*/, '-1-1') ?? '';
  await refuses(t, 'ReceiptHandleIsInvalid', other.remove({ ReceiptHandle }));
});

test('the visibility of a message that the queue does not have cannot be changed', async (t) => {
  const { send, next, change } = await newQueue(sqs, FIFO);
  await send('a', 'g');
  // A receipt ends with the number of the message and that of its lease.
  const ReceiptHandle = (await next()).ReceiptHandle?.replace(/\w+(\.\w+-)/, 'zzzz$1') ?? '';
  await t.throwsAsync(change({ ReceiptHandle }, 60), { message: 'the message does not exist' });
});
