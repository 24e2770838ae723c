/** A consumer takes over the queues of a consumer that has stopped polling, when a store tells it to. */
import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig, type TopicFiles } from '../../../../src/ts/config/global_config.js';
import { queueKey } from '../../../../src/ts/consumer/assigned_queue.js';
import { assignQueues } from '../../../../src/ts/consumer/assignment/assignment.js';
import { Takeover } from '../../../../src/ts/consumer/assignment/takeover.js';
import { PhxError } from '../../../../src/ts/errors.js';
import {
  decode,
  encode,
  type Init,
  type TakeOverRequest,
  type TakeOverResponse,
} from '../../../../src/ts/protocol/messages.js';
import { CONSUMER_PORT, type DeploymentOptions, deploy } from '../../../support/deployment.js';
import { like } from '../../../support/like.js';
import { LENIENT_PROPOSE_LIMITS } from '../../../support/topic_settings.js';
import { untilFound } from '../../../support/waiting.js';
import { realStores } from '../real_stores.js';

const OWN = { ip: '127.0.0.1', port: CONSUMER_PORT };
const SECOND_QUEUE = { queue_id: 1, consumer_group_id: 1 };

/** Creates a `Takeover` over three fake replicas: one returns `state.answer`, one is down, and one is a C++ store. */
async function setUp(t: ExecutionContext, options: DeploymentOptions = {}) {
  const { global_config_path } = await deploy(t, options);
  const loaded = loadGlobalConfig(global_config_path).requireTopic('test', { file: 'test', key: 'topic' });
  const answer: Init<TakeOverResponse> = {};
  const state = { files: loaded, now_ms: 1, can_serve: true, changes: 0, answer };
  const requests: TakeOverRequest[] = [];
  const ports: number[] = [];
  const [first, second] = loaded.stores[0]?.addrs ?? [];
  const takeover = new Takeover({
    own: OWN,
    files: (): TopicFiles => state.files,
    canServe: () => state.can_serve,
    onChange: () => {
      state.changes += 1;
    },
    now_ms: () => state.now_ms,
    client: {
      call: async ({ port }, _service, _method, body) => {
        ports.push(port);
        if (port === second?.port) throw new PhxError('RPC_CONNECT', 'connection refused');
        if (port !== first?.port) return { result: -1, body: new Uint8Array() };
        requests.push(decode('TakeOverRequest', body));
        return { result: 0, body: encode('TakeOverResponse', state.answer) };
      },
    },
  });
  return { takeover, state, requests, ports };
}

test('keeps a taken-over queue until the store gives it back to its owner', async (t) => {
  const { takeover, state, requests } = await setUp(t);
  state.answer = { taken_over: [SECOND_QUEUE] };
  await takeover.poll();
  t.deepEqual(takeover.queues, [{ ...SECOND_QUEUE, store_id: 1, taken_over_by: `127.0.0.1:${CONSUMER_PORT}` }]);
  state.answer = {};
  await takeover.poll();
  t.deepEqual(takeover.queues.map(queueKey), ['1/1/1'], 'an empty response, as from a follower, changes nothing');
  state.answer = { given_back: [SECOND_QUEUE] };
  await takeover.poll();
  t.deepEqual(takeover.queues, []);
  t.is(state.changes, 2);
  t.deepEqual(
    requests.map(({ taken_over }) => taken_over.length),
    [0, 1, 1],
  );
  like(t, requests[0], { topic_id: 1000, store_id: 1, consumer_group_ids: [1], consumer: { addr: OWN, scale: 100 } });
});

test('skips a server that does not support TakeOver for a minute', async (t) => {
  const { takeover, state, ports } = await setUp(t);
  await takeover.poll();
  await takeover.poll();
  t.is(ports.length, 5);
  state.now_ms += 60_000;
  await takeover.poll();
  t.is(ports.length, 8);
});

test('offers no consumer groups while it cannot serve', async (t) => {
  const { takeover, state, requests } = await setUp(t);
  state.can_serve = false;
  await takeover.poll();
  t.deepEqual(requests[0]?.consumer_group_ids, []);
});

test('stops polling and drops the taken-over queues when takeover is disabled', async (t) => {
  const { takeover, state, requests } = await setUp(t);
  state.answer = { taken_over: [SECOND_QUEUE] };
  await takeover.poll();
  const off = await setUp(t, { topic: { consumer_takeover_s: 0 } });
  state.files = off.state.files;
  t.deepEqual(takeover.queues, []);
  await takeover.poll();
  t.is(requests.length, 1);
  t.is(state.changes, 2);
});

test('logs that it is idle when its only queue goes back to the owner', async (t) => {
  const { identity, startConsumer } = await realStores(t, {
    consumers: 2,
    topic: { ...LENIENT_PROPOSE_LIMITS, consumer_takeover_s: 1 },
  });
  const files = loadGlobalConfig(identity.global_config_path).requireTopic('test', { file: 'test', key: 'topic' });
  const portWith = (queues: number): number =>
    files.consumers.find((consumer) => assignQueues(files, consumer).length === queues)?.addr.port ?? 0;
  const { consumer, lines } = startConsumer({ port: portWith(0), handlers: {} });
  await lines.match(/^info: serving queues .* cause=takeover queues=1\/1\/0$/);
  startConsumer({ port: portWith(1), handlers: {} });
  await lines.match(/^info: no queue is assigned to this consumer cause=takeover$/);
  t.deepEqual(consumer.queues, []);
});

test('a queue passes from each consumer that stops to the next, long before the takeover time', async (t) => {
  const topic = { ...LENIENT_PROPOSE_LIMITS, consumer_takeover_s: 3_600 };
  const { cluster, enqueue, startConsumer } = await realStores(t, { consumers: 3, topic });
  const served_by: number[] = [];
  const consumers = [0, 1, 2].map((index) => {
    const handler = async (): Promise<'OK'> => {
      served_by.push(index);
      return 'OK';
    };
    return startConsumer({ handlers: { 1: handler }, ...cluster.consumerIdentity(index) }).consumer;
  });
  for (const round of consumers.keys()) {
    await enqueue('item');
    await consumers[await untilFound('the item is handled', () => served_by[round])]?.stop();
  }
  t.deepEqual(served_by.toSorted(), [0, 1, 2]);
});
