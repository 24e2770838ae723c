/**
 * Applies random command sequences. The fixture checks after each command that a replica which is restored from its
 * snapshot again and again gives the same result and the same bytes as one that is never restored.
 */

import { deepStrictEqual as equal, ok } from 'node:assert';
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../../../src/ts/common/queue_api/feature_levels.js';
import type { Init, PurgeMatchingCommand } from '../../../../../src/ts/protocol/messages.js';
import { SettleAction } from '../../../../../src/ts/protocol/queues/methods.js';
import { strictOrderFromJson } from '../../../../../src/ts/protocol/queues/strict_order.js';
import { hasExpiredData, timeToNextTimer } from '../../../../../src/ts/store/host/partitions/tick.js';
import { scopedKeyHash, tenantHash } from '../../../../../src/ts/store/queue/lanes/lane.js';
import { LaneGroup } from '../../../../../src/ts/store/queue/lanes/lane_group.js';
import { InstanceBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { DeliveryState } from '../../../../../src/ts/store/queue/tables/delivery.js';
import { TableId } from '../../../../../src/ts/store/queue/tables/message_table.js';
import { fc } from '../../../../support/seeded.js';
import { IS_SOAK } from '../../../../support/tiers.js';
import { type Leased, level2Replica, NONCE, Replica, refusalOf, TestQueue } from './fixture.js';
import { checkLanes, checkSelection } from './lane_model.js';

const NEVER = Number.POSITIVE_INFINITY;
const SETTINGS = { lease_ms: 100, max_attempts: 3, backoff_min_ms: 20, backoff_max_ms: 80, dedup_window_ms: 150 };

/** Returns a random integer below its argument. */
type Random = (count: number) => number;
type Action = (history: History, pick: Random) => unknown;

/** While this is set, an instance has one step, so that commands meet the unfinished work of earlier ones. */
let is_starved = false;
const { serve } = InstanceBudget.prototype;
InstanceBudget.prototype.serve = function (partition) {
  serve.call(this, partition);
  if (is_starved) this.steps.left = 0.25;
};

/** A queue, and what its clients have seen. */
class History {
  readonly queue: TestQueue;
  /** By id. Each body starts with the message's key, or with `-` if it has none, and then its tenant. */
  readonly sent = new Map<number, string>();
  readonly replies: Leased[][] = [];
  /** The ids whose ack the first group has accepted. */
  readonly acknowledged = new Set<number>();
  last_group_id = 2;
  /** The next step of a purge that has not finished. */
  purge: Init<PurgeMatchingCommand> | null = null;

  constructor(replica: Replica, strict_order: boolean) {
    this.queue = new TestQueue(
      { strict_order: strictOrderFromJson(strict_order), ...SETTINGS },
      [{ group_id: 1 }, { group_id: 2 }],
      replica,
    );
  }

  /** Some leases of one of the latest replies. */
  someLeases(pick: Random): Leased[] {
    const reply = this.replies.at(-1 - pick(Math.min(3, this.replies.length || 1))) ?? [];
    return pick(2) === 0 ? reply : reply.filter(() => pick(2) === 0);
  }

  someGroup(pick: Random): number {
    return pick(4) === 0 ? this.last_group_id : 1;
  }

  someId(pick: Random): number {
    return [...this.sent.keys()][pick(this.sent.size || 1)] ?? 1;
  }

  send(pick: Random, has_extras: boolean): void {
    const first_sequence = Math.max(1, this.sent.size + 1 - pick(3));
    const messages = Array.from({ length: 1 + pick(4) }, (_, index) => {
      const key = 'aab-'.charAt(pick(4));
      const tenant = this.queue.replica.has_lanes ? (['', '', 'x', 'y'][pick(4)] ?? '') : '';
      return {
        ...(this.queue.replica.has_lanes && pick(3) === 0 ? { priority: 3 + pick(3) } : {}),
        tenant,
        body: `${key}${tenant || '.'}${this.queue.replica.log.length}.${index}`,
        key: key === '-' ? '' : key,
        sequence: first_sequence + index,
        ...(has_extras && pick(3) === 0 ? { delay_ms: pick(200) - 20 } : {}),
        ...(has_extras && pick(3) === 0 ? { dedup_id: `d${pick(4)}` } : {}),
      };
    });
    const senders = [{}, { producer_id: 1n, settled_below: first_sequence }, { source: 'source' }];
    const { ids, duplicates } = this.queue.send(messages, has_extras ? senders[pick(3)] : {});
    for (const [index, { body }] of messages.entries()) if (!duplicates[index]) this.sent.set(ids[index] ?? 0, body);
  }

  receive(pick: Random, request_id?: string): Leased[] {
    const options = { max: 1 + pick(6), per_key: 1 + pick(3), group_id: this.someGroup(pick) };
    const leased = this.queue.receive(request_id === undefined ? options : { request_id, ...options });
    if (leased.length > 0) this.replies.push(leased);
    const group = this.queue.group(options.group_id);
    if (group instanceof LaneGroup && request_id === undefined) checkSelection(group, leased, options.max);
    return leased;
  }

  /** Drops the first group's dead letters, which may block their keys. */
  dropDeadLetters(): void {
    this.queue.apply('dead_letters', { before: this.queue.partition.end_position });
  }

  ack(pick: Random): void {
    const leased = this.someLeases(pick);
    const results = this.queue.ack(leased);
    for (const { id, group_id } of leased.filter((_, at) => results[at])) if (group_id === 1) this.acknowledged.add(id);
  }
}

const WORKER_ACTIONS: Record<string, Action> = {
  upgrade: ({ queue }, pick) =>
    Object.assign(queue.replica, {
      level: Math.max(queue.replica.level, [2, 2, 3, 4, FEATURE_LEVEL_MAX][pick(5)] ?? 2),
    }),
  ack: (history, pick) => history.ack(pick),
  nack: (history, pick) => history.queue.nack(history.someLeases(pick), { dead: pick(4) === 0, jitter_seed: pick(99) }),
  extend: (history, pick) => history.queue.extend(history.someLeases(pick), 1 + pick(200)),
  release: (history, pick) => history.queue.release(history.someLeases(pick)),
  postpone: (history, pick) =>
    history.queue.settle(history.someLeases(pick), { action: SettleAction.RELEASE, duration_ms: pick(90) }),
  postponeTwice(history, pick) {
    for (const _ of [1, 2]) {
      history.queue.settle(history.receive(pick), { action: SettleAction.RELEASE, duration_ms: 1 });
      history.queue.tick(1);
    }
  },
  revive: (history, pick) =>
    history.queue.settle(history.someLeases(pick), { action: SettleAction.EXTEND, revives: true }),
  wait: ({ queue }, pick) => queue.advance(pick(120)),
  carry: ({ queue }, pick) => queue.carry(pick(queue.replica.log.length + 2)),
  tick({ queue }, pick) {
    queue.tick(pick(120), pick(2) === 0 ? -1 : pick(1_000));
    // Otherwise the master would propose ticks without end.
    ok(
      is_starved ||
        (timeToNextTimer(queue.partition, queue.state) > 0 && !hasExpiredData(queue.partition, queue.state)),
    );
  },
};

const ALL_ACTIONS: Record<string, Action> = {
  ...WORKER_ACTIONS,
  send: (history, pick) => history.send(pick, true),
  receive: (history, pick) => history.receive(pick, [undefined, 'r1', 'r2'][pick(3)]),
  cancel: (history, pick) => history.queue.apply('cancel', history.someId(pick)),
  replay: ({ queue }, pick) => queue.apply('replay', { since_ms: queue.wall_ms - pick(500) }),
  purge: (history, pick) =>
    history.queue.apply('purge', { forget_dedup_ids: pick(2) === 0 }, { group_id: history.someGroup(pick) }),
  deadLetters(history, pick) {
    const selection =
      pick(2) === 0 ? { ids: [history.someId(pick)] } : { before: history.queue.partition.end_position };
    history.queue.apply('dead_letters', { redrive: pick(4) > 0, ...selection });
  },
  purgeMatching(history, pick) {
    const { queue } = history;
    if (!queue.replica.has_lanes) return;
    const [tenant, key] = [['', 'x'][pick(2)] ?? '', ['', 'a'][pick(2)] ?? ''];
    const hashes = { tenant_hash: tenantHash(tenant, NONCE), key_hash: scopedKeyHash(key, tenant, NONCE) };
    const step = history.purge ?? { ...hashes, before: queue.partition.end_position };
    const { next } = queue.apply('purge_matching', step);
    history.purge = next === 0 ? null : { ...step, from: next };
  },
  reschedule(history, pick) {
    const { queue } = history;
    if (queue.replica.has_lanes)
      queue.apply('reschedule', { id: history.someId(pick), due_ms: queue.wall_ms + 50 * pick(2) });
  },
  setClockBack: ({ queue }, pick) => Object.assign(queue, { wall_ms: queue.wall_ms - pick(100) }),
  update(history, pick) {
    const settings = { retention_ms: 300 * pick(2), history_ms: 200 * pick(3), max_bytes: 80 * pick(2) };
    if (history.queue.replica.has_lanes)
      Object.assign(settings, { tenant_concurrency: pick(3), tenant_rate_per_s: 10 * pick(2) });
    if (history.queue.replica.level >= 6)
      Object.assign(settings, { strict_order: strictOrderFromJson(settings.retention_ms === 0 && pick(4) > 0) });
    history.last_group_id += 1;
    const added = { group_id: history.last_group_id, starts_at_latest: pick(2) === 0 };
    history.queue.update(settings, [{ group_id: 1, paused: pick(6) === 0 }, ...(pick(3) === 0 ? [] : [added])]);
  },
};

/** Asserts that `run` passes for random sequences of actions. Sends and receives are the most frequent. */
function check(actions: Record<string, Action>, run: (history: History, steps: (() => void)[]) => void): void {
  const names = [...Object.keys(actions), 'send', 'send', 'receive', 'receive', 'receive', 'nack'];
  const step = fc.tuple(fc.constantFrom(...names), fc.noBias(fc.integer({ min: 1, max: 2 ** 31 - 2 })));
  const start = fc.constantFrom('level 2', 'default', 'strict');
  const property = fc.property(fc.array(step, { maxLength: 120, size: 'max' }), start, (steps, kind) => {
    const history = new History(kind === 'level 2' ? level2Replica() : new Replica(), kind === 'strict');
    const prepared = steps.map(([name, seed]) => () => {
      let random = seed;
      const pick = (count: number) => {
        random = (random * 48_271) % (2 ** 31 - 1);
        return random % count;
      };
      refusalOf(() => actions[name]?.(history, pick));
    });
    run(history, prepared);
  });
  fc.assert(property, { numRuns: IS_SOAK ? 500 : 15 });
}

/** Checks the running totals against the contents of the tables, and each reference against the log. */
function checkState({ queue, sent }: History): void {
  const { partition } = queue;
  let first_needed = NEVER;
  for (const { table, refs } of partition.tables()) {
    for (const ref of refs.olderThan(NEVER)) {
      first_needed = Math.min(first_needed, ref.instance);
      equal(
        queue.replica.read(ref),
        table === TableId.REASONS || table >= TableId.ERRORS ? 'failed' : sent.get(ref.id),
      );
    }
  }
  for (const group of partition.groups.values()) {
    const { ledger, unsettled } = group;
    equal(group.accountedFor(), ledger.entered);
    equal(group.backlog_count, group.backlogFrom(0).flatMap((refs) => [...refs]).length);
    if (group instanceof LaneGroup) checkLanes(group);
    equal(
      unsettled.count,
      unsettled.ready.size + unsettled.blocked.size + unsettled.in_flight.size + unsettled.delayed_count,
    );
    for (const { state, previous, batch } of unsettled.values()) {
      if (state !== DeliveryState.IN_FLIGHT || previous === null) continue;
      ok(previous.state === DeliveryState.IN_FLIGHT && previous.batch === batch, 'one receive holds a key');
    }
  }
  equal([queue.state.state_bytes, queue.replica.machine.firstNeeded(0)], [partition.state_bytes, first_needed]);
}

test('keeps restored replicas equal, the ledgers balanced and state_bytes exact under all commands', (t) => {
  t.notThrows(() =>
    check(ALL_ACTIONS, (history, steps) => {
      for (const step of steps) {
        step();
        checkState(history);
      }
    }),
  );
});

test('does so too while replays, purges and timers take many instances, and then drains', (t) => {
  t.notThrows(() =>
    check(ALL_ACTIONS, (history, steps) => {
      const { queue } = history;
      is_starved = true;
      try {
        for (const step of steps) {
          step();
          checkState(history);
        }
      } finally {
        is_starved = false;
      }
      queue.update(queue.replica.has_lanes ? { tenant_rate_per_s: 0 } : {}, [{ group_id: 1 }]);
      queue.tick(1_000);
      checkState(history);
      history.dropDeadLetters();
      queue.drain();
      equal(queue.group().ledger.open_count, 0);
    }),
  );
});

test('delivers every message in the order of its key until it is acknowledged or dead, and never afterwards', (t) => {
  const isFinished = ({ queue, acknowledged }: History, id: number) =>
    acknowledged.has(id) || queue.group().dead.withId(id).length > 0;
  const actions: Record<string, Action> = {
    ...WORKER_ACTIONS,
    send: (history, pick) => history.send(pick, false),
    redrive: ({ queue }) =>
      queue.group().settings.strict_order &&
      queue.apply('dead_letters', { redrive: true, before: queue.partition.end_position }),
    receive(history, pick) {
      const leased = history.receive(pick).filter(({ group_id }) => group_id === 1);
      const { strict_order } = history.queue.group().settings;
      for (const [index, { id, body, attempt }] of leased.entries()) {
        ok(!isFinished(history, id) && attempt <= SETTINGS.max_attempts, `${body} is delivered again`);
        for (const [earlier, text] of history.sent) {
          if (earlier >= id || body[0] === '-' || !text.startsWith(body.slice(0, 2))) continue;
          if (strict_order ? history.acknowledged.has(earlier) : isFinished(history, earlier)) continue;
          ok(!strict_order && leased.slice(0, index).some((each) => each.id === earlier), `${body} overtakes ${text}`);
        }
      }
    },
  };
  t.notThrows(() =>
    check(actions, (history, steps) => {
      history.queue.replica.twin = null;
      for (const step of steps) step();
      history.queue.tick(1_000);
      const open = [...history.sent].filter(([id]) => !isFinished(history, id)).map(([, body]) => body);
      history.dropDeadLetters();
      equal(history.queue.drain().sort(), open.sort());
    }),
  );
});
