/** What the routes have in common that leave out workflows because of their undos. */
import type { UndoOptions } from '../../store_client/queues/connection/each_partition.js';
import { Count } from './fields.js';
import { Type } from './schema.js';

/** The schema of the field `force` of a drop, a cancel or a purge. */
export const Force = Type.Boolean({
  description: 'Also removes the workflows that have `undos_pending`. Their undos never run.',
});

/** The counts in the reply to a drop, a purge or a replay. */
export const COUNT_FIELDS = {
  count: Count,
  left_out: Type.Optional(
    Type.Integer({
      ...Count,
      description: 'The number of workflows that were left out because of their undos, if any.',
    }),
  ),
};

/** Runs a change, and resolves to its count and to the number of workflows that it has left out. */
export async function countingLeftOut(
  change: (onLeftOut: UndoOptions['onLeftOut']) => Promise<number>,
): Promise<{ count: number; left_out?: number }> {
  let left_out = 0;
  const count = await change((more) => {
    left_out += more;
  });
  return left_out === 0 ? { count } : { count, left_out };
}
