/** Produces a log for each effect that feature level 7 has within one partition. */
import assert from 'node:assert/strict';
import { SettleAction } from '../../../src/ts/protocol/queues/methods.js';
import { digestOf } from '../../../src/ts/store/queue/digests.js';
import type * as Fixture from '../../store/named/replicated/leases/fixture.js';
import { valueOfCommands } from './recorded_logs.js';

/** An instance examines 20,000 messages of a replay, so this many sends of 1,000 need three instances. */
const LONG_REPLAY_SENDS = 41;

function ofKinds(...kinds: string[]): Fixture.Message[] {
  return kinds.map((kind) => ({ body: kind, kind }));
}

/** Skips ready and delayed messages, and replays them after a change of the filter. */
function filters({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({}, [
    { group_id: 1, kinds: ['mail'] },
    { group_id: 2, kinds: ['fax', 'mail'] },
  ]);
  queue.send([...ofKinds('mail', 'sms', 'fax'), 'no kind', { body: 'delayed', kind: 'sms', delay_ms: 100 }]);
  queue.tick(100);
  assert.deepEqual(queue.drain(), ['mail']);
  queue.update({}, [{ group_id: 1, kinds: ['mail', 'sms'] }, { group_id: 2 }]);
  queue.apply('replay', { only_skipped: true });
  assert.deepEqual(queue.drain(), ['sms', 'delayed']);
  queue.apply('replay', { only_skipped: true }, { group_id: 2 });
  assert.deepEqual(queue.drain(2).sort(), ['delayed', 'fax', 'mail', 'no kind', 'sms']);
  return queue;
}

/** Replays more messages than two instances can examine. The wanted ones lie in each part. */
function stepwiseReplay({ TestQueue, Replica }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({}, [{ group_id: 1, kinds: ['mail'] }], Object.assign(new Replica(), { twin: null }));
  const batch = Array.from({ length: 1_000 }, (_, at) => ({ body: 'x', kind: at === 500 ? 'sms' : 'fax' }));
  for (let sends = 0; sends < LONG_REPLAY_SENDS; sends += 1) queue.send(batch);
  queue.update({}, [{ group_id: 1, kinds: ['sms'] }]);
  queue.apply('replay', { only_skipped: true, estimated_count: LONG_REPLAY_SENDS });
  assert.deepEqual(queue.receive(), []);
  assert.ok(queue.partition.laneGroup(1).filter?.unexamined.count, 'the replay is unfinished');
  queue.tick();
  assert.equal(queue.drain().length, LONG_REPLAY_SENDS);
  return queue;
}

/** Ends one hold by its time, and one by a resumption. */
function holds({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  queue.send(['a1', 'a2', 'b1'].map((body) => ({ body, tenant: body.slice(0, 1) })));
  const postpone = (group_id: number, hold: string, duration_ms: number): unknown =>
    queue.settle(queue.receive({ group_id, max: 1 }), { action: SettleAction.RELEASE, duration_ms, hold });
  postpone(1, 'tenant', 1_000);
  postpone(2, 'group', 86_400_000);
  queue.tick(999);
  assert.deepEqual([queue.drain(), queue.drain(2)], [['b1'], []]);
  queue.tick(1);
  assert.deepEqual([queue.drain(), queue.drain(2)], [['a1', 'a2'], []]);
  queue.update({}, [{ group_id: 1 }, { group_id: 2, resume_count: 1 }]);
  assert.equal(queue.drain(2).length, 3);
  return queue;
}

/** Cuts the history by two limits, and waits until the removed messages would have expired. */
function historyCuts({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({ history_ms: 60_000 });
  for (const history_limit of ['size', 'memory']) {
    queue.send(['finished']);
    queue.drain();
    queue.apply('tick', { history_bytes_max: 0, history_limit });
    queue.tick(1_000);
    assert.equal(queue.partition.history_cut?.limit, history_limit);
  }
  queue.tick(61_000);
  assert.ok(!queue.partition.history_cut);
  return queue;
}

/** A lease that overlaps another gets messages only if that one has some in flight. */
function overlappingLeases({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue();
  const leaseBehind = (previous: string, request_id: string): number => {
    const digests = { request_digest: digestOf(request_id), previous_digest: digestOf(previous) };
    return queue.apply('lease', { max: 1, per_key: 1, ...digests }).length;
  };
  queue.send(['a', 'b', 'c']);
  assert.equal(leaseBehind('w', 'w/1'), 0);
  const first = queue.receive({ max: 1, request_id: 'w' });
  assert.equal(leaseBehind('w', 'w/1'), 1);
  queue.ack(first);
  assert.deepEqual([leaseBehind('w', 'w/2'), leaseBehind('w/1', 'w/2')], [0, 1]);
  return queue;
}

/** Raises the level. The older messages have no hash of their kind, and their dedup ids must hold. */
function upgrade({ TestQueue, Replica }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({}, undefined, Object.assign(new Replica(), { level: 6 }));
  const sendUnique = (body: string): boolean[] => {
    const modes = ['window', 'pending'] as const;
    const messages = modes.map((dedup_mode) => ({ body, kind: 'sms', dedup_id: body + dedup_mode, dedup_mode }));
    return queue.send(messages).duplicates;
  };
  sendUnique('old');
  queue.replica.level = 7;
  sendUnique('new');
  for (const body of ['old', 'new']) assert.deepEqual(sendUnique(body), [true, true]);
  queue.update({}, [{ group_id: 1 }, { group_id: 2, kinds: ['mail'] }]);
  queue.apply('replay', {}, { group_id: 2 });
  assert.deepEqual(queue.drain(2), ['old', 'old']);
  return queue;
}

/** The name and the hexadecimal values of each log. `fixture` is the module of the release. */
export function level7Logs(fixture: typeof Fixture): { name: string; values: string[] }[] {
  return [filters, stepwiseReplay, holds, historyCuts, overlappingLeases, upgrade].map((write) => ({
    name: `level 7, ${write.name}`,
    values: write(fixture).replica.log.map((command) => valueOfCommands([[command]])),
  }));
}
