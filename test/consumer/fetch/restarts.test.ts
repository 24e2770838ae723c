/** Pull loops that stop behind unfinished items. The tests decide when each Get arrives and each handler finishes. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import type { TopicConfig } from '../../../src/ts/config/topic.js';
import { PullLoop } from '../../../src/ts/consumer/fetch/pull_loop.js';
import { QueueSession } from '../../../src/ts/consumer/fetch/session.js';
import { PhxError } from '../../../src/ts/errors.js';
import { decode, type GetRequest, type Init } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { Replayer } from '../../../src/ts/store/numbered/replay/replayer.js';
import { getReply } from '../../../src/ts/store/numbered/reply.js';
import type { GetOutcome } from '../../../src/ts/store_client/store_client.js';
import { gate } from '../../sdk/client/fixture.js';
import { GetFixture } from '../../store/numbered/get/get_fixture.js';
import { STORE_ID, TOPIC_ID, testItem, testView } from '../../store/requests.js';
import { deploy, fastPollingQueue } from '../../support/deployment.js';
import { Random } from '../../support/random.js';
import { until } from '../../support/waiting.js';

const NO_REPLY: GetOutcome = { ret: -1, response: undefined };

async function loadTopic(t: ExecutionContext): Promise<TopicConfig> {
  const pauses = {
    sleep_us_per_get: 0,
    sleep_us_on_get_fail: 0,
    sleep_us_on_get_no_item: 0,
    sleep_us_on_get_size_too_small: 0,
  };
  const { global_config_path } = await deploy(t, { queue_infos: [fastPollingQueue(1, '0', pauses)] });
  const config = loadGlobalConfig(global_config_path, { onWarning: () => undefined });
  return config.requireTopic('test', { file: 'test', key: 'topic' }).topic;
}

/** A queue with one item for each of `keys`. The cursors count from 1, and so do the items' `handle_id`s. */
async function queueOf(
  topic: TopicConfig,
  keys: readonly number[],
  drainHandlers?: (grace_ms: number) => Promise<void>,
) {
  const master = new GetFixture();
  await master.add(
    ...keys.map((key, index) =>
      testItem('', { meta: { ...testItem('').meta, uin: BigInt(key), handle_id: index + 1 } }),
    ),
  );
  const replayer = new Replayer({
    log: master.log,
    machine: master.machine,
    configured: () => [],
    isFor: () => true,
    logger: SILENT_LOGGER,
    onFatal: () => undefined,
  });
  const handled: number[] = [];
  const last_gets: Init<GetRequest>[] = [];
  /** The outcomes of the next acknowledgements, which then do not reach the store. */
  const failures: GetOutcome[] = [];
  /** The delivered items that have not finished, by cursor. */
  const waiting = new Map<number, () => void>();
  let parked: { readonly request: Init<GetRequest>; readonly answer: (outcome: GetOutcome) => void } | undefined;
  let loop: PullLoop | undefined;
  let process_id = 0n;
  const send = async (request: Init<GetRequest>): Promise<GetOutcome> => {
    const { frames, cursors, session } = await master.got({ ...request, topic_id: TOPIC_ID });
    return { ret: 0, response: decode('GetResponse', Buffer.concat(getReply(frames, cursors, session))) };
  };
  const start = (): PullLoop => {
    process_id += 1n;
    const started = new PullLoop(
      { consumer_group_id: 1, store_id: STORE_ID, queue_id: 0 },
      {
        topic,
        poll: (request) =>
          new Promise((resolve) => {
            parked = { request, answer: (outcome) => resolve({ waited: true, ...outcome }) };
          }),
        get: async (request) => {
          last_gets.push(request);
          return failures.shift() ?? send(request);
        },
        delivery: {
          deliver: (items, _keyless, onDone) => {
            for (const item of items) waiting.set(Number(item.cursor_id), () => onDone(item, 'handled'));
          },
          startOver: () => waiting.clear(),
          stop: drainHandlers ?? (async () => waiting.clear()),
          idle: async () => undefined,
          saturated: false,
        },
        session: new QueueSession(process_id),
        observeLag: () => undefined,
        limits: { items_max: 1_000, bytes_max: 1_000_000 },
        logger: SILENT_LOGGER,
      },
    );
    started.start();
    return started;
  };
  /** Serves the loop's Get, and waits for its next one. Starts a loop if none runs. */
  const fetch = async ({ limit = 100, is_lost = false } = {}): Promise<void> => {
    loop ??= start();
    const get = parked;
    const outcome = await send({ ...get?.request, limit });
    get?.answer(is_lost ? NO_REPLY : outcome);
    for (let turns = 0; parked === get && turns < 10; turns += 1) await nextTurn();
  };
  const finish = (...cursors: number[]): void => {
    for (const cursor of cursors) {
      waiting.get(cursor)?.();
      if (waiting.delete(cursor)) handled.push(cursor);
    }
  };
  const stop = async (grace_ms = 0): Promise<void> => {
    const stopped = loop?.stop(grace_ms);
    parked?.answer(NO_REPLY);
    await stopped;
    // A loop that never had a reply does not end its session, which then expires.
    master.sessions.release(decode('GetRequest', master.body({ process_id })));
    loop = undefined;
  };
  /** Handles all remaining items and stops. Returns their cursors. */
  const drain = async (): Promise<number[]> => {
    await fetch();
    const cursors = [...waiting.keys()];
    finish(...cursors);
    await stop();
    return cursors;
  };
  const replay = (cursor: number) => replayer.replay({ consumer_group_ids: [], pub_ids: [], cursor, timestamp_s: 0 });
  return { master, handled, waiting, last_gets, failures, send, fetch, finish, stop, drain, replay };
}

/** A running loop that has acknowledged item 1, holds item 2, and has finished items 3 and 4. */
async function behindHeldItem(t: ExecutionContext) {
  const queue = await queueOf(await loadTopic(t), [1, 2, 3, 4]);
  await queue.fetch();
  queue.finish(1, 3, 4);
  await queue.fetch();
  await queue.fetch();
  return queue;
}

test('after a skip rule is removed, a restart runs its item and the later items of that key', async (t) => {
  const queue = await queueOf(await loadTopic(t), [1, 2, 3, 2]);
  queue.master.view = testView({ skips: ({ handle_id }) => handle_id === 2 });
  await queue.fetch();
  queue.finish(3, 4);
  await queue.stop();
  queue.master.view = testView();
  await queue.fetch({ limit: 2 });
  t.deepEqual(await queue.drain(), [1, 2, 4]);
});

for (const when of ['before', 'during', 'after']) {
  test(`a replay ${when} a restart repeats finished items, even if none of them is acknowledged`, async (t) => {
    const queue = await behindHeldItem(t);
    if (when === 'before') await queue.replay(2);
    await queue.stop();
    if (when === 'during') await queue.replay(2);
    await queue.fetch();
    if (when === 'after') await queue.replay(2);
    t.deepEqual(await queue.drain(), [2, 3, 4]);
  });
}

test('a replay of items that were never delivered repeats nothing', async (t) => {
  const queue = await behindHeldItem(t);
  await queue.master.add('5');
  await queue.stop();
  await queue.replay(4);
  t.deepEqual(await queue.drain(), [2, 5]);
});

test('a stop does not undo a replay whose first reply was lost', async (t) => {
  const queue = await behindHeldItem(t);
  await queue.replay(0);
  await queue.fetch({ is_lost: true });
  await queue.stop();
  t.deepEqual(await queue.drain(), [1, 2, 3, 4]);
});

test('a repeated last Get does not undo a replay', async (t) => {
  const queue = await behindHeldItem(t);
  await queue.stop();
  await queue.replay(0);
  await queue.fetch();
  await queue.stop();
  await queue.send({ ...queue.last_gets[0] });
  t.deepEqual(await queue.drain(), [1, 2, 3, 4]);
});

test('with random stops, holds and lost or late Gets, each item is handled after its last replay', async (t) => {
  const topic = await loadTopic(t);
  const keys = [1, 2, 3, 1, 2, 3, 1, 2];
  for (let seed = 1; seed <= 100; seed += 1) {
    const random = new Random(seed);
    const queue = await queueOf(topic, keys);
    /** For each item, the length of `handled` at its last replay. */
    const due_from = keys.map(() => 0);
    for (let step = 0; step < 40; step += 1) {
      const action = random.integer(0, 11);
      const key = random.integer(1, 3);
      if (action < 4) await queue.fetch({ limit: random.integer(1, 12), is_lost: action === 0 });
      else if (action < 8) queue.finish([...queue.waiting.keys()].find((cursor) => keys[cursor - 1] === key) ?? 0);
      else if (action < 10) await queue.stop();
      else if (action === 10) {
        const cursor = random.integer(0, keys.length - 1);
        await queue.replay(cursor);
        due_from.fill(queue.handled.length, cursor);
      } else if (queue.last_gets.length > 0) await queue.send(random.pick(queue.last_gets));
    }
    await queue.stop();
    await queue.drain();
    const missed = due_from.flatMap((from, index) => (queue.handled.includes(index + 1, from) ? [] : [index + 1]));
    t.deepEqual(missed, [], `seed ${seed}`);
    const last_of_keys = [1, 2, 3].map((key) => queue.handled.findLast((cursor) => keys[cursor - 1] === key));
    t.deepEqual(last_of_keys, [7, 8, 6], `seed ${seed}`);
  }
});

test('a stop repeats its last acknowledgement while the store has no master', async (t) => {
  const queue = await behindHeldItem(t);
  queue.failures.push(NO_REPLY, { ret: RetCode.NO_MASTER, response: undefined });
  await queue.stop(60_000);
  t.deepEqual(await queue.drain(), [2]);
});

test('a stop also repeats an acknowledgement that the old master may not have replicated', async (t) => {
  const queue = await queueOf(await loadTopic(t), [1]);
  await queue.fetch();
  queue.finish(1);
  await queue.fetch();
  await queue.fetch();
  queue.failures.push(NO_REPLY);
  await queue.stop(60_000);
  t.is(queue.last_gets.filter(({ durable }) => durable).length, 2);
});

test('a process keeps its session if its last acknowledgement cannot be replicated', async (t) => {
  const { master, send } = await queueOf(await loadTopic(t), [1]);
  await send({ process_id: 1n });
  master.log.failure = new PhxError('PROPOSE_FAST_REJECT', 'injected failure');
  const last = { process_id: 1n, session_state: 3, durable: true, prev_cursor_id: 1n, next_cursor_id: 1n };
  t.is((await master.get(last)).code, RetCode.PROPOSE_FAST_REJECT);
  t.true((await send({ process_id: 2n })).response?.session?.standby);
});

test('a stopping loop shortens its grace once another consumer has its queue', async (t) => {
  const graces: number[] = [];
  const drained = gate();
  const queue = await queueOf(await loadTopic(t), [1], (grace_ms) => {
    graces.push(grace_ms);
    return drained.opened;
  });
  await queue.fetch();
  queue.failures.push({ ret: RetCode.ACQUIRE_LOCK_FAIL, response: undefined });
  const stopped = queue.stop(300_000);
  await until('the heartbeat is refused', () => queue.failures.length === 0);
  drained.open();
  await stopped;
  t.deepEqual(graces, [300_000, 10_000]);
});
