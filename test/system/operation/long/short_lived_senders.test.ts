/** Short-lived senders do not harm a new one. Scripts and serverless functions each send once, and never return. */
// This file needs an idle machine, because it uses the default timeouts.
import { randomBytes } from 'node:crypto';
import { Agent, type IncomingMessage, request } from 'node:http';
import { text } from 'node:stream/consumers';
import test from 'ava';
import { Producer } from '../../../../src/ts/index.js';
import { FaultProxy } from '../../../support/proxy.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { deployFiles, deployServe, storedItems, testWith } from '../deployment.js';
import { range } from '../numbers.js';
import { CONFIRMED, nodeSender, openQueue, producerSender, pythonSender, QUEUE, sendAll } from '../senders.js';

/** A Paxos group remembers 16,384 senders, counted once for each partition or queue. */
const SENDERS = 17_000;
const LANES = 100;
const PRODUCERS_MAX = 1_000;
/** Only the first send of a new client is this large, which lets the proxy recognize it on either transport. */
const LARGE_BYTES = 4_000;

testWith('python')(
  "after 17,000 one-off senders, a new client's first send survives a broken connection",
  async (t) => {
    const deployment = await deployServe(t, { nodes: 1 });
    const { url } = deployment.node(0);
    const queue = await openQueue(t, [url]);
    const agent = new Agent({ keepAlive: true, timeout: TEST_TIMEOUT_MS });
    t.teardown(() => agent.destroy());
    const sendOnce = async (id: string, repeated = false): Promise<string> => {
      const body = JSON.stringify({ messages: [{ body: '"once"' }], producer: { id, first_sequence: 1, repeated } });
      const options = { method: 'POST', agent, headers: { 'content-type': 'application/json' } };
      const reply = await new Promise<IncomingMessage>((done, fail) => {
        const call = request(`${url}/v1/queues/${QUEUE}/messages`, options, done);
        call.on('error', fail).on('timeout', () => call.destroy());
        call.end(body);
      });
      return text(reply);
    };
    for (const round of range(SENDERS / LANES))
      await Promise.all(range(LANES).map((lane) => sendOnce(`sender-${round}-${lane}`)));
    t.is((await queue.info()).sent, SENDERS);
    t.regex(await sendOnce('sender-0-0', true), /sequence_settled/, 'the cluster has had to forget senders');

    let cuts_left = 0;
    const proxy = await FaultProxy.start(url, ({ client }, direction, bytes) => {
      if (cuts_left === 0 || direction === 'replies' || bytes.length < LARGE_BYTES) return bytes;
      cuts_left -= 1;
      client.destroy();
      return undefined;
    });
    t.teardown(() => proxy.close());
    const senders = {
      'Node.js': nodeSender(await openQueue(t, [proxy.url])),
      Python: await pythonSender(t, [proxy.url]),
    };
    let sent = SENDERS;
    for (const [name, sender] of Object.entries(senders)) {
      cuts_left = 1;
      t.is(await sender(randomBytes(LARGE_BYTES).toString('hex')), CONFIRMED, `the first send of the ${name} client`);
      t.is(cuts_left, 0, 'the connection has broken during that send');
      sent += 1 + (await sendAll(t, sender, 20)).length;
    }
    t.is((await queue.info()).sent, sent, 'each message is stored once');
  },
);

test.serial(
  "after hundreds of batch scripts, a new Producer stores each item once through the master's crash",
  async (t) => {
    const deployment = await deployFiles(t, { queues: 64 });
    const items = range(100).map((number) => ({ pub_id: 1, handle_id: 1, key: `customer-${number}`, buffer: 'once' }));
    let [producers, pairs] = [0, 0];
    for (; pairs < SENDERS && producers < PRODUCERS_MAX; producers += 1) {
      const producer = await Producer.open({ global_config_path: deployment.global_config_path });
      const results = await producer.enqueueAll(items).finally(() => producer.close());
      t.is(results.find(({ error }) => error !== undefined)?.error, undefined);
      pairs += new Set(results.map(({ placement }) => placement?.queue_id)).size;
    }
    t.true(pairs >= SENDERS, 'there were more pairs of producer and queue than the store remembers');

    const sender = await producerSender(t, deployment);
    // The first reply tells a producer that the store deduplicates.
    await sendAll(t, sender, 1);
    const master = await deployment.master();
    // The master hangs before it dies, so that the crash is certain to meet unanswered requests.
    master.freeze();
    const crash = async (): Promise<void> => {
      t.false(await master.isReady());
      await master.kill();
    };
    const [sends] = await Promise.all([sendAll(t, sender, 100), crash()]);
    t.is(await storedItems(deployment), producers * items.length + 1 + sends.length);
  },
);
