/** Decides what an operator's cancellation does to the recorded moves. */
import type { CancelMoveRequest, Move } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import type { MovesDecision } from '../../catalog/master/catalog_master.js';
import type { MoveList } from '../../catalog/state/move_list.js';

/** Cancels the move `id`. Throws QueueError if there is none, or if it is too late for that. */
export function cancelOne({ by_id }: MoveList, { id, force }: CancelMoveRequest): MovesDecision {
  const move = by_id.get(id);
  if (move === undefined) throw new QueueError('move_not_found', `there is no move ${id}: it may have ended`);
  if (move.phase === 'switched' && !force) {
    const problem = `move ${id} has switched to store ${move.to_store}`;
    throw new QueueError('queue_in_use', `${problem}: move the queue back instead`);
  }
  return { moves: changeOf([move], force) };
}

/** Cancels the moves `ids`, or all moves, in one command. The notes say which of them were found. */
export function cancelMany({ by_id }: MoveList, { ids, all, force }: CancelMoveRequest): MovesDecision {
  const found = all ? [...by_id.values()] : [...new Set(ids)].flatMap((id) => by_id.get(id) ?? []);
  const idsOf = (has_switched: boolean): number[] =>
    found.filter(({ phase }) => (phase === 'switched') === has_switched).map(({ id }) => id);
  return { moves: changeOf(found, force), notes: { cancelled: idsOf(false), switched: idsOf(true) } };
}

function changeOf(moves: readonly Move[], force: boolean): { put: Move[] } | undefined {
  const put = force
    ? moves.filter(({ is_forced }) => !is_forced).map((move) => ({ ...move, is_forced: true }))
    : moves.filter(({ phase }) => phase === 'copying').map((move) => ({ ...move, phase: 'cancelling' }));
  return put.length === 0 ? undefined : { put };
}
