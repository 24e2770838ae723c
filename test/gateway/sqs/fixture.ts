/** The AWS SDK, pointed at a gateway on loopback. */
import {
  type Message,
  type QueueAttributeName,
  type ReceiveMessageCommandInput,
  SQS,
  type SQSClientConfig,
  SQSServiceException,
} from '@aws-sdk/client-sqs';
import type { ExecutionContext } from 'ava';
import { until } from '../../support/waiting.js';

/** Keeps every AWS client away from the instance metadata service and from the user's own settings. */
export const AWS_ENV = {
  AWS_EC2_METADATA_DISABLED: 'true',
  AWS_CONFIG_FILE: '/dev/null',
  AWS_SHARED_CREDENTIALS_FILE: '/dev/null',
  AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED: 'true',
};
Object.assign(process.env, AWS_ENV);

/** Some attributes of a queue. */
export type Attributes = Partial<Record<QueueAttributeName, string>>;

/** Makes a queue a FIFO queue that needs no deduplication ids. */
export const FIFO: Attributes = { FifoQueue: 'true', ContentBasedDeduplication: 'true' };

/** Returns a client with dummy keys that does not retry. */
export function sqsClient(endpoint: string, config: SQSClientConfig = {}): SQS {
  const credentials = { accessKeyId: 'dummy', secretAccessKey: 'dummy' };
  return new SQS({ endpoint, region: 'eu-west-1', credentials, maxAttempts: 1, ...config });
}

/** Returns the ARN of the queue with this URL or name. */
export function arnOf(url: string): string {
  return `arn:aws:sqs:eu-west-1:000000000000:${nameOf(url)}`;
}

/** Returns the name of the queue with this URL. */
export function nameOf(url: string): string {
  return url.split('/').at(-1) ?? '';
}

/** Returns a `RedrivePolicy`. */
export function redriveTo(url: string, maxReceiveCount = 1): string {
  return JSON.stringify({ deadLetterTargetArn: arnOf(url), maxReceiveCount });
}

let queues = 0;

/** Creates a queue whose deliveries do not expire unless the attributes say so, and returns ways to use it. */
export async function newQueue(sqs: SQS, attributes: Attributes = {}) {
  queues += 1;
  const QueueName = `queue-${queues}${attributes.FifoQueue === 'true' ? '.fifo' : ''}`;
  const Attributes = { VisibilityTimeout: '3600', ...attributes };
  const { QueueUrl = '' } = await sqs.createQueue({ QueueName, Attributes });

  async function receive(input: Partial<ReceiveMessageCommandInput> = {}): Promise<Message[]> {
    const all = { MaxNumberOfMessages: 10, MessageSystemAttributeNames: ['All' as const] };
    return (await sqs.receiveMessage({ QueueUrl, ...all, ...input })).Messages ?? [];
  }

  /** Waits for one message. */
  async function next(input: Partial<ReceiveMessageCommandInput> = {}): Promise<Message> {
    const messages: Message[] = [];
    const wait = { MaxNumberOfMessages: 1, WaitTimeSeconds: 20, ...input };
    await until('a message arrives', async () => messages.push(...(await receive(wait))) > 0);
    return messages[0] ?? {};
  }

  /** Resolves to the numbers of visible, invisible and delayed messages. */
  async function counts(): Promise<number[]> {
    const { Attributes: all = {} } = await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ['All'] });
    return (['', 'NotVisible', 'Delayed'] as const).map((end) => Number(all[`ApproximateNumberOfMessages${end}`]));
  }

  return {
    QueueUrl,
    name: QueueName,
    receive,
    next,
    counts,
    send: (MessageBody: string, MessageGroupId?: string) => sqs.sendMessage({ QueueUrl, MessageBody, MessageGroupId }),
    remove: ({ ReceiptHandle }: Message = {}) => sqs.deleteMessage({ QueueUrl, ReceiptHandle }),
    change: ({ ReceiptHandle }: Message = {}, VisibilityTimeout = 0) =>
      sqs.changeMessageVisibility({ QueueUrl, ReceiptHandle, VisibilityTimeout }),
    untilVisible: (count: number) => until(`${count} are visible`, async () => (await counts())[0] === count),
  };
}

/** A queue and ways to use it. */
export type TestQueue = Awaited<ReturnType<typeof newQueue>>;

/** Resolves to "ok", or to the code of the call's error without the prefix of the older codes. */
export function codeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'ok',
    (error: unknown) => {
      if (!(error instanceof SQSServiceException)) throw error;
      return String(Reflect.get(error, 'Code')).replace('AWS.SimpleQueueService.', '');
    },
  );
}

/** Asserts that a call fails with this code. */
export async function refuses(t: ExecutionContext, code: string, call: Promise<unknown>, label?: unknown) {
  t.is(await codeOf(call), code, JSON.stringify(label ?? code).slice(0, 200));
}

/** Returns the bodies of messages. */
export function bodiesOf(messages: readonly Message[]): (string | undefined)[] {
  return messages.map(({ Body }) => Body);
}
