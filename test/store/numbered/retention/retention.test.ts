/**
 * Tests which items a store deletes. Unacknowledged items are always kept. Acknowledged items are kept as history, for
 * replays, within limits on Paxos instances, age and bytes.
 *
 * In the result of a retention run, `trimmed_items` counts all deleted items. `dropped_items` counts those among them
 * that expired unacknowledged, because a consumer group never polled.
 */
import test from 'ava';
import { encodeAdd, encodeCursors } from '../../../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { NO_HISTORY, type RetentionLimits, retain } from '../../../../src/ts/store/numbered/retention/retention.js';
import { Timeline } from '../../../../src/ts/store/shared/timeline.js';
import { like } from '../../../support/like.js';
import { addBody, testItem } from '../../requests.js';

const QUEUE = 4;
const UNLIMITED: RetentionLimits = {
  retention_instances: 1_000_000,
  retention_s: 0,
  retention_bytes: 2 ** 40,
  unconsumed_retention_s: 0,
};

/** Ten instances of two items, ten seconds apart. */
class Store {
  readonly machine = new StoreStateMachine(1);
  #instance = 0;

  constructor() {
    for (let i = 1; i <= 10; i += 1) {
      const items = [testItem('x'.repeat(400_000)), testItem('second')];
      this.#apply(Buffer.concat(encodeAdd(i * 10_000, addBody(QUEUE, items))));
    }
  }

  acknowledge(consumer_group: number, prev: number): void {
    this.#apply(Buffer.concat(encodeCursors([{ queue_id: QUEUE, consumer_group, prev }])));
  }

  /** Runs retention. Returns its result and the first cursor that remains. */
  retain(limits: RetentionLimits, groups = [1, 2], now_ms = 100_000, low_on_space = false) {
    const appliedThrough = (): number => 10;
    const result = retain({
      machine: this.machine,
      groupsOf: () => groups,
      limits,
      appliedThrough,
      now_ms,
      low_on_space,
    });
    return { ...result, first: this.machine.queue(QUEUE)?.index.firstCursor ?? null };
  }

  #apply(bytes: Buffer): void {
    this.#instance += 1;
    this.machine.apply(0, this.#instance, [{ bytes, offset: 0 }]);
  }
}

test('keeps the items that a configured consumer group has not acknowledged, whatever the limits', (t) => {
  const store = new Store();
  store.acknowledge(1, 20);
  store.acknowledge(2, 7);
  like(t, store.retain(NO_HISTORY), { first: 8, trimmed_items: 7, dropped_items: 0, never_consumed: [] });
});

test('keeps acknowledged items within the limits on instances, age and bytes', (t) => {
  for (const [limits, first] of [
    [{ retention_instances: 3 }, 15],
    [{ retention_s: 25 }, 13],
    [{ retention_bytes: 900_000 }, 15],
    [{ retention_instances: 3, retention_s: 75 }, 15],
    [{}, 1],
  ] as const) {
    const store = new Store();
    for (const group of [1, 2]) store.acknowledge(group, 20);
    t.is(store.retain({ ...UNLIMITED, ...limits }).first, first, JSON.stringify(limits));
  }
});

test('keeps no history while the disk is full', (t) => {
  const store = new Store();
  for (const group of [1, 2]) store.acknowledge(group, 19);
  t.is(store.retain(UNLIMITED, [1, 2], 100_000, true).first, 20);
});

test('keeps all items for a consumer group that never acknowledged, and reports the group', (t) => {
  const store = new Store();
  store.acknowledge(1, 20);
  const never_consumed = [{ queue_id: QUEUE, consumer_group: 2 }];
  like(t, store.retain(NO_HISTORY), { first: 1, trimmed_items: 0, dropped_items: 0, never_consumed });
});

test('a replica never deletes unacknowledged items on its own, however old they are', (t) => {
  const store = new Store();
  store.acknowledge(1, 12);
  like(t, store.retain({ ...NO_HISTORY, unconsumed_retention_s: 60 }, [1, 2], 1_000_000), {
    first: 1,
    dropped_items: 0,
  });
});

test('keeps the items of a queue without consumer groups, and reports the queue', (t) => {
  const store = new Store();
  store.acknowledge(1, 20);
  like(t, store.retain(NO_HISTORY, []), { first: 1, queues_without_group: [QUEUE] });
});

// A `Timeline` samples the appends of a Paxos group, so that retention can convert an age or size limit to the first
// instance to keep. Sampling may make that instance too early, but never too late.
test('a timeline stays small and accurate over many appends', (t) => {
  const timeline = new Timeline();
  // Instance i is appended at second i and has 100 bytes.
  for (let i = 1; i <= 50_000; i += 1) timeline.note(i, i * 1_000, 100);
  t.true(timeline.samples <= 8_192);
  for (const seconds of [5_000, 30_000, 49_000]) {
    const first = timeline.firstAfter(seconds * 1_000);
    t.true(first <= seconds + 1, 'every item newer than the given time is kept');
    t.true(first > seconds - 0.03 * 50_000, 'the older items that are also kept are under 3% of all 50,000');
  }
  t.is(timeline.firstAfter(0), 0);
  // `firstOfNewest(n)` is the instance at which the newest n bytes begin, or 0 if there are fewer bytes in all.
  t.is(timeline.firstOfNewest(50_000 * 100 + 1), 0);
  const first = timeline.firstOfNewest(10_000 * 100);
  t.true(first <= 40_001 && first > 39_960);
  timeline.forgetBefore(40_000);
  t.true(timeline.firstAfter(30_000_000) === 0);
  t.true(timeline.firstAfter(45_000_000) > 44_960);
});

test('a consumer group replayed to the start keeps all items, and counts as having consumed', (t) => {
  const store = new Store();
  for (const group of [1, 2]) store.acknowledge(group, 20);
  const replay = { queue_id: QUEUE, consumer_group: 1, target: 0, through: 20 };
  store.machine.features(0).replays.record(replay);
  store.machine.ensureQueue(QUEUE).cursors.replay(1, 0, 0);
  like(t, store.retain({ ...NO_HISTORY, unconsumed_retention_s: 1 }), { first: 1, never_consumed: [] });
});
