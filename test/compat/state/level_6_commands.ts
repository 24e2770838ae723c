/** Produces a log for each effect that feature level 6 adds, so that none depends on the pair simulator's seeds. */

import assert from 'node:assert/strict';
import { UNREAD_SIGNALS_MAX } from '../../../src/ts/protocol/queues/limits.js';
import { StrictOrder } from '../../../src/ts/protocol/queues/strict_order.js';
import { AfterFailure, StepKind } from '../../../src/ts/protocol/queues/workflows.js';
import { hashOf } from '../../../src/ts/store/delivery/names.js';
import { workflowsOf } from '../../../src/ts/store/features/workflows/state/slot.js';
import type * as Fixture from '../../store/named/replicated/leases/fixture.js';
import { entry } from './level_5_commands.js';
import { valueOfCommands } from './recorded_logs.js';

const TWO_GROUPS = [{ group_id: 1 }, { group_id: 2 }];

function startWorkflow(queue: Fixture.TestQueue): Fixture.Leased {
  queue.send(['order']);
  const [leased] = queue.receive();
  assert.ok(leased);
  return leased;
}

/** Blocks keys, frees them in several ways, and leaves one blocked. */
function strictOrder({ TestQueue, keyed }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({ strict_order: StrictOrder.ALWAYS, max_attempts: 1 });
  const block = (key: string): number => {
    queue.send(keyed(`${key}1`, `${key}2`));
    const leased = queue.receive({ per_key: 2 });
    queue.nack(leased);
    assert.deepEqual(queue.drain(), []);
    return leased[0]?.id ?? 0;
  };
  queue.apply('dead_letters', { redrive: true, ids: [block('a')] });
  assert.deepEqual(queue.drain(), ['a1', 'a2']);
  queue.apply('dead_letters', { ids: [block('b')] });
  assert.deepEqual(queue.drain(), ['b2']);
  block('c');
  queue.apply('purge', {});
  block('d');
  queue.update({ strict_order: StrictOrder.NEVER });
  assert.deepEqual(queue.drain(), ['d2']);
  queue.update({ strict_order: StrictOrder.ALWAYS });
  block('e');
  return queue;
}

/** Crashes a worker until its messages must run alone. */
function suspects({ TestQueue, LEASE_MS }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({ max_attempts: 9 });
  queue.send(Array.from({ length: 40 }, (_, index) => String(index)));
  for (let crashes = 0; crashes < 5; crashes += 1) {
    queue.receive({ suspects_held: queue.receive().length });
    queue.tick(LEASE_MS + 1);
  }
  return queue;
}

function stepStarts({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue();
  const leased = startWorkflow(queue);
  const { id, lease } = leased;
  queue.apply('step', { id, lease, ...entry('charge') });
  queue.apply('step', { id, lease, start_rank: 1, ...entry('mail') });
  queue.apply('fail_step', { id, lease, start_rank: 1, after: AfterFailure.retry, attempt: 1, ...entry('audit') });
  queue.apply('step', { id, lease, ...entry('ship') });
  queue.nack([leased], { dead: true });
  queue.apply('dead_letters', { redrive: true, ids: [id], from_step_hash: hashOf('charge') });
  queue.receive();
  return queue;
}

/** Watches signals. The second group reads none, so it has no room for the last one. */
function signalReads({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({}, TWO_GROUPS);
  const { id, lease } = startWorkflow(queue);
  queue.apply('signal', { id, is_watched: true, ...entry('approved') });
  queue.apply('step', { id, lease, kind: StepKind.signal, ...entry('approved') });
  for (let id_hash = 1; id_hash <= UNREAD_SIGNALS_MAX; id_hash += 1)
    queue.apply('signal', { id, id_hash, is_watched: id_hash % 2 === 0, ...entry('vote') });
  assert.equal(workflowsOf(queue.partition)?.signal_reads.count, 1);
  return queue;
}

function rescheduleOfLastGroup({ TestQueue }: typeof Fixture): Fixture.TestQueue {
  const queue = new TestQueue({}, TWO_GROUPS);
  const { id, lease } = startWorkflow(queue);
  queue.apply('step', { id, lease, kind: StepKind.signal, timeout_ms: 60_000, ...entry('approved') });
  queue.drain(2);
  queue.apply('reschedule', { id, due_ms: queue.wall_ms }, { group_id: 0 });
  assert.equal(queue.receive().length, 1);
  return queue;
}

/** The name and the hexadecimal values of each log. `fixture` is the module of the release. */
export function level6Logs(fixture: typeof Fixture): { name: string; values: string[] }[] {
  return [strictOrder, suspects, stepStarts, signalReads, rescheduleOfLastGroup].map((write) => ({
    name: `level 6, ${write.name}`,
    values: write(fixture).replica.log.map((command) => valueOfCommands([[command]])),
  }));
}
