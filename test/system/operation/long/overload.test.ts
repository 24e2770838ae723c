/** Overload costs only the excess. The write rate of the disks bounds the capacity. */
// This file needs an idle machine, because it compares rates.
import { Agent } from 'node:http';
import { SQS } from '@aws-sdk/client-sqs';
import type { ExecutionContext } from 'ava';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { type Deployment, deployFiles, deployServe, storedItems, testWith } from '../deployment.js';
import { median, range } from '../numbers.js';
import {
  CONFIRMED,
  failure,
  openQueue,
  outcomesOf,
  producerSender,
  pythonSender,
  QUEUE,
  type Send,
  type Sender,
  sendAll,
  Traffic,
  UNKNOWN,
} from '../senders.js';

process.env['AWS_EC2_METADATA_DISABLED'] = 'true';

const DISK_BYTES_PER_S = 800_000;
const BODY_BYTES = 15_000;
const OVERLOAD_FACTOR = 2.5;
/** The first half uses up the allowance for bursts, and the second half is measured. */
const HALF_S = 12;
const [ROUNDS, ROUND_SENDS] = [5, 20];
const KEPT_SHARE_MIN = 0.7;
const UNKNOWN_SHARE_MAX = 0.01;

interface Subject {
  readonly deployment: Deployment;
  readonly sender: Sender;
  /** The outcome with which the excess must fail. */
  readonly refusal: string;
  /** The known outcome of a send that a client has accepted, and then had no time to start. */
  readonly expiry?: string;
  readonly countStored: () => Promise<number | undefined>;
}

/** Returns the rate that callers achieve if they wait for their replies. */
async function measureCapacity(t: ExecutionContext, sender: Sender): Promise<number> {
  const rates_per_s: number[] = [];
  for (const _ of range(ROUNDS)) {
    const from_ms = performance.now();
    await sendAll(t, sender, ROUND_SENDS, '.'.repeat(BODY_BYTES));
    rates_per_s.push((1_000 * ROUND_SENDS) / (performance.now() - from_ms));
  }
  return median(rates_per_s);
}

async function assertOnlyExcessFails(
  t: ExecutionContext,
  { deployment, sender, refusal, expiry = '', countStored }: Subject,
): Promise<void> {
  for (const node of deployment.nodes) node.setDisk({ bytes_per_s: DISK_BYTES_PER_S });
  const capacity_per_s = await measureCapacity(t, sender);
  t.true(capacity_per_s * BODY_BYTES < 1.5 * DISK_BYTES_PER_S, 'the disks bound the capacity');

  const offered_per_s = OVERLOAD_FACTOR * capacity_per_s;
  const traffic = new Traffic(t, sender, offered_per_s, BODY_BYTES);
  await traffic.offers(Math.ceil(HALF_S * offered_per_s));
  const middle_ms = performance.now();
  await traffic.offers(Math.ceil(HALF_S * offered_per_s));
  const sends = await traffic.stop();

  const late = (outcome: string): Send[] =>
    sends.filter((send) => send.ended_ms > middle_ms && send.outcome === outcome);
  const confirmed_per_s = (1_000 * late(CONFIRMED).length) / (performance.now() - middle_ms);
  const refusal_ms = median(late(refusal).map(({ took_ms }) => took_ms));
  const outcomes = outcomesOf(sends);
  const [confirmed, refused] = [outcomes[CONFIRMED] ?? 0, outcomes[refusal] ?? 0];
  const unknown = sends.filter(({ outcome }) => outcome.startsWith(UNKNOWN)).length;
  // A client accepts every send until it has measured the rate, so that it refuses no burst that would fit.
  const early = outcomesOf(sends.filter(({ ended_ms, took_ms }) => ended_ms - took_ms < middle_ms));
  const expired = outcomes[expiry] ?? 0;
  t.log({ capacity_per_s, confirmed_per_s, refusal_ms, outcomes, early });
  t.true(refused > sends.length / 10, 'there is an excess, and it is refused');
  t.true(confirmed_per_s >= KEPT_SHARE_MIN * capacity_per_s, 'the cluster keeps confirming at its capacity');
  t.is(confirmed + refused + unknown + expired, sends.length, 'no send fails for another reason');
  // These disks confirm in bursts, so the measured rate is sometimes too high.
  t.true(expired - (early[expiry] ?? 0) < refused / 20, 'a lasting excess does not wait');
  t.true(unknown <= UNKNOWN_SHARE_MAX * sends.length, 'senders know what has become of their messages');
  const excess_ms = (1_000 * refused) / capacity_per_s;
  t.true(refusal_ms < excess_ms / 8, 'a refusal takes a small part of the time that storing the excess would take');

  const afterwards = await sendAll(t, sender, ROUND_SENDS);
  const extra = Number(await countStored()) - ROUNDS * ROUND_SENDS - confirmed - afterwards.length;
  t.true(extra >= 0, 'every confirmed message is stored');
  t.true(extra <= unknown, 'no refused message is stored');
}

testWith('cc')('plain HTTP keeps the capacity of a cluster, and the excess gets an early 429', async (t) => {
  const deployment = await deployServe(t, { adjustable_disks: true });
  const queue = await openQueue(t, deployment.urls);
  let requests = 0;
  const post: Sender = async (body) => {
    // The nodes take turns, as they do behind a load balancer.
    const { url } = deployment.node(requests++ % deployment.nodes.length);
    const signal = AbortSignal.timeout(TEST_TIMEOUT_MS);
    const reply = await fetch(`${url}/v1/queues/${QUEUE}/send`, { method: 'POST', body, signal });
    const answer: { outcome_unknown?: boolean } = JSON.parse(await reply.text());
    return reply.ok ? CONFIRMED : failure(String(reply.status), answer.outcome_unknown === true);
  };
  const sender: Sender = (body) => post(body).catch(String);
  await assertOnlyExcessFails(t, {
    deployment,
    sender,
    refusal: '429',
    countStored: async () => (await queue.info()).sent,
  });
});

testWith('cc')('an SQS client keeps the capacity of a single node, and the excess is throttled early', async (t) => {
  const deployment = await deployServe(t, { nodes: 1, adjustable_disks: true });
  const queue = await openQueue(t, deployment.urls);
  const sqs = new SQS({
    endpoint: deployment.node(0).url,
    region: 'eu-west-1',
    credentials: { accessKeyId: 'dummy', secretAccessKey: 'dummy' },
    maxAttempts: 1,
    // This client stands for many. With the default of 50 sockets, the excess would never reach the node.
    requestHandler: { httpAgent: new Agent({ keepAlive: true, maxSockets: 4_000 }) },
  });
  t.teardown(() => sqs.destroy());
  const { QueueUrl } = await sqs.getQueueUrl({ QueueName: QUEUE });
  const sender: Sender = (MessageBody) =>
    sqs.sendMessage({ QueueUrl, MessageBody }).then(
      () => CONFIRMED,
      (error: Error) => error.name,
    );
  await assertOnlyExcessFails(t, {
    deployment,
    sender,
    refusal: 'RequestThrottled',
    countStored: async () => (await queue.info()).sent,
  });
});

testWith('cc', 'python')(
  'a Python client with a short timeout keeps the capacity, and only the excess fails',
  async (t) => {
    const deployment = await deployServe(t, { adjustable_disks: true });
    const queue = await openQueue(t, deployment.urls);
    const sender = await pythonSender(t, deployment.urls, 5_000);
    await assertOnlyExcessFails(t, {
      deployment,
      sender,
      refusal: 'overloaded',
      expiry: 'timeout',
      countStored: async () => (await queue.info()).sent,
    });
  },
);

testWith('cc')('a Producer keeps the capacity of a store, and only the excess fails', async (t) => {
  const deployment = await deployFiles(t, { adjustable_disks: true });
  const sender = await producerSender(t, deployment);
  await assertOnlyExcessFails(t, {
    deployment,
    sender,
    refusal: 'PROPOSE_FAST_REJECT',
    expiry: 'RPC_TIMEOUT',
    countStored: () => storedItems(deployment),
  });
});
