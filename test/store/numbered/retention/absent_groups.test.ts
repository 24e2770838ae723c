/**
 * Tests `store_unconsumed_hold_s`: old items expire for an absent consumer group, which is a configured group that has
 * never polled the store. A group that has polled even once keeps its items.
 */
import test from 'ava';
import { lineLogger } from '../../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../../src/ts/errors.js';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import { encodeAdd, encodeCursors } from '../../../../src/ts/store/host/state/command.js';
import { decodeSnapshot } from '../../../../src/ts/store/host/state/snapshot.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { Replayer } from '../../../../src/ts/store/numbered/replay/replayer.js';
import { AbsentGroups } from '../../../../src/ts/store/numbered/retention/absent_groups.js';
import { NO_HISTORY, type RetentionContext, retain } from '../../../../src/ts/store/numbered/retention/retention.js';
import { like } from '../../../support/like.js';
import { MemoryLog } from '../../../support/memory_log.js';
import { Caller } from '../../caller.js';
import { addBody, NO_CURSOR, TEST_REPLICAS, testItem } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

const HOLD_S = 60;
const GROUPS = 2;
const QUEUE = 0;
/** A queue of the other Paxos group. */
const OTHER_QUEUE = 1;

/** A master whose queues are configured for consumer groups 1 and 2. */
class Master {
  readonly machine = new StoreStateMachine(GROUPS);
  readonly log = new MemoryLog(this.machine, GROUPS, TEST_REPLICAS);
  readonly warnings: string[] = [];
  now_ms = 100_000;
  readonly #absent = new AbsentGroups({
    log: this.log,
    now_ms: () => this.now_ms,
    logger: lineLogger((level, line) => level === 'warn' && this.warnings.push(line)),
  });

  /** Ten items, ten seconds apart, of which group 1 has acknowledged eight. */
  static async withItems(): Promise<Master> {
    const master = new Master();
    for (let i = 1; i <= 10; i += 1)
      await master.log.propose(0, encodeAdd(i * 10_000, addBody(QUEUE, [testItem('x')])));
    await master.acknowledge(QUEUE, 1, 8);
    return master;
  }

  async acknowledge(queue_id: number, consumer_group: number, prev: number): Promise<void> {
    await this.log.propose(queue_id % GROUPS, encodeCursors([{ queue_id, consumer_group, prev }]));
  }

  /** An empty poll, or one whose items are never acknowledged. */
  poll(queue_id: number, consumer_group: number): void {
    this.machine.ensureQueue(queue_id).cursors.commit(consumer_group, { prev: 0, next: 0 });
  }

  /** Records polls, advances the clock, expires and trims. Returns the first cursor that remains. */
  async pass(seconds: number): Promise<number | null> {
    await this.#absent.recordPolls(this.context());
    this.now_ms += seconds * 1_000;
    await this.#absent.expire(this.context());
    retain(this.context());
    return this.machine.ensureQueue(QUEUE).index.firstCursor;
  }

  /** Another replica that has applied the same log and has seen no poll. */
  async successor(): Promise<Master> {
    const next = new Master();
    for (let group = 0; group < GROUPS; group += 1) {
      for (let instance = 1; instance <= this.log.appliedThrough(group); instance += 1) {
        const commands = commandsIn(await this.log.value(group, instance));
        await Promise.all(commands.map(({ bytes }) => next.log.propose(group, [bytes])));
      }
    }
    next.now_ms = this.now_ms;
    return next;
  }

  context(): RetentionContext {
    return {
      machine: this.machine,
      groupsOf: () => [1, 2],
      limits: { ...NO_HISTORY, unconsumed_retention_s: HOLD_S },
      appliedThrough: (group) => this.log.appliedThrough(group),
      now_ms: this.now_ms,
      low_on_space: false,
    };
  }
}

test('items expire for a consumer group that never polled, except those that other groups still need', async (t) => {
  const master = await Master.withItems();
  t.is(await master.pass(HOLD_S - 1), 1, 'a new master first waits for polls');
  t.is(await master.pass(1), 9);
  await master.acknowledge(QUEUE, 1, 10);
  t.is(await master.pass(1), 10, 'an expiry does not count as consumption');
});

test('no item expires during a restore hold', async (t) => {
  const master = await Master.withItems();
  const { last_restore } = master.machine.features(0);
  last_restore.hold = { since_ms: 0 };
  t.is(await master.pass(HOLD_S), 1);
  last_restore.hold = null;
  t.is(await master.pass(1), 9);
});

test('items newer than store_unconsumed_hold_s do not expire', async (t) => {
  const master = await Master.withItems();
  master.now_ms = 40_000;
  t.is(await master.pass(HOLD_S), 4);
});

test('a follower deletes and counts the items that the master has expired', async (t) => {
  const master = await Master.withItems();
  await master.pass(HOLD_S);
  const follower = await master.successor();
  const never_consumed = [{ queue_id: QUEUE, consumer_group: 2 }];
  // `trimmed_items` counts all deleted items. `dropped_items` counts those among them that expired unacknowledged,
  // because a consumer group never polled.
  like(t, retain(follower.context()), { trimmed_items: 8, dropped_items: 8, never_consumed });
});

test('a follower expires nothing', async (t) => {
  const follower = await Master.withItems();
  follower.log.role = () => ({ role: 'follower', master: 2 });
  t.is(await follower.pass(10 * HOLD_S), 1);
});

test('a group that acknowledged a queue of another Paxos group loses nothing', async (t) => {
  const master = await Master.withItems();
  await master.log.propose(1, encodeAdd(0, addBody(OTHER_QUEUE, [testItem('x')])));
  await master.acknowledge(OTHER_QUEUE, 2, 1);
  t.is(await master.pass(10 * HOLD_S), 1);
});

for (const queue_id of [QUEUE, OTHER_QUEUE]) {
  test(`a group that polled queue ${queue_id} once and then stopped loses nothing, even after a failover`, async (t) => {
    const master = await Master.withItems();
    master.poll(queue_id, 2);
    t.is(await master.pass(10 * HOLD_S), 1);
    t.is(await (await master.successor()).pass(10 * HOLD_S), 1);
    const { replays } = decodeSnapshot(Buffer.concat(master.machine.snapshot(queue_id % GROUPS))).features;
    t.deepEqual([...replays.identities], ['polled:2'], 'a checkpoint records that the group has polled');
    const { proposals } = master.log;
    await master.pass(1);
    t.is(master.log.proposals, proposals, 'the poll is recorded once');
  });
}

test('a poll is recorded later if its first proposal fails', async (t) => {
  const master = await Master.withItems();
  master.poll(QUEUE, 2);
  master.log.failure = new PhxError('PROPOSE_TIMEOUT', 'no majority');
  t.is(await master.pass(10 * HOLD_S), 1);
  t.regex(master.warnings.join(), /cannot replicate a retention update; will retry/);
  master.log.failure = null;
  await master.pass(1);
  t.is(await (await master.successor()).pass(10 * HOLD_S), 1);
});

test('a consumer group that first polls after an expiry keeps all remaining items', async (t) => {
  const master = await Master.withItems();
  await master.pass(HOLD_S);
  master.poll(QUEUE, 2);
  await master.acknowledge(QUEUE, 1, 10);
  t.is(await master.pass(10 * HOLD_S), 9);
});

test('an expiry is not listed as a replay', async (t) => {
  const master = await Master.withItems();
  await master.pass(HOLD_S);
  const replayer = new Replayer({
    log: master.log,
    machine: master.machine,
    configured: () => [],
    isFor: () => true,
    logger: lineLogger((_level, line) => t.fail(line)),
    onFatal: (error) => t.fail(String(error)),
  });
  t.deepEqual(replayer.progress(), []);
});

test('in a cluster, every replica keeps the items of a stuck consumer and deletes those of an absent group', async (t) => {
  const cluster = await StoreCluster.start(t, {
    replicas: 3,
    topic: { store_unconsumed_hold_s: 1, store_paxos_hold_log_count: 0, store_make_cp_interval_s: 1 },
    layout: {
      queue_infos: [0, 1].map((queue) => ({ queue_info_id: queue + 1, ranges: [`${queue}`] })),
      pubs: [1, 2].map((id) => ({ pub_id: id, consumer_group_ids: [id], queue_info_ids: [id] })),
      consumer_groups: [{ consumer_group_id: 1 }, { consumer_group_id: 2 }],
    },
  });
  const caller = new Caller(t, cluster);
  await caller.add(0, ['in flight']);
  t.is((await caller.get(0, NO_CURSOR, NO_CURSOR)).items.length, 1);
  await cluster.until('the items of group 2 expire on all replicas', async () => {
    await caller.addRepeatedly(addBody(1, [testItem('for the absent group', { pub_id: 2 })]), 1);
    const dropped = [0, 1, 2].map((replica) =>
      cluster.metric(replica, 'phxqueue_store_dropped_unconsumed_items_total'),
    );
    return Math.min(...(await Promise.all(dropped))) > 0;
  });
  // `handOver` asks every master to transfer its leadership to another replica.
  await caller.handOver();
  t.deepEqual((await caller.getAll(0)).items, [[1n, 'in flight']]);
});
