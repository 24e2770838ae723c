/** A postponement that holds its tenant or its group. The fixture restores a snapshot at each command. */
import test from 'ava';
import { HOLD_MS_MAX, HOLD_SCOPES } from '../../../../../../src/ts/common/queue_api/api_limits.js';
import { SettleAction } from '../../../../../../src/ts/protocol/queues/methods.js';
import { resumeClock } from '../../../../../../src/ts/store/cluster/moves/state/moved_state.js';
import { activityOf } from '../../../../../../src/ts/store/features/testing/master/activity.js';
import { timeToNextTimer } from '../../../../../../src/ts/store/host/partitions/tick.js';
import { LEASE_MS } from '../fixture.js';
import { DAY_MS, Jobs, TWO_GROUPS } from '../jobs.js';

for (const hold of HOLD_SCOPES) {
  /** The messages a1 and a2 of one tenant are in flight, and a3 waits. */
  const begin = () => {
    const queue = new Jobs({}, TWO_GROUPS);
    const { ids } = queue.send(['a1', 'a2', 'a3'].map((body) => ({ body, tenant: 'a' })));
    const leased = queue.receive({ max: 2 });
    const postpone = (index: number, duration_ms: number) =>
      queue.settle(leased.slice(index, index + 1), { action: SettleAction.RELEASE, duration_ms, hold });
    return { queue, ids, postpone };
  };

  test(`a hold of a ${hold} stops its messages until its end, and no others`, (t) => {
    const { queue, ids, postpone } = begin();
    postpone(0, 1_000);
    queue.send([{ body: 'b1', tenant: 'b' }]);
    t.deepEqual([queue.status(ids[2])?.waiting_for, queue.status(ids[2])?.due_ms], ['hold', queue.wall_ms + 1_000]);
    queue.tick(999);
    t.deepEqual([queue.drain(), queue.drain(2).length], [hold === 'tenant' ? ['b1'] : [], 4]);
    queue.advance(1);
    t.deepEqual(
      queue.drain().filter((body) => body !== 'b1'),
      ['a1', 'a3'],
    );
  });

  test(`neither a shorter hold of a ${hold} nor a repeated one moves its end`, (t) => {
    const { queue, postpone } = begin();
    postpone(0, 1_000);
    postpone(1, 10);
    queue.tick(999);
    t.deepEqual([postpone(0, 1_000), queue.drain()], [[true], []]);
    queue.tick(1);
    t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
  });

  test(`a hold of a ${hold} outlasts a purge and a replay, but not an hour`, (t) => {
    const { queue, postpone } = begin();
    postpone(0, 10);
    postpone(1, DAY_MS);
    queue.apply('purge', {});
    queue.replay();
    t.deepEqual([queue.drain(), timeToNextTimer(queue.partition, queue)], [[], HOLD_MS_MAX]);
    queue.tick(HOLD_MS_MAX);
    t.deepEqual(queue.drain(), ['a1', 'a2', 'a3']);
  });

  test(`a resumption ends the hold of a ${hold} and its postponement, and no late request starts another`, (t) => {
    const { queue, postpone } = begin();
    postpone(0, DAY_MS);
    queue.update({ max_attempts: 9 });
    t.deepEqual(queue.drain(), []);
    queue.update({}, [{ group_id: 1, resume_count: 1 }]);
    queue.tick(LEASE_MS);
    t.deepEqual([postpone(0, DAY_MS), postpone(1, DAY_MS), queue.drain()], [[true], [false], ['a1', 'a2', 'a3']]);
  });

  test(`a hold of a ${hold} counts as idle, and ends when its wait is skipped`, (t) => {
    const { queue, ids, postpone } = begin();
    queue.drain(2);
    for (const index of [0, 1]) postpone(index, 1_000);
    t.is(activityOf(queue.partition, queue, false).work, '');
    queue.apply('reschedule', { waits: [{ group_id: 1, id: ids[0], due_ms: 1_000 }] });
    t.deepEqual(queue.drain(), ['a1', 'a3']);
  });

  test(`a hold of a ${hold} keeps its remaining time on the clock of another store`, (t) => {
    const { queue, postpone } = begin();
    postpone(0, 1_000);
    queue.replica.twin = null;
    resumeClock(queue.partition, 0, 5_000);
    queue.tick(5_999);
    t.deepEqual(queue.drain(), []);
    queue.tick(1);
    t.deepEqual(queue.drain(), ['a1', 'a3']);
  });
}
