/** A FIFO queue through the AWS SDK. */

import { SQS, SQSServiceException } from '@aws-sdk/client-sqs';
import { digestOf, keyIdOf } from '../../../../src/ts/protocol/queues/keys.js';
import { Ledger, type Send } from '../ledger.js';
import { stretched } from '../slowdown.js';
import { type Context, eventually, type Workload } from '../workload.js';

const QUEUE = 'jobs.fifo';
const CONSUMER = `${QUEUE}/default`;

/** Repeated sends store each message once, and each message group keeps its order. */
export async function sqs({
  urls,
  credentials: { apiKey, tls },
  clients,
  deliveries,
  random,
}: Context): Promise<Workload> {
  process.env['AWS_EC2_METADATA_DISABLED'] = 'true';
  const credentials = { accessKeyId: keyIdOf(digestOf(apiKey)), secretAccessKey: apiKey };
  const requestHandler = { httpsAgent: { keepAlive: true, ...tls }, socketTimeout: stretched(5_000) };
  const endpoints = urls.map((endpoint) => new SQS({ endpoint, credentials, requestHandler, region: 'us-east-1' }));
  const Attributes = { FifoQueue: 'true', VisibilityTimeout: String(stretched(3_000) / 1_000) };
  let QueueUrl: string | undefined;
  await repeat(`${QUEUE} is created`, async (endpoint) => {
    ({ QueueUrl } = await endpoint.createQueue({ QueueName: QUEUE, Attributes }));
    return true;
  });
  const queue = random.pick(clients).queue(QUEUE);
  const ledger = new Ledger(deliveries, [CONSUMER]);

  /** Repeats an action on random nodes until it succeeds. */
  function repeat(what: string, action: (endpoint: SQS) => Promise<boolean>): Promise<void> {
    return eventually(what, () =>
      action(random.pick(endpoints)).catch((error) => {
        if (error instanceof SQSServiceException && error.$fault === 'client') throw error;
        return false;
      }),
    );
  }

  async function consume(endpoint: SQS): Promise<boolean> {
    const { Messages = [] } = await endpoint.receiveMessage({ QueueUrl, MaxNumberOfMessages: 3, WaitTimeSeconds: 1 });
    for (const { Body: token = '', MessageId: id = '' } of Messages)
      deliveries.record({ consumer: CONSUMER, token, id });
    const Entries = Messages.map(({ ReceiptHandle }, at) => ({ Id: String(at), ReceiptHandle }));
    if (Entries.length > 0) await endpoint.deleteMessageBatch({ QueueUrl, Entries });
    const { ready, inFlight } = await queue.group().info();
    return ready === 0 && inFlight === 0;
  }

  return {
    rest_ms: 1_500,
    async cycle(id) {
      const sends = ['a', 'b', 'a', 'a'].map((key, at): Send => ({ token: `${id}/${at}`, key, outcome: 'stored' }));
      for (const { token, key } of sends) {
        const message = { QueueUrl, MessageBody: token, MessageGroupId: key, MessageDeduplicationId: token };
        await repeat(`${token} is stored`, (endpoint) => endpoint.sendMessage(message).then(() => true));
      }
      await repeat(`${QUEUE} is empty`, consume);
      await ledger.expect(sends);
    },
    check: async () => ledger.check((await queue.info()).sent),
  };
}
