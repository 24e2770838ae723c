/** Which partitions a request moves, and whether two stores are fit for a move. */
import test from 'ava';
import { TIME_DIFFERENCE_MS_MAX } from '../../../../../src/ts/common/time/clock_limits.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type { Init, QueueEntry, StartMovesRequest } from '../../../../../src/ts/protocol/messages.js';
import { EntryState } from '../../../../../src/ts/protocol/queues/methods.js';
import type { Directory } from '../../../../../src/ts/store/cluster/catalog/master/directory.js';
import { MoveList } from '../../../../../src/ts/store/cluster/catalog/state/move_list.js';
import type { Catalog } from '../../../../../src/ts/store/cluster/catalog/state/state.js';
import { checkTimes } from '../../../../../src/ts/store/cluster/moves/master/copies.js';
import { planMoves, withNewRate } from '../../../../../src/ts/store/cluster/moves/master/plan.js';
import { checkFit } from '../../../../../src/ts/store/cluster/moves/master/room.js';

/** A queue with one partition in each of the listed stores. */
function queueIn(name: string, stores: number[], fields: Init<QueueEntry> = {}): QueueEntry {
  return complete('QueueEntry', { name, partitions: stores.map((store_id) => ({ store_id })), ...fields });
}

/** The name of the queue of each planned move. `weights` are those of the stores from 1 on. */
function plan(entries: QueueEntry[], weights: number[], request: Init<StartMovesRequest> = {}): string[] {
  const directory = { catalog: { entries: () => entries, moves: new MoveList() } } as unknown as Directory;
  const stores = weights.map((scale, at) => ({ store_id: at + 1, scale }));
  return planMoves(directory, stores, complete('StartMovesRequest', request)).map(({ entry }) => entry.name);
}

test('a drain takes the queues that are ready or being updated, and neither pubs nor unfinished ones', (t) => {
  const entries = Object.entries(EntryState).map(([name, state]) => queueIn(name, [1], { state }));
  entries.push(queueIn('pub', [1], { pub_id: 1 }));
  t.deepEqual(plan(entries, [1, 1], { drained_store: 1 }).toSorted(), ['READY', 'UPDATING']);
});

test('a drain does not rebalance the other stores', (t) => {
  const entries = [queueIn('drained', [1]), queueIn('crowded', [2, 2, 2, 2])];
  t.deepEqual(plan(entries, [1, 1, 1], { drained_store: 1 }), ['drained']);
});

test('a rebalancing leaves the queues of a store with the weight 0 where they are', (t) => {
  t.deepEqual(plan([queueIn('pinned', [1, 1])], [0, 1]), []);
});

test('a new rate applies only to the copying moves that the request names, and that have another rate', (t) => {
  const moves = new MoveList();
  const put = [
    { id: 1, queue: 'jobs', phase: 'copying', bytes_per_s: 2_000 },
    { id: 2, queue: 'jobs', phase: 'copying', bytes_per_s: 5_000 },
    { id: 3, queue: 'jobs', phase: 'switched', bytes_per_s: 2_000 },
    { id: 4, queue: 'others', phase: 'copying', bytes_per_s: 2_000 },
  ];
  moves.apply(complete('MovesChange', { put }));
  const changed = withNewRate(
    { moves } as Catalog,
    complete('StartMovesRequest', { queue: 'jobs', bytes_per_s: 5_000 }),
  );
  t.deepEqual(
    changed.map(({ id }) => id),
    [1],
  );
});

function compareTimes(source_ms: number, target_ms: number): void {
  const status = (time_ms: number) => complete('CopyStatus', { time_ms });
  checkTimes(complete('Move', {}), status(source_ms), status(target_ms));
}

test('the times of two stores may differ by the limit, but not by more', (t) => {
  t.notThrows(() => compareTimes(1, 1 + TIME_DIFFERENCE_MS_MAX));
  t.throws(() => compareTimes(1, 2 + TIME_DIFFERENCE_MS_MAX), { message: /^the move waits/ });
});

test('a partition fits into exactly its size', (t) => {
  const size = (disk_bytes: number) => complete('PartitionSize', { disk_bytes });
  t.notThrows(() => checkFit(1, [size(100)], size(100)));
  t.throws(() => checkFit(1, [size(101)], size(100)), { message: /disk space/ });
});
