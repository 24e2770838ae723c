/** Produces a log for each effect that feature level 8 has within one partition. */
import assert from 'node:assert/strict';
import { SettleAction } from '../../../src/ts/protocol/queues/methods.js';
import { identitiesOf } from '../../../src/ts/store/features/identities/state/identities.js';
import type * as Fixture from '../../store/named/replicated/leases/fixture.js';
import { valueOfCommands } from './recorded_logs.js';

const STABLE = { stable_keys: true, history_ms: 60_000 };
/** An instance schedules 4,000 messages of a replay, so this many sends of 1,000 leave some that wait for their renewal. */
const LARGE_REPLAY_SENDS = 5;

/** Turns `stable_keys` on between two messages, and redrives both, at last with new keys. */
function stableKeys({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({ history_ms: STABLE.history_ms });
  queue.send(['plain']);
  queue.update({ stable_keys: true });
  const [id = 0] = queue.send(['stable']).ids;
  for (const renewal of [0, 7]) {
    queue.nack(queue.receive(), { dead: true });
    queue.apply('dead_letters', { redrive: true, before: queue.partition.end_position, renewal });
  }
  assert.deepEqual(
    [identitiesOf(queue.group())?.redrive_counts.get(id)?.count, identitiesOf(queue.group())?.renewals.of(id)],
    [2, 7],
  );
  queue.nack(queue.receive(), { dead: true });
  queue.apply('replay', {});
  assert.deepEqual([queue.drain(), queue.deadLetters()], [['plain', 'stable'], []]);
  queue.tick(STABLE.history_ms + 1_000);
  return queue;
}

/** Renews more messages than one instance schedules, in the second of two groups. */
function largeRenewal({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(STABLE, [{ group_id: 1 }, { group_id: 2 }]);
  const batch = Array.from({ length: 1_000 }, () => 'x');
  const ids = Array.from({ length: LARGE_REPLAY_SENDS }, () => queue.send(batch).ids).flat();
  queue.apply('replay', { renewal: 7 }, { group_id: 2 });
  const renewalsAtEnds = (): unknown[] =>
    [0, -1].map((at) => identitiesOf(queue.group(2))?.renewals.of(ids.at(at) ?? 0));
  assert.deepEqual(renewalsAtEnds(), [7, 0]);
  queue.ack(queue.receive({ group_id: 2, max: 100 }));
  queue.tick();
  assert.deepEqual(renewalsAtEnds(), [7, 7]);
  return queue;
}

/** Postpones a message until it has let 16 others pass, and then gives it to a master that is short of memory. */
function yielding({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue();
  const [id] = queue.send(['refused', ...Array.from({ length: 20 }, () => 'other')]).ids;
  for (const passed of [0, 0, 16]) {
    const leased = queue.receive({ max: passed + 1 });
    assert.equal(leased.at(-1)?.id, id);
    queue.settle(leased.slice(-1), { action: SettleAction.RELEASE, duration_ms: 10 });
    queue.tick(10);
  }
  assert.notEqual(queue.receive({ max: 1 })[0]?.id, id);
  assert.equal(queue.apply('lease', { max: 1, per_key: 1, is_draining: true }).at(0)?.id, id);
  return queue;
}

/** Purges and aborts a running, a ready and a delayed message by their ids, and ends the backoff of another. */
function selectedMessages({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  for (const abort of [false, true]) {
    const { ids } = queue.send(['running', 'ready', { body: 'delayed', delay_ms: 100 }]);
    const running = queue.receive({ max: 1 });
    queue.apply('end_messages', { ids, abort, reason: Buffer.from('not wanted') }, { group_id: abort ? 0 : 1 });
    queue.nack(running);
    queue.tick(100);
    assert.deepEqual([queue.drain(), queue.drain(2)], [[], abort ? [] : ['running', 'ready', 'delayed']]);
  }
  const [id] = queue.send(['retrying']).ids;
  queue.nack(queue.receive(), { delay_ms: 60_000 });
  queue.apply('reschedule', { id, due_ms: queue.wall_ms, only_retries: true });
  assert.deepEqual(queue.drain(), ['retrying']);
  return queue;
}

/** Takes back the purge of a ready and a delayed message, in one group and then after both groups have purged them. */
function reversedPurges({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue(STABLE, [{ group_id: 1 }, { group_id: 2 }]);
  for (const purgers of [[1], [1, 2]]) {
    queue.send(['finished']);
    queue.drain();
    queue.send(['ready', { body: 'delayed', delay_ms: 5_000 }]);
    for (const group_id of purgers) queue.apply('purge', {}, { group_id });
    queue.tick();
    assert.equal(queue.partition.sparse?.purged_delays.due_times.count, purgers.length - 1);
    queue.apply('replay', { only_purged: true });
    queue.tick(4_999);
    assert.deepEqual(queue.drain(), ['ready']);
    queue.tick(1);
    assert.deepEqual(queue.drain(), ['delayed']);
  }
  return queue;
}

/** The name and the hexadecimal values of each log. `fixture` is the module of the release. */
export function level8Logs(fixture: typeof Fixture): { name: string; values: string[] }[] {
  return [stableKeys, largeRenewal, yielding, selectedMessages, reversedPurges].map((write) => ({
    name: `level 8, ${write.name}`,
    values: write(fixture).replica.log.map((command) => valueOfCommands([[command]])),
  }));
}
