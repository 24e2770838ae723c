import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig, type TopicFiles } from '../../../src/ts/config/global_config.js';
import { queueKey } from '../../../src/ts/consumer/assigned_queue.js';
import { Takeover } from '../../../src/ts/consumer/assignment/takeover.js';
import { PhxError } from '../../../src/ts/errors.js';
import {
  decode,
  encode,
  type Init,
  type TakeOverRequest,
  type TakeOverResponse,
} from '../../../src/ts/protocol/messages.js';
import { CONSUMER_PORT, type DeploymentOptions, deploy } from '../../support/deployment.js';

const OWN = { ip: '127.0.0.1', port: CONSUMER_PORT };
const SECOND = { queue_id: 1, consumer_group_id: 1 };

/** Asks a store of three replicas, the first of which answers what the test says; the second fails, the third is of the original. */
async function setUp(t: ExecutionContext, options: DeploymentOptions = {}) {
  const { global_config_path } = await deploy(t, options);
  const loaded = loadGlobalConfig(global_config_path).requireTopic('test', { file: 'test', key: 'topic' });
  const answer: Init<TakeOverResponse> = {};
  const state = { files: loaded, now_ms: 1, fit: true, changes: 0, answer };
  const asked: TakeOverRequest[] = [];
  const ports: number[] = [];
  const [first, second] = loaded.stores[0]?.addrs ?? [];
  const takeover = new Takeover({
    own: OWN,
    files: (): TopicFiles => state.files,
    isFit: () => state.fit,
    onChange: () => {
      state.changes += 1;
    },
    now_ms: () => state.now_ms,
    client: {
      call: async ({ port }, _service, _method, body) => {
        ports.push(port);
        if (port === second?.port) throw new PhxError('RPC_CONNECT', 'nobody is there');
        if (port !== first?.port) return { result: -1, body: new Uint8Array() };
        asked.push(decode('TakeOverRequest', body));
        return { result: 0, body: encode('TakeOverResponse', state.answer) };
      },
    },
  });
  return { takeover, state, asked, ports };
}

test('a consumer serves what it is told to, until it is told that the queue goes back', async (t) => {
  const { takeover, state, asked } = await setUp(t);
  state.answer = { taken_over: [SECOND] };
  await takeover.ask();
  t.deepEqual(takeover.queues, [{ ...SECOND, store_id: 1, taken_over_by: `127.0.0.1:${CONSUMER_PORT}` }]);
  state.answer = {};
  await takeover.ask();
  t.deepEqual(takeover.queues.map(queueKey), ['1/1/1'], 'who says nothing does not lead');
  state.answer = { given_back: [SECOND] };
  await takeover.ask();
  t.deepEqual(takeover.queues, []);
  t.is(state.changes, 2);
  t.deepEqual(
    asked.map(({ taken_over }) => taken_over.length),
    [0, 1, 1],
  );
  t.like(asked[0], { topic_id: 1000, store_id: 1, consumer_group_ids: [1], consumer: { addr: OWN, scale: 100 } });
});

test('a server that does not know the question is left alone for a minute', async (t) => {
  const { takeover, state, ports } = await setUp(t);
  await takeover.ask();
  await takeover.ask();
  t.is(ports.length, 5);
  state.now_ms += 60_000;
  await takeover.ask();
  t.is(ports.length, 8);
});

test('a consumer whose workers are not there offers itself for no group', async (t) => {
  const { takeover, state, asked } = await setUp(t);
  state.fit = false;
  await takeover.ask();
  t.deepEqual(asked[0]?.consumer_group_ids, []);
});

test('nobody asks where that is switched off; what was taken over is given up then', async (t) => {
  const { takeover, state, asked } = await setUp(t);
  state.answer = { taken_over: [SECOND] };
  await takeover.ask();
  const off = await setUp(t, { topic: { consumer_takeover_s: 0 } });
  state.files = off.state.files;
  t.deepEqual(takeover.queues, []);
  await takeover.ask();
  t.is(asked.length, 1);
  t.is(state.changes, 2);
});
