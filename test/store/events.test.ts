// Goal: whoever listens hears what a store does.
// Method: replicas in this process; what brings each event about is done until it was heard.
import test, { type ExecutionContext } from 'ava';
import type { EventChannel } from '../../src/ts/common/event_channel.js';
import { paxos_events } from '../../src/ts/paxos/events.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { rpc_events } from '../../src/ts/rpc/events.js';
import { store_events } from '../../src/ts/store/events.js';
import { EMPTY_DIGEST } from '../../src/ts/store/queue/digest.js';
import { Findings } from '../../src/ts/store/reconciliation/findings.js';
import { STAYING_MASTERS } from '../cluster/fixture.js';
import { Caller, consumed } from './caller.js';
import { NO_CURSOR } from './requests.js';
import { StoreCluster } from './store_fixture.js';

/** What a channel tells until the test ends. */
function hear<T>(t: ExecutionContext, channel: EventChannel<T>): readonly T[] {
  const heard: T[] = [];
  t.teardown(channel.subscribe((message) => heard.push(message)));
  return heard;
}

test.serial('a store tells what it adds, hands out, refuses and lets go of, and who leads', async (t) => {
  const adds = hear(t, store_events.add);
  const gets = hear(t, store_events.get);
  const refusals = hear(t, store_events.refuse);
  const backlogs = hear(t, store_events.backlog);
  const jumps = hear(t, store_events.cursor_jump);
  const answers = hear(t, rpc_events.answer);
  const leaders = hear(t, paxos_events.leader);
  const checkpoints = hear(t, paxos_events.checkpoint);
  const hand_overs = hear(t, paxos_events.hand_over);
  const topic = { store_make_cp_interval_s: 1, store_paxos_hold_log_count: 0 };
  // Another master would not know what was handed out, and acknowledged a moment ago.
  const staying = { store_paxos_master_lease: 5_000, ...STAYING_MASTERS };
  // Retention must never wait for group 40. It would if its first review found that group's cursor.
  const ignored = { consumer_ignore_consumer_group_ids: [40] };
  const cluster = await StoreCluster.start(t, { replicas: 3, topic: { ...topic, ...staying, ...ignored } });
  const caller = new Caller(t, cluster);
  await cluster.until('a leader is told', () => leaders.some(({ leader }) => leader.role === 'master'));

  const first = await caller.add(0, ['abc']);
  t.deepEqual(adds, [{ queue_id: 0, cursor: Number(first), items: 1, bytes: adds[0]?.bytes ?? 0, repeated_items: 0 }]);
  t.like(answers.at(-1), { path: '/phxqueue_phxrpc/store/Add', ret: RetCode.OK });
  const stranger = { consumer_group_id: 40 };
  await caller.get(0, NO_CURSOR, NO_CURSOR, stranger);
  await caller.get(0, first, first, { ...stranger, limit: 0 });
  const where = { queue_id: 0, consumer_group_id: 40, handed_out: Number(first) };
  t.like(gets[0], { ...where, items: 1 });
  t.like(gets[1], { ...where, items: 0, acknowledged: Number(first) });
  await t.throwsAsync(caller.get(0, NO_CURSOR, NO_CURSOR, { topic_id: 7 }));
  t.deepEqual(refusals.at(-1), { method: 'Get', ret: RetCode.RANGE_TOPIC });

  const kept = await consumed(caller);
  await cluster.until('the backlog is told', () => backlogs.at(-1)?.items === 1);
  t.deepEqual(backlogs.at(-1), { queue_id: 0, consumer_group_id: 1, items: 1 });
  await cluster.until('the other group is told to jump', async () => {
    await caller.get(0, NO_CURSOR, NO_CURSOR, stranger);
    return jumps.length > 0;
  });
  t.deepEqual(jumps[0], { queue_id: 0, consumer_group_id: 40, from: Number(first), to: Number(kept) - 1 });
  await cluster.until('a checkpoint is told', () =>
    checkpoints.some(({ group, instance }) => group === 0 && instance > 0),
  );
  await cluster.until('a hand-over is told', async () => {
    await caller.handOver();
    return hand_overs.some(({ group, done }) => group === 0 && done);
  });
});

test.serial('what does not add up is told once', (t) => {
  const mismatches = hear(t, store_events.mismatch);
  const sides = { expected: EMPTY_DIGEST, found: { ...EMPTY_DIGEST, items: 1 } };
  const finding = { queue_id: 3, consumer_group: 1, from_cursor: 4, through_cursor: 5, ...sides };
  const findings = new Findings(() => undefined);
  for (const kind of ['delivery', 'delivery', 'index'] as const) findings.add({ ...finding, kind });
  t.deepEqual(
    mismatches.map(({ kind }) => kind),
    ['delivery', 'index'],
  );
});
