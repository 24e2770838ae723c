/** Repeats administrative actions with the headers that the AWS SDKs put on a retry. */
import { randomUUID } from 'node:crypto';
import test from 'ava';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { shareGateway } from '../fixture.js';
import { arnOf, newQueue, redriveTo, sqsClient } from './fixture.js';

const api = shareGateway();

/** Returns a client whose requests are all attempts of one call, in the given order. */
function attemptsOfOneCall(...attempts: number[]) {
  const [sqs, id] = [sqsClient(api.url), randomUUID()];
  sqs.middlewareStack.add(
    (next) => (args) => {
      const { headers } = args.request as { headers: Record<string, string> };
      Object.assign(headers, { 'amz-sdk-invocation-id': id, 'amz-sdk-request': `attempt=${attempts.shift()}; max=3` });
      return next(args);
    },
    { step: 'deserialize' },
  );
  return sqs;
}

test('a late first attempt of PurgeQueue spares later messages', async (t) => {
  const [sqs, repeating] = [sqsClient(api.url), attemptsOfOneCall(2, 1)];
  const { QueueUrl, receive } = await newQueue(sqs);
  await repeating.purgeQueue({ QueueUrl });
  await sqs.sendMessage({ QueueUrl, MessageBody: 'later' });
  await repeating.purgeQueue({ QueueUrl });
  like(t, await receive(), [{ Body: 'later' }]);
});

test('a late first attempt of SetQueueAttributes does not reverse a later call', async (t) => {
  const [sqs, repeating] = [sqsClient(api.url), attemptsOfOneCall(2, 1)];
  const { QueueUrl } = await newQueue(sqs);
  await repeating.setQueueAttributes({ QueueUrl, Attributes: { DelaySeconds: '5' } });
  await sqs.setQueueAttributes({ QueueUrl, Attributes: { DelaySeconds: '6' } });
  await repeating.setQueueAttributes({ QueueUrl, Attributes: { DelaySeconds: '5' } });
  const { Attributes } = await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ['DelaySeconds'] });
  t.deepEqual(Attributes, { DelaySeconds: '6' });
});

test('a late first attempt of CreateQueue does not bring back a deleted queue', async (t) => {
  const [sqs, repeating, QueueName] = [sqsClient(api.url), attemptsOfOneCall(2, 1), 'deleted'];
  await sqs.createQueue({ QueueName });
  const { QueueUrl } = await repeating.createQueue({ QueueName });
  await sqs.deleteQueue({ QueueUrl });
  await t.throwsAsync(repeating.createQueue({ QueueName }));
  await t.throwsAsync(sqs.getQueueUrl({ QueueName }), { name: 'QueueDoesNotExist' });
});

test('the start and the cancellation of a move task get their first answers after the task has ended', async (t) => {
  const [sqs, starting, cancelling] = [sqsClient(api.url), attemptsOfOneCall(1, 2), attemptsOfOneCall(1, 2)];
  const dead = await newQueue(sqs);
  const source = await newQueue(sqs, { RedrivePolicy: redriveTo(dead.QueueUrl) });
  await api.call('POST', `/v1/queues/${dead.name}/messages`, { messages: Array(200).fill({ body: 'a' }) });
  const SourceArn = arnOf(dead.QueueUrl);
  const task = { SourceArn, DestinationArn: arnOf(source.name), MaxNumberOfMessagesPerSecond: 1 };
  const { TaskHandle } = await starting.startMessageMoveTask(task);
  const { ApproximateNumberOfMessagesMoved } = await cancelling.cancelMessageMoveTask({ TaskHandle });
  const hasEnded = async () => (await sqs.listMessageMoveTasks({ SourceArn })).Results?.[0]?.Status === 'CANCELLED';
  await until('the task has ended', hasEnded, 100);
  const later = await sqs.startMessageMoveTask(task);
  like(t, await starting.startMessageMoveTask(task), { TaskHandle });
  like(t, await cancelling.cancelMessageMoveTask({ TaskHandle }), { ApproximateNumberOfMessagesMoved });
  await sqs.cancelMessageMoveTask({ TaskHandle: later.TaskHandle });
});
