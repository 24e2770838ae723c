/** Each test makes something happen between two steps of a gateway, by wrapping one of its calls to the stores. */
import { EventEmitter, once } from 'node:events';
import test, { type ExecutionContext } from 'ava';
import type { GatewayContext } from '../../../src/ts/gateway/api/route.js';
import { QueueError } from '../../../src/ts/protocol/queues/errors.js';
import type { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import { like } from '../../support/like.js';
import { until } from '../../support/waiting.js';
import { addGateway, shareGateway } from '../fixture.js';
import { arnOf, bodiesOf, codeOf, FIFO, newQueue, redriveTo, refuses, sqsClient } from './fixture.js';

const api = shareGateway();

/** Starts a gateway whose `client` the test can wrap. `other` uses the shared gateway. */
async function setUp(t: ExecutionContext) {
  let client!: QueueClient;
  const observe = (_app: unknown, context: GatewayContext): void => {
    client = context.client;
  };
  const own = await addGateway(t, api.cluster, { plugins: [observe] });
  return { own, client, sqs: sqsClient(own.url), other: sqsClient(api.url) };
}

/** Like `setUp`, with a dead-letter queue that has these messages. */
async function setUpMove(t: ExecutionContext, ...bodies: string[]) {
  const parts = await setUp(t);
  const dead = await newQueue(parts.other);
  const source = await newQueue(parts.other, { RedrivePolicy: redriveTo(dead.name) });
  for (const body of bodies) await dead.send(body);
  const task = { SourceArn: arnOf(dead.name), DestinationArn: arnOf(source.name) };
  const tasks = async () => (await parts.other.listMessageMoveTasks({ ...task, MaxResults: 10 })).Results ?? [];
  const ended = async () => {
    await until('the task ends', async () => !/ING$/.test((await tasks())[0]?.Status ?? ''));
    return (await tasks())[0];
  };
  return { dead, source, task, tasks, ended, ...parts };
}

/** Replaces the next call of a method. `run` makes the real call. */
function wrapOnce<Target>(
  target: Target,
  method: keyof Target,
  wrapper: (run: () => Promise<unknown>) => Promise<unknown>,
): void {
  const real = target[method];
  target[method] = ((...args: unknown[]) => {
    target[method] = real;
    return wrapper(() => Reflect.apply(real as () => unknown, target, args));
  }) as Target[keyof Target];
}

test.serial(
  'a task that stops between a copy and its ack does not make the next task store the message twice',
  async (t) => {
    const { client, sqs, dead, source, task, ended } = await setUpMove(t, 'a');
    client.leases.ack = async (queue, receipts) => {
      await client.leases.release(queue, receipts);
      throw new QueueError('unavailable', 'the store has no master');
    };
    await sqs.startMessageMoveTask(task);
    like(t, await ended(), { Status: 'FAILED' });
    t.deepEqual(
      [await source.counts(), await dead.counts()],
      [
        [1, 0, 0],
        [1, 0, 0],
      ],
    );
    await sqsClient(api.url).startMessageMoveTask(task);
    like(t, await ended(), { Status: 'COMPLETED' });
    t.deepEqual(
      [await source.counts(), await dead.counts()],
      [
        [1, 0, 0],
        [0, 0, 0],
      ],
    );
  },
);

test.serial('a task leaves the messages that arrive after its start', async (t) => {
  const { client, sqs, dead, source, task, ended } = await setUpMove(t, 'early');
  wrapOnce(client, 'receive', (run) => dead.send('late').then(run));
  await sqs.startMessageMoveTask(task);
  await ended();
  t.deepEqual([bodiesOf(await source.receive()), bodiesOf(await dead.receive())], [['early'], ['late']]);
});

test.serial('a cancellation that arrives after the end of its task leaves the task completed', async (t) => {
  const { client, sqs, other, task, tasks, ended } = await setUpMove(t, 'a');
  let resume = (): void => undefined;
  const resumed = new Promise<void>((resolve) => {
    resume = resolve;
  });
  wrapOnce(client, 'receive', (run) => resumed.then(run));
  const { TaskHandle } = await sqs.startMessageMoveTask(task);
  wrapOnce(client.catalog, 'updateQueue', async (run) => {
    resume();
    await ended();
    return run();
  });
  await sqs.cancelMessageMoveTask({ TaskHandle });
  like(t, await tasks(), [{ Status: 'COMPLETED' }]);
  t.is(await codeOf(other.startMessageMoveTask(task)), 'ok');
});

test.serial('a cancellation that arrives after the start of the next task leaves that task running', async (t) => {
  const { client, sqs, dead, task, tasks, ended } = await setUpMove(t, 'a');
  const resumptions = new EventEmitter();
  const [first, second] = [once(resumptions, 'first'), once(resumptions, 'second')];
  wrapOnce(client, 'receive', (run) => first.then(run));
  const { TaskHandle } = await sqs.startMessageMoveTask(task);
  wrapOnce(client.catalog, 'updateQueue', async (run) => {
    resumptions.emit('first');
    await ended();
    await dead.send('b');
    wrapOnce(client, 'receive', (run) => second.then(run));
    await sqs.startMessageMoveTask(task);
    return run();
  });
  await sqs.cancelMessageMoveTask({ TaskHandle });
  const statuses = (await tasks()).map(({ Status }) => Status);
  resumptions.emit('second');
  t.deepEqual(statuses, ['RUNNING', 'COMPLETED']);
  await ended();
});

test.serial('a change of a queue is not repeated after a failure other than a conflict', async (t) => {
  const { client, sqs, other } = await setUp(t);
  const { QueueUrl } = await newQueue(other);
  wrapOnce(client.catalog, 'updateQueue', () => Promise.reject(new QueueError('unavailable', 'there is no master')));
  await t.throwsAsync(sqs.tagQueue({ QueueUrl, Tags: { ours: '1' } }), { message: /there is no master/ });
});

test.serial('a task that was taken for lost does not overwrite its failure', async (t) => {
  const { own, client, sqs, dead, task, tasks } = await setUpMove(t, 'a');
  const marked = new Promise<void>((resolve) => {
    wrapOnce(client, 'receive', async (run) => {
      const path = `/v1/queues/${dead.name}`;
      const text: string = (await api.call('GET', path)).body.tags['aws:sqs'];
      await api.call('PATCH', path, { tags: { 'aws:sqs': text.replace('RUNNING', 'FAILED') } });
      resolve();
      return run();
    });
  });
  await sqs.startMessageMoveTask(task);
  await marked;
  await until('the message has moved', async () => String(await dead.counts()) === '0,0,0');
  await own.gateway.close();
  like(t, await tasks(), [{ Status: 'FAILED' }]);
});

test.serial('a start whose change of the catalog is repeated does not mistake its own task for another', async (t) => {
  const { client, sqs, task, tasks, ended } = await setUpMove(t, 'a');
  wrapOnce(client.catalog, 'updateQueue', async (run) => {
    await run();
    throw new QueueError('queue_exists', 'the queue has changed meanwhile');
  });
  await sqs.startMessageMoveTask(task);
  await ended();
  like(t, await tasks(), [{ Status: 'COMPLETED' }, undefined]);
});

test.serial('a change of a queue keeps one that another gateway makes between its read and its write', async (t) => {
  const { client, sqs, other } = await setUp(t);
  const { QueueUrl } = await newQueue(other);
  wrapOnce(client.catalog, 'updateQueue', (run) => other.tagQueue({ QueueUrl, Tags: { theirs: '1' } }).then(run));
  await sqs.tagQueue({ QueueUrl, Tags: { ours: '2' } });
  t.deepEqual((await other.listQueueTags({ QueueUrl })).Tags, { theirs: '1', ours: '2' });
});

test.serial('a creation that loses a race succeeds only if the attributes of the winner match', async (t) => {
  const { client, sqs, other } = await setUp(t);
  const create = (QueueName: string, DelaySeconds: string) => {
    const winner = { QueueName, Attributes: { DelaySeconds }, tags: { made: 'first' } };
    wrapOnce(client.catalog, 'createQueue', (run) => other.createQueue(winner).then(run));
    return sqs.createQueue({ QueueName, Attributes: { DelaySeconds: '1' } });
  };
  t.is(await codeOf(create('race-same', '1')), 'ok');
  await refuses(t, 'QueueAlreadyExists', create('race-different', '2'));
});

test.serial('a send to a queue that was created again has the sequence number of the new queue', async (t) => {
  const { client, sqs, other } = await setUp(t);
  const { QueueUrl, name, next } = await newQueue(other, FIFO);
  wrapOnce(client, 'sendChecked', async (run) => {
    await other.deleteQueue({ QueueUrl });
    await other.createQueue({ QueueName: name, Attributes: FIFO });
    return run();
  });
  const { SequenceNumber } = await sqs.sendMessage({ QueueUrl, MessageBody: 'a', MessageGroupId: 'g' });
  t.regex(SequenceNumber ?? '', /^\d{20}$/);
  like(t, await next(), { Body: 'a', Attributes: { SequenceNumber } });
});

test.serial('a known queue stays usable while the catalog does not answer', async (t) => {
  const { client, sqs, other } = await setUp(t);
  const { QueueUrl, name, next } = await newQueue(other);
  await client.catalog.getQueue(name);
  client.catalog.getQueue = () => Promise.reject(new QueueError('unavailable', 'the catalog has no master'));
  await sqs.sendMessage({ QueueUrl, MessageBody: 'a' });
  like(t, await next(), { Body: 'a' });
});
