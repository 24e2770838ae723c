import test from 'ava';
import { Registry } from 'prom-client';
import { type ProducerEvents, producer_events } from '../../src/ts/producer/events.js';
import { producerMetrics } from '../../src/ts/producer/metrics.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { deploy, fastPollingQueue } from '../support/deployment.js';
import { like } from '../support/like.js';

function item(pub_id: number, buffer = 'abc') {
  return { pub_id, handle_id: 1, uin: 7n, buffer };
}

/** Event channels are process-wide, so these tests are serial. */
test.serial('publishes events for stored, failed, dropped and rejected items', async (t) => {
  const events: [string, unknown][] = [];
  const names: readonly (keyof ProducerEvents)[] = [
    ...(['enqueue', 'enqueue_end', 'refuse', 'select_fail', 'drop', 'add', 'add_succ', 'add_fail', 'retry'] as const),
  ];
  for (const name of names) t.teardown(producer_events[name].subscribe((message) => events.push([name, message])));
  const { global_config_path, store } = await deploy(t, {
    topic: { producer_nretry_raw_add: 1, items_byte_size_limit: 1_000 },
    queue_infos: [fastPollingQueue(1, '0'), fastPollingQueue(2, '1', { drop_all: 1 })],
    pubs: [1, 2].map((pub_id) => ({ pub_id, queue_info_ids: [pub_id], consumer_group_ids: [1] })),
  });
  const producer = new Producer({ global_config_path, connect_timeout_ms: 5_000 });
  t.teardown(() => producer.close());

  await producer.enqueue(item(1));
  t.deepEqual(
    events.map(([name]) => name),
    ['enqueue', 'add', 'add_succ', 'enqueue_end'],
  );
  like(t, events[0]?.[1], { topic_id: 1000, items: 1, given: [item(1)] });
  const where = { topic_id: 1000, store_id: 1, queue_id: 0, items: 1 };
  like(t, events[1]?.[1], where);
  like(t, events[2]?.[1], { ...where, cursor_id: 1n });
  like(t, events[3]?.[1], { topic_id: 1000, items: 1, failed: 0 });

  events.length = 0;
  store.addFault = () => ({ result: RetCode.PROPOSE_FAST_REJECT });
  await t.throwsAsync(producer.enqueue(item(1)), { instanceOf: EnqueueError });
  t.deepEqual(
    events.map(([name]) => name),
    ['enqueue', 'add', 'add_fail', 'retry', 'add', 'add_fail', 'enqueue_end'],
  );
  like(t, events[2]?.[1], { ...where, ret: RetCode.PROPOSE_FAST_REJECT, outcome_unknown: false });
  like(t, events[3]?.[1], { items: 1, attempt: 1 });
  like(t, events[6]?.[1], { items: 1, failed: 1 });

  events.length = 0;
  await producer.enqueue(item(2));
  t.deepEqual(
    events.map(([name]) => name),
    ['enqueue', 'drop', 'enqueue_end'],
  );

  events.length = 0;
  await t.throwsAsync(producer.enqueue(item(3)), { instanceOf: EnqueueError });
  await t.throwsAsync(producer.enqueue(item(1, 'x'.repeat(2_000))), { instanceOf: EnqueueError });
  t.deepEqual(
    events.filter(([name]) => name === 'select_fail' || name === 'refuse').map(([, message]) => message),
    [
      { items: 1, ret: RetCode.RANGE_PUB },
      { items: 1, ret: RetCode.SIZE_TOO_LARGE },
    ],
  );
});

test.serial('updates metrics from events until unsubscribed', async (t) => {
  const registry = new Registry();
  const end = producerMetrics(registry);
  const { global_config_path } = await deploy(t);
  const producer = new Producer({ global_config_path, connect_timeout_ms: 5_000 });
  t.teardown(() => producer.close());
  await producer.enqueueAll([item(1), item(1)]);
  const text = await registry.metrics();
  t.regex(text, /^phxqueue_producer_items_total\{result="enqueued"\} 2$/m);
  t.regex(text, /^phxqueue_producer_adds_total\{result="OK"\} 1$/m);
  t.regex(text, /^phxqueue_producer_enqueue_seconds_count 1$/m);
  end();
  await producer.enqueue(item(1));
  t.regex(await registry.metrics(), /^phxqueue_producer_items_total\{result="enqueued"\} 2$/m);
  t.false(producer_events.enqueue_end.active);
});
