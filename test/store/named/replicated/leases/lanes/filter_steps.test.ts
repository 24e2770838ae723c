/** Random commands with so few steps that most of them meet a replay which has yet to examine its messages. */

import { deepStrictEqual, ok } from 'node:assert';
import test from 'ava';
import { encode } from '../../../../../../src/ts/protocol/messages.js';
import { StrictOrder, strictOrderFromJson } from '../../../../../../src/ts/protocol/queues/strict_order.js';
import { isUnfinished } from '../../../../../../src/ts/store/queue/unfinished.js';
import { Random } from '../../../../../support/random.js';
import { type Leased, refusalOf, restoreFrom } from '../fixture.js';
import { DAY_MS, replacing } from '../jobs.js';
import { SteppedQueue, upTo } from '../stepped.js';

const GROUP_IDS = [1, 2];
const SEEDS = 24;
const DELAY_MS = 50;

/** A lease of a backlog message must leave no earlier one of its key in the backlog. */
function receive(queue: SteppedQueue, group_id: number): Leased[] {
  const group = queue.laneGroup(group_id);
  const retried = new Set(Array.from(group.unsettled.values(), ({ id }) => id));
  const leased = queue.receive({ group_id, max: 3 });
  for (const { id } of leased.filter((each) => !retried.has(each.id))) {
    const { position = 0, key_hash } = group.unsettled.get(id)?.ref ?? {};
    const earlier = queue.partition.messages.between(0, position, key_hash);
    ok(!earlier.some((each) => group.hasYetToSettle(each.position)), `message ${id} overtakes another`);
  }
  for (const { id, body } of leased) {
    ok(Number(body) <= queue.wall_ms, `message ${id} is early`);
    ok(!group.isAbortRequested(id), `message ${id} is aborted`);
  }
  return leased;
}

/** An abort that applies to all groups must leave the message to none, apart from those that have it in flight. */
function abort(queue: SteppedQueue, id: number, group_id: number): void {
  if (queue.abort(id, group_id) === 0 || group_id !== 0) return;
  for (const group of queue.partition.groups.values())
    ok(group.isAbortRequested(id) || !isUnfinished(queue.partition, group, id), `message ${id} outlasts its abort`);
}

function commandsOf(queue: SteppedQueue, random: Random): ((group_id: number, id: number) => unknown)[] {
  const leased: Leased[] = [];
  /** The body is the time at which the message is due. */
  const message = (delay_ms = 0) => ({
    body: String(queue.wall_ms + delay_ms),
    kind: random.pick(['a', 'b', 'c']),
    key: random.pick(['k', 'l']),
    ...(delay_ms > 0 && { delay_ms }),
  });
  const kinds = () => [...random.pick(['', 'a', 'b', 'ab'])];
  const lease = (group_id: number) => leased.push(...receive(queue, group_id));
  return [
    () => queue.send([message(), message(), message(DELAY_MS)]),
    () => queue.send([{ ...message(random.pick([0, DELAY_MS])), ...replacing() }]),
    lease,
    lease,
    () => queue.ack(leased.splice(0, 1)),
    () => queue.nack(leased.splice(-1), { delay_ms: 10, dead: random.chance(0.5) }),
    () => queue.tick(10, random.chance(0.1) ? 0 : -1),
    () =>
      queue.update(
        {},
        GROUP_IDS.map((group_id) => ({ group_id, kinds: kinds() })),
      ),
    (group_id) => queue.apply('replay', { only_skipped: random.chance(0.3) }, { group_id }),
    (group_id) => queue.apply('replay', { only_purged: true }, { group_id }),
    (group_id) => queue.redrive(group_id),
    (group_id) => random.chance(0.5) && queue.apply('purge', {}, { group_id }),
    () => random.chance(0.3) && GROUP_IDS.map((group_id) => queue.apply('purge', {}, { group_id })),
    (group_id, id) => abort(queue, id, random.pick([0, group_id])),
    (_, id) =>
      refusalOf(() =>
        queue.apply('signal', { id, name_hash: 1, record: encode('JournalEntry', { name: 'go', value: '1' }) }),
      ),
    (_, id) => refusalOf(() => queue.apply('cancel', id)),
  ];
}

test('unfinished replays with filters keep the order and the counts, and leave nothing behind', (t) => {
  for (const seed of upTo(SEEDS)) {
    const random = new Random(seed);
    const settings = { strict_order: strictOrderFromJson(seed % 2 === 0), stable_keys: seed % 3 !== 0 };
    const queue = new SteppedQueue(settings, [{ group_id: 1, kinds: ['a'] }, { group_id: 2 }]);
    const commands = commandsOf(queue, random);
    for (const _command of upTo(150)) {
      const [group_id, id] = [random.pick(GROUP_IDS), random.integer(1, queue.partition.end_position)];
      queue.withSteps(random.pick([0, 0.2, 2, 100]), () => random.pick(commands)(group_id, id));
      for (const group of queue.partition.groups.values()) {
        deepStrictEqual(group.accountedFor(), group.ledger.entered);
        deepStrictEqual(group.filter?.delayed_count, group.filter?.findDelayed().count);
      }
    }
    queue.replica.twin = restoreFrom(queue.snapshot());
    queue.update({ strict_order: StrictOrder.NEVER, max_attempts: 0 });
    for (const group_id of GROUP_IDS) queue.apply('replay', { only_purged: true }, { group_id });
    queue.tick(DAY_MS);
    for (const group_id of GROUP_IDS) queue.drain(group_id);
    queue.tick(2 * DAY_MS);
    const { messages, shared, sparse } = queue.partition;
    const marks = GROUP_IDS.map((group_id) => queue.laneGroup(group_id).outcomes.finished_before.count);
    const left = [messages.count, shared?.index_bytes, sparse?.purged_delays.due_times.count ?? 0, ...marks];
    t.deepEqual(left, [0, 0, 0, 0, 0], `seed ${seed}`);
  }
});
